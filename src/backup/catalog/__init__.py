"""The backups on a remote: manifests, pins, signatures and ownership."""
