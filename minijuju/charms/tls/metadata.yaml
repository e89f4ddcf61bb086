name: tls
summary: A provider and a requirer of tls-certificates
description: |
  As a CA, it signs every request. As a server, it requests a certificate, and has an action that
  requests another one for a new key.
provides:
  authority:
    interface: tls-certificates
requires:
  certificates:
    interface: tls-certificates
    limit: 1
