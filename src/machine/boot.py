"""The machine's current boot: its ID, and the facts that decide on a reboot."""

from __future__ import annotations

import pathlib
import secrets

from machine import apt, files, state_file
from machine.state_file import StateFile

REBOOT_REQUIRED = pathlib.Path("/run/reboot-required")
"""Packages create this file when their update takes effect only at a reboot."""
LXD_FOLDERS = (pathlib.Path("/var/snap/lxd/common/lxd"), pathlib.Path("/var/lib/lxd"))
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
    """Return whether updated packages ask for a reboot, and have finished installing.

    A kernel asks before it is configured.
    """
    if not REBOOT_REQUIRED.exists():
        return False
    return not (apt.is_changing_packages() or apt.is_upgrading_unattended())


def hosts_containers(model_uuid: str) -> bool:
    """Return whether this machine's LXD has an instance of the Juju model, running or not.

    Before a reboot, Juju shuts such instances down and waits until LXD lists none. But LXD lists
    stopped instances too, so Juju fails after ten minutes (its `reboot/reboot.go`).

    LXD keeps a link for each instance. Asking LXD itself would start its daemon.
    """
    names = f"juju-{model_uuid[-6:]}-*"
    kinds = ("containers", "virtual-machines")
    return any(any((folder / kind).glob(names)) for folder in LXD_FOLDERS for kind in kinds)
