"""Automatic defragmentation and recovery from NOSPACE. The policy is in `cluster.maintenance`."""
