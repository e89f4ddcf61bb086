"""The values and functions that all writers of samples share. See `write_samples.py`."""

from __future__ import annotations

import dataclasses
import enum
import importlib
import itertools
import json
import pathlib
import types
import typing
from typing import Any

from msgspec import structs

NOW = 1_790_000_000.0
KEY = b"-----BEGIN PRIVATE KEY-----\nPLACEHOLDER\n-----END PRIVATE KEY-----\n"
CSR = b"-----BEGIN CERTIFICATE REQUEST-----\nPLACEHOLDER\n-----END CERTIFICATE REQUEST-----\n"
CLUSTER_ID = 0xCDF818194E3A8C32
MEMBER_ID = 0x8E9E05C52164694D
PEER_URL, CLIENT_URL = "https://192.0.2.1:2380", "https://192.0.2.1:2379"
BACKUP_ID = "20260921T141320Z-g2-r77-0a1b2c"
MANIFEST = {
    "id": BACKUP_ID,
    "file": f"{BACKUP_ID}.db.gz",
    "compression": "gzip",
    "cluster_id": CLUSTER_ID,
    "sha256": "a" * 64,
    "stored_sha256": "b" * 64,
    "taken_at": NOW,
}

_numbers = itertools.count(11)


def load(name: str) -> Any:
    """Import a module of the released commit."""
    return importlib.import_module(name)


def filled(kind: Any, /, **given: Any) -> Any:
    """Return a record in which no field has its default value."""
    hints = typing.get_type_hints(kind)
    values = {}
    for field in _fields(kind):
        name = field.name
        values[name] = given.pop(name) if name in given else _value(field, hints[name])
        assert values[name] is None or values[name] != field.default, (kind, name)
    assert not given, given
    return kind(**values)


def _fields(kind: Any) -> Any:
    """Return a record's fields. Releases up to 1.2 use dataclasses, and later ones Structs."""
    return dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else structs.fields(kind)


def _value(field: Any, hint: Any) -> Any:
    origin, args = typing.get_origin(hint), typing.get_args(hint)
    if origin in (types.UnionType, typing.Union):
        return _value(field, args[0])
    if origin is tuple:
        return tuple(_value(field, args[0] if arg is ... else arg) for arg in args)
    if origin is dict:
        return {_value(field, args[0]): _value(field, args[1])}
    if dataclasses.is_dataclass(hint) or hasattr(hint, "__struct_fields__"):
        return filled(hint)
    if issubclass(hint, tuple):  # a NamedTuple
        return hint(*(_value(field, each) for each in typing.get_type_hints(hint).values()))
    if issubclass(hint, enum.Enum):
        return list(hint)[-1]
    number = next(_numbers)
    return {
        bool: field.default is not True,
        int: number,
        float: number + 0.5,
        str: f"{field.name}-{number}",
        types.NoneType: None,
    }[hint]


def save(name: str, content: str | dict[str, Any]) -> None:
    if isinstance(content, dict):
        content = json.dumps(content, indent=1, sort_keys=True) + "\n"
    pathlib.Path(name).write_text(content)
