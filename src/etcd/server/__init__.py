"""Configures and controls the etcd process."""
