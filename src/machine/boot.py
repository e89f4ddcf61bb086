"""The machine's current boot: its ID, and whether updated packages ask for a new one."""

from __future__ import annotations

import pathlib
import secrets

from machine import files, state_file
from machine.state_file import StateFile

REBOOT_REQUIRED = pathlib.Path("/run/reboot-required")
"""Packages create this file when their update takes effect only at a reboot."""
_ID = StateFile(files.MEMORY / "boot-id", state_file.TEXT, default="", folder_mode=0o755)


def ensure_id() -> str:
    """Return a random ID that lasts until the machine reboots, or "" if none can be stored.

    The kernel's boot ID would not do: a container may see the host's, which outlasts its reboot.
    """
    if found := _ID.read():
        return found
    try:
        _ID.write(new := secrets.token_hex(8))
    except OSError:
        return ""
    return new


def is_outdated() -> bool:
    """Return whether updated packages ask for a reboot."""
    return REBOOT_REQUIRED.exists()
