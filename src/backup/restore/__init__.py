"""Fetches, unpacks and distributes the snapshot for a restore."""
