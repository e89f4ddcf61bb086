"""Cluster policy: pure functions from a view of the cluster to steps. No I/O."""
