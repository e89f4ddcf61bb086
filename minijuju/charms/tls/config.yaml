options:
  issuer:
    type: boolean
    default: false
    description: Sign with an intermediate CA instead of the root CA.
  answers:
    type: string
    default: certificates
    description: |
      The response to requests: certificates, nothing, or an error name such as DOMAIN_NOT_ALLOWED.
