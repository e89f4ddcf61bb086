"""Counts in messages."""

from __future__ import annotations


def count(number: int, noun: str) -> str:
    """Return a number with a noun that has a regular plural: `1 key`, `2 keys`."""
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"
