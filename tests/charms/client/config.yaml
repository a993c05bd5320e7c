options:
  resource:
    type: string
    default: "app:*"
    description: Keys that the application asks for; commas separate requests.
  flat:
    type: boolean
    default: false
    description: Whether to speak the interface without a version.
