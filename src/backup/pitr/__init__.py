"""Point-in-time recovery from backups and the change archive."""
