"""Reads and writes etcd's file formats."""
