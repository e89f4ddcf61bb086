"""Backups: taking, storing, scheduling, verifying and restoring them."""
