"""Installation, upgrade and removal of a unit."""
