"""Commands that take, list and read backups."""
