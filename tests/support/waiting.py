"""The timeout for anything that a test waits for."""

from __future__ import annotations

TIMEOUT = 600.0
"""Seconds after which a test stops waiting. This is enough even for a slow or busy machine.

Every suite allows a test more time than this (`Suite.timeout` in `scripts/suite.py`).
"""
