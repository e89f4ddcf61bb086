"""Simulations that run the charm's real decisions against a fake etcd, Juju and clock."""
