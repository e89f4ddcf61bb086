"""Runs etcd, talks to it and reads its files. Nothing here depends on Juju."""
