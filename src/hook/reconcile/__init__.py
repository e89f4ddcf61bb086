"""Connects the planner to Juju, etcd and the machine."""
