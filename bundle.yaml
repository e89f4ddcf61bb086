# Three etcd units whose server certificates come from EasyRSA. See docs/how-to/deploy.md.
#
#   charmcraft pack --platform ubuntu@24.04:amd64
#   juju deploy ./bundle.yaml
name: etcd
description: An etcd cluster with EasyRSA as the CA of its server certificates.
default-base: ubuntu@24.04

applications:
  etcd:
    # This must be a path: the name etcd on Charmhub belongs to the classic charm.
    charm: ./etcd_ubuntu@24.04-amd64.charm
    num_units: 3
  easyrsa:
    charm: easyrsa
    channel: latest/stable
    num_units: 1

relations:
  - [etcd:certificates, easyrsa:client]
