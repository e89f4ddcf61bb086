"""Descriptions of what an action would do, for the operator to read before it runs."""
