"""Juju's rules, as functions that read and change the records of a model."""
