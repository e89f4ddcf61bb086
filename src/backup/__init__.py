"""Backups: taking, storing, verifying and restoring them."""
