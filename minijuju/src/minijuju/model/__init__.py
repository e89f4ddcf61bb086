"""The controller's records, their store, and the rules by which they change."""
