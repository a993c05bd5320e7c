options:
  answers:
    type: boolean
    default: true
    description: Whether requests are answered.
  names-only:
    type: boolean
    default: false
    description: Whether requests with addresses are refused.
  authority:
    type: string
    default: first
    description: Which authority issues the certificates. A new one revokes those of the others.
  days:
    type: int
    default: 90
    description: Validity of the certificates.
  sends:
    type: string
    default: ""
    description: Certificate of an authority to send through `send-ca-cert`.
