"""Parsers for the values that operators type, one module for each kind. No I/O."""
