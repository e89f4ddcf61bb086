name: easyrsa
summary: A certificate authority for tests, on the distribution's easy-rsa
description: |
  Provides certificates with the older tls-certificates protocol, as the EasyRSA charm does: the CA
  creates the private keys, and all data is in unit databags. It is meant for the etcd charm's tests
  and demo, and can be configured to issue invalid certificates.
provides:
  client:
    interface: tls-certificates
