"""Installs, checks and switches etcd releases."""
