"""Scheduled backups: taking, verifying, copying and pruning them."""
