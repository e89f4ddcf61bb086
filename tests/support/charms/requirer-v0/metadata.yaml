name: requirer-v0
summary: An application that asks etcd for its own prefix, for tests
description: |
  Speaks version 0 of the interface etcd_client, without a library.
requires:
  etcd-client:
    interface: etcd_client
    limit: 1
