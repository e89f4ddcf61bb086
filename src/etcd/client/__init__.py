"""The client for a running etcd."""
