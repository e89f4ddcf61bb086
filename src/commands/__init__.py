"""Operator commands, run as Juju actions or through `etcd-admin`."""
