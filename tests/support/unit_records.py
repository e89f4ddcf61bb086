"""Build a unit's record from the few facts that a test cares about, whichever report has them."""

from __future__ import annotations

from typing import Any

from msgspec import structs

from cluster.model.unit_record import REPORTS, Unit

_REPORT_OF = {name: field for field, kind in REPORTS.items() for name in kind.__struct_fields__}


def make_unit(name: str, **facts: Any) -> Unit:
    return change_unit(Unit(name), **facts)


def change_unit(unit: Unit, /, **facts: Any) -> Unit:
    """Return a copy with these fields of `Unit` or of its reports changed."""
    changes: dict[str, Any] = {}
    for name, value in facts.items():
        if field := _REPORT_OF.get(name):
            report = changes.get(field) or getattr(unit, field)
            changes[field] = structs.replace(report, **{name: value})
        else:
            changes[name] = value
    return structs.replace(unit, **changes)
