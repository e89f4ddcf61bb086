"""Backup configuration and restores, as seen from a hook."""
