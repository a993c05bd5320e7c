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
  domain:
    type: string
    default: ""
    description: The only domain whose names are signed, and no addresses. The authority is an intermediate one then.
  key-type:
    type: string
    default: rsa
    description: The only kind of key that is signed with `domain`, `rsa` or `ec`.
  seconds:
    type: int
    default: 0
    description: Time that the certificates have left when they are issued, instead of `days`.
