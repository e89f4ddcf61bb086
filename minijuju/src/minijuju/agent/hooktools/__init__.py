"""The hook tools. Each is a function of a `toolkit.Call`, and is registered on import."""

from minijuju.agent import toolkit
from minijuju.agent.hooktools import actions, network, relations, secrets, storage, unit

__all__ = ["actions", "call", "names", "network", "relations", "secrets", "storage", "unit"]

call = toolkit.call
"""Runs a hook tool. Use this name rather than `toolkit.call`, so that all tools are registered."""


def names() -> list[str]:
    """Return the names of all hook tools."""
    return list(toolkit.TOOLS)
