"""Carries out the access policy in `cluster.access`: etcd's users, and `etcd-client` answers."""
