"""CAs and certificates on disk. Nothing here depends on Juju."""
