"""Copy and inspect a record of either kind.

The charm's records are Structs. Those of `ops.testing`, of the tests and of releases up to 1.2 are
dataclasses.
"""

from __future__ import annotations

import dataclasses
from typing import Any

import msgspec


def replace[T](record: T, /, **changes: Any) -> T:
    """Return a copy with these fields changed, as `copy.replace` does from Python 3.13."""
    if isinstance(record, msgspec.Struct):
        return msgspec.structs.replace(record, **changes)
    return dataclasses.replace(record, **changes)


def as_dict(record: Any) -> dict[str, Any]:
    """Return the fields that take part in the record's comparison."""
    if isinstance(record, msgspec.Struct):
        ignored = getattr(record, "NOT_COMPARED", ())
        names = [name for name in record.__struct_fields__ if name not in ignored]
    else:
        names = [field.name for field in dataclasses.fields(record) if field.compare]
    return {name: getattr(record, name) for name in names}
