"""Membership policy: pure functions over frozen pictures, without any I/O."""
