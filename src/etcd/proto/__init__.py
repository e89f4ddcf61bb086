"""etcd's protobuf messages by name, such as `proto.RangeRequest(key=b"a")`.

`scripts/generate_proto.py` writes their definitions, and `__init__.pyi`, which lists their fields.
A class is built on its first use, because a hook needs few of them and pure-Python protobuf is
slow to build them. All classes follow the rules of proto3, so they do not encode a zero.
"""

from __future__ import annotations

import functools
import importlib
import json
import os
import pathlib
import threading
from typing import Any

_PACKAGE = "etcd"
_lock = threading.Lock()
_files: dict[str, str] = {}
"""The file in the descriptor pool that defines each message or enum that is already loaded."""


def select_implementation() -> None:
    """Select pure-Python protobuf before its import. `etcd3` is too old for the compiled one."""
    os.environ["PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION"] = "python"


def parse(kind: Any, data: bytes | memoryview) -> Any:
    """Decode a message of the class `kind`. Raise ValueError if the data is malformed."""
    try:
        return kind.FromString(data)
    except _protobuf("message").DecodeError as error:
        raise ValueError(f"malformed {kind.__name__}: {error}") from error


def __getattr__(name: str) -> Any:
    """Build and return the class of a message or an enum."""
    if name.startswith("_") or name not in _definitions():
        raise AttributeError(f"etcd has no message {name}")
    with _lock:
        if name not in _files:
            _add_to_pool(name)
        file = _pool().FindFileByName(_files[name])
        if enum := file.enum_types_by_name.get(name):
            built = _protobuf("internal.enum_type_wrapper").EnumTypeWrapper(enum)
        else:
            built = _protobuf("message_factory").GetMessageClass(file.message_types_by_name[name])
        return globals().setdefault(name, built)


def _add_to_pool(name: str) -> None:
    """Add a file with a definition, and with every definition that it needs and the pool lacks."""
    new: dict[str, dict[str, Any]] = {}
    imports: set[str] = set()
    needed = [name]
    while needed:
        if (each := needed.pop()) in _files:
            imports.add(_files[each])
        elif each not in new:
            new[each] = json.loads(_definitions()[each])
            types = (field.get("type_name", "") for field in new[each].get("field", ()))
            needed += [kind.partition(".")[0] for kind in types if kind]
    file = _protobuf("descriptor_pb2").FileDescriptorProto(
        name=name,
        package=_PACKAGE,
        syntax="proto3",
        dependency=sorted(imports),
        message_type=[each for each in new.values() if "value" not in each],
        enum_type=[each for each in new.values() if "value" in each],
    )
    _pool().Add(file)
    _files.update(dict.fromkeys(new, name))


@functools.cache
def _definitions() -> dict[str, str]:
    """Return the JSON of each `DescriptorProto` or `EnumDescriptorProto`, by name."""
    _, *lines = pathlib.Path(__file__).with_name("definitions.txt").read_text().splitlines()
    return dict(line.split(" ", 1) for line in lines)


@functools.cache
def _pool() -> Any:
    return _protobuf("descriptor_pool").DescriptorPool()


def _protobuf(module: str) -> Any:
    select_implementation()
    return importlib.import_module(f"google.protobuf.{module}")
