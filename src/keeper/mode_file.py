"""The mode as of this unit's last hook, for the keeper and `etcd-admin`."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

from backup import keeper_files
from cluster.model.mode import Mode, Operation
from cluster.model.role_record import RoleRecord
from machine import codec, state_file
from machine.state_file import StateFile

if TYPE_CHECKING:
    import pathlib


class Content(msgspec.Struct, frozen=True):
    """The content of the file."""

    mode: Mode
    record: RoleRecord


class _Stored(msgspec.Struct, frozen=True):
    """`Content` as it is stored. The field names are storage keys.

    The operations are stored separately, as plain text, so that an operation which a keeper does
    not know leaves the rest of the file readable.
    """

    mode: Mode
    record: RoleRecord
    operations: tuple[str, ...] = ()


_CODEC = codec.Codec(_Stored)
_parse = functools.lru_cache(1)(_CODEC.read_json)  # Each task reads the file before each step.
FILE = StateFile(
    state_file.CONFIG_DIR / "mode.json",
    state_file.json_text(_parse, _CODEC.to_json),
    default=None,
    folder_mode=0o755,
)


def write(mode: Mode, record: RoleRecord) -> None:
    """Write the file, if its content has changed."""
    names = tuple(each.value for each in mode.operations)
    stored = _Stored(structs.replace(mode, operations=()), record, names)
    FILE.write(stored)


def read(config: pathlib.Path = keeper_files.CONFIG.path) -> Content:
    """Read the file next to `config`."""
    stored = FILE.beside(config).read() or _Stored(Mode(), RoleRecord())
    known = tuple(o for o in Operation if o.value in stored.operations or stored.mode.has(o))
    return Content(structs.replace(stored.mode, operations=known), stored.record)
