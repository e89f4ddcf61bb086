rotate:
  description: Create a new key, and request a certificate for it
  additionalProperties: false
renew-root:
  description: Sign with a new root CA from now on. Existing certificates are not changed.
  additionalProperties: false
renew-issuer:
  description: Sign with a new intermediate CA under the same root. Needs the option `issuer`.
  additionalProperties: false
sign-again:
  description: Issue new certificates for all requests, including those that already have one
  additionalProperties: false
revoke:
  description: Revoke all issued certificates
  additionalProperties: false
