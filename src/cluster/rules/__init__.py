"""Rules for membership, restarts, restores and faults."""
