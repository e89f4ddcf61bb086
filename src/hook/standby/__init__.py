"""The part of a hook that concerns a standby, or a primary that has one."""
