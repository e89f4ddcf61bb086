name: requirer-v1
summary: An application that asks etcd for its own prefix, for tests
description: |
  Speaks version 1 of the interface etcd_client, through dpcharmlibs-interfaces from PyPI.
requires:
  etcd-client:
    interface: etcd_client
    limit: 1
