"""The process that copies etcd's changes to the archive."""
