name: consumer
summary: An application that writes to etcd, for tests
description: |
  Opens a new connection for each request, with the details from one random etcd unit, and counts
  the rejected TLS handshakes.
requires:
  db:
    interface: etcd
