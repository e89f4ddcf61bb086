"""Moves a member's data from the machine's own disk to attached storage, during a restart."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import errors
from etcd.datadir.root import DataRoot
from etcd.server import service
from machine import disks, files, state_file
from machine.state_file import StateFile
from values import juju_run

if TYPE_CHECKING:
    import pathlib

    from hook.context.unit import Node

FAILURE_FILE = StateFile(
    files.MEMORY / "move-failed.json",
    state_file.json_value(dict[str, str]),
    default=dict[str, str](),
    folder_mode=0o755,
)


def find_obstacle(node: Node, storage: pathlib.Path) -> str:
    """Return why the move must not be tried now, or "".

    Each attempt stops etcd. So after a failure, the next one waits for the `restart` action, other
    storage or a reboot.
    """
    if reason := FAILURE_FILE.read().get(_attempt_key(node, storage)):
        return (
            f"Cannot move the data to {storage}: {reason}. It stays in {node.root.path}. Fix the "
            f"cause, then run {juju_run.quoted(node.application, 'restart')}"
        )
    try:
        node.root.check_fits_in(DataRoot(storage))
    except errors.TargetError as error:
        return str(error)
    return ""


def move_data(node: Node, storage: pathlib.Path) -> None:
    """Stop etcd and move its data to the attached storage. The member keeps its identity.

    Any data already on the storage is moved aside there. The old location is emptied last.

    Raises:
        errors.EtcdError: the storage is too small. etcd is running on the old data again.
        OSError: the data cannot be copied. etcd is running on the old data again.
    """
    old = node.root
    service.stop()
    try:
        old.copy_to(DataRoot(storage))
        node.state.root = DataRoot(storage)
        old.delete_current()
    except (errors.EtcdError, OSError) as error:
        service.start()  # Do not wait for the next hook, which may be minutes away.
        if not isinstance(error, errors.TargetError):  # `find_obstacle` measures the space itself.
            with contextlib.suppress(OSError):
                FAILURE_FILE.write({_attempt_key(node, storage): disks.explain(error)})
        raise
    service.ensure_unit(node.root.path)


def _attempt_key(node: Node, storage: pathlib.Path) -> str:
    return f"{storage} {node.peers.restart_request()}"
