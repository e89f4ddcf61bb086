"""Operator commands: the Juju actions and the `etcd-admin` program."""
