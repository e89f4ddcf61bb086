"""The keeper's work on a standby, and on a primary that has one."""
