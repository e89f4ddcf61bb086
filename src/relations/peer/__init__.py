"""The peer relation."""
