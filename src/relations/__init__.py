"""Reads and writes relation databags and Juju secrets."""
