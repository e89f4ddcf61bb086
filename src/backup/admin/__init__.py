"""Operator commands on backups."""
