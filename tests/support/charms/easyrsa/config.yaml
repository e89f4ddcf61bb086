options:
  fault:
    type: string
    default: ""
    description: >-
      The fault in the certificates: `wrong-name` (issued for another name), `wrong-key` (the key
      does not match), `wrong-ca` (not signed by the published CA), or `garbage` (not a
      certificate). Leave it empty for valid certificates.
  validity-days:
    type: int
    default: 825
    description: >-
      Lifetime in days of the certificates issued from now on. The real charm has no such option,
      and signs for 825 days with easy-rsa 3.0.9.
  server-seconds:
    type: int
    default: 0
    description: If not 0, the lifetime in seconds of the server certificates issued from now on.
