"""Parsers for the values that operators type, one module for each kind. No I/O.

A parser raises `InvalidValueError` for a text that it cannot read.
"""
