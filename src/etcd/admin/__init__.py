"""Health reports, membership changes and maintenance."""
