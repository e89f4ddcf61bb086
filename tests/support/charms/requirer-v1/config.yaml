options:
  prefix:
    type: string
    description: The prefix to ask for.
  certificate:
    type: string
    description: The client certificate to send, as PEM.
  key:
    type: string
    description: The certificate's private key, as PEM. It is only ever a test key.
