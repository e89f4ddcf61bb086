"""The operating system. Nothing here depends on etcd or on `ops`."""
