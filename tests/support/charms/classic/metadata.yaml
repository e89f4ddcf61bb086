name: etcd
summary: A stand-in for the classic etcd charm, for tests
description: |
  Behaves as the classic charm does in what matters to a takeover. One certificate from EasyRSA
  serves both ports, members are named like etcd0, the etcd 2 API is on, the db relation gives out
  EasyRSA's shared client certificate, and a departing unit removes its own member by name. Every
  hook checks health through the etcd 2 API. A certificate lists the unit's peers, so the removal
  of a unit restarts the others.
provides:
  db:
    interface: etcd
requires:
  certificates:
    interface: tls-certificates
peers:
  cluster:
    interface: etcd
resources:
  etcd:
    type: file
    filename: etcd.tar.gz
    description: An etcd release with the etcd 2 API.
