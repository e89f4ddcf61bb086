"""The mode as of this unit's last hook, for the keeper and `etcd-admin`."""

from __future__ import annotations

import contextlib
import functools
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

from backup import keeper_files
from cluster.model.mode import Mode, Operation, Stage
from cluster.model.role_record import RoleRecord
from keeper.maintenance import store
from machine import codec, files

if TYPE_CHECKING:
    import pathlib


class Content(msgspec.Struct, frozen=True):
    """The content of the file."""

    mode: Mode
    record: RoleRecord


class _Stored(msgspec.Struct, frozen=True):
    """`Content` as it is stored. The field names are storage keys.

    The keeper of 1.0 ignores the whole file if `mode` has an operation that it does not know. So
    the operations are stored separately, as plain text.
    """

    mode: Mode
    record: RoleRecord
    operations: tuple[str, ...] = ()


_CODEC = codec.Codec(_Stored)
_parse = functools.lru_cache(1)(_CODEC.read_json)  # Each task reads the file before each step.


def write(mode: Mode, record: RoleRecord) -> None:
    """Write the file, if its content has changed."""
    files.ensure_dir(keeper_files.MODE.parent)
    names = tuple(each.value for each in mode.operations)
    stored = _Stored(structs.replace(mode, operations=()), record, names)
    files.write(keeper_files.MODE, _CODEC.to_json(stored), 0o644)


def read(config: pathlib.Path = keeper_files.CONFIG) -> Content:
    """Read the file next to `config`. Until a refreshed charm has written it, use older files."""
    with contextlib.suppress(OSError, ValueError):
        stored = _parse(config.with_name(keeper_files.MODE.name).read_text())
        known = tuple(o for o in Operation if o.value in stored.operations or stored.mode.has(o))
        return Content(structs.replace(stored.mode, operations=known), stored.record)
    standby = config.with_name(keeper_files.STANDBY.name).exists()
    stage = Stage.STANDBY if standby else Stage.OWN_CLUSTER
    with contextlib.suppress(ValueError):
        stage = Stage.TAKEOVER if keeper_files.Config.read(config).takeover else stage
    found = store.read_instructions(config.with_name(keeper_files.MAINTENANCE_INSTRUCTIONS.name))
    return Content(Mode(stage, paused=bool(found and found.paused)), RoleRecord())
