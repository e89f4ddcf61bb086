"""Backups, as seen from a hook."""
