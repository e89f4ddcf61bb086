"""Copy and inspect a record of either kind.

The charm's records are Structs. Those of `ops.testing`, of the tests and of releases up to 1.2 are
dataclasses.
"""

from __future__ import annotations

import dataclasses
from typing import Any

import msgspec


def replace[T](record: T, /, **changes: Any) -> T:
    """Return a copy with these fields changed, as `copy.replace` does from Python 3.13.

    A field that the record lacks is changed in the part that has it, as `interval` in the keeper's
    configuration.
    """
    if isinstance(record, msgspec.Struct):
        for name in changes.keys() - set(record.__struct_fields__):
            part = _find_part(record, name)
            before = changes.get(part, getattr(record, part))
            changes[part] = msgspec.structs.replace(before, **{name: changes.pop(name)})
        return msgspec.structs.replace(record, **changes)
    return dataclasses.replace(record, **changes)


def _find_part(record: msgspec.Struct, name: str) -> str:
    values = msgspec.structs.asdict(record).items()
    parts = [part for part, value in values if name in getattr(value, "__struct_fields__", ())]
    if len(parts) != 1:
        raise TypeError(f"{type(record).__name__} has no field {name}")
    return parts[0]


def as_dict(record: Any) -> dict[str, Any]:
    """Return the fields that take part in the record's comparison."""
    if isinstance(record, msgspec.Struct):
        ignored = getattr(record, "NOT_COMPARED", ())
        names = [name for name in record.__struct_fields__ if name not in ignored]
    else:
        names = [field.name for field in dataclasses.fields(record) if field.compare]
    return {name: getattr(record, name) for name in names}
