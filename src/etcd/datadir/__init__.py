"""The member's data directories."""
