"""Fixtures and helpers for testing charms with jubilant."""
