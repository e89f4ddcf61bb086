"""Unit statuses and their reason keys."""
