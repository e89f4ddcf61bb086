"""Commands that start a new generation from a backup or a disk."""
