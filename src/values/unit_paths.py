"""Reads a path on a unit as an operator means it."""

from __future__ import annotations

import posixpath
import re

HOME = "/home/ubuntu"
"""Where `juju ssh` starts, and where `juju scp FILE UNIT:` puts a file."""


def expand_home(text: str) -> str:
    """Return a path with a leading `~` replaced. No shell does that on the way to the unit."""
    return re.sub(r"^~(ubuntu)?(?=/|$)", HOME, text)


def from_home(text: str) -> str:
    """Return the absolute path of a file that the operator has copied to the unit."""
    return posixpath.join(HOME, expand_home(text).removeprefix("./"))
