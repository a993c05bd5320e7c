name: issuer
summary: An application that issues certificates through the library of the interface.
description: |
  Answers requests while `answers=true`. With `names-only=true`, it refuses requests that contain addresses, as public
  authorities do. With `domain`, it has the rules of Vault and ACME.
provides:
  certificates:
    interface: tls-certificates
  send-ca-cert:
    interface: certificate_transfer
