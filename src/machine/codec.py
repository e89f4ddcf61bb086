"""Convert stored records to and from JSON: databags, state files and manifests.

A record is a frozen `Struct`, stored as a JSON object. A `NamedTuple` inside a record is stored
as an array. msgspec checks the types and gives a missing field its default. It also ignores
unknown keys, which a later charm revision may have added.

This module adds bounds for untrusted input, such as maximum lengths. It does not use msgspec's
constraints, for two reasons. The bounds must also apply to fields that declare no constraint. And
msgspec can express neither "printable" nor an unsigned 64-bit maximum.
"""

from __future__ import annotations

import functools
import json
import re
from collections.abc import Mapping
from typing import Any, cast

import msgspec
from msgspec import structs

from machine import untrusted
from machine.untrusted import InputError

_HEXADECIMAL = re.compile(r"[0-9a-f]{1,16}")
# msgspec's error messages may quote the rejected value, which must not appear in our errors.
# These patterns extract only the field's name from such a message.
_MISSING_FIELD = re.compile(r"Object missing required field `(\w+)`")
_INVALID_FIELD = re.compile(r"\.(\w+)(?:\[[0-9.]+\])*`$")


class Form(msgspec.Struct, frozen=True):
    """The limits on one field of a stored record, such as its maximum length.

    If the field is a tuple or a dict, the limits also apply to each value in it.

    Attributes:
        pattern: a string must match this pattern in full. If None, a string must be printable.
        allow_empty: accept "" even if it does not match `pattern`.
        any_text: accept unprintable characters, such as newlines.
        sanitize: replace unprintable characters and truncate, instead of rejecting the string.
            Use this for fields that hold a message.
        max_length: in characters.
        max_items: the most entries in a tuple or a dict.
        hexadecimal: store an integer as a hexadecimal string. Top-level fields only.
        sparse: omit default values from each record in a tuple. Top-level fields only.
    """

    pattern: re.Pattern[str] | None = None
    allow_empty: bool = False
    any_text: bool = False
    sanitize: bool = False
    max_length: int = 4096
    minimum: float = 0
    maximum: float = (1 << 64) - 1
    max_items: int = 1000
    hexadecimal: bool = False
    sparse: bool = False

    def allows(self, value: object) -> bool:
        """Return whether `value` is within these bounds, without looking inside a container."""
        if type(value) is str:
            valid = self.pattern.fullmatch(value) if self.pattern else value.isprintable()
            valid = valid or self.any_text or (self.allow_empty and not value)
            return bool(valid) and len(value) <= self.max_length
        if type(value) is int or type(value) is float:
            return self.minimum <= value <= self.maximum
        if isinstance(value, tuple | dict):
            return len(cast("tuple[object, ...]", value)) <= self.max_items
        return True


_DEFAULT_FORM = Form()


class Codec[RecordT: msgspec.Struct]:
    """Reads and writes the records of one class.

    Args:
        kind: the class. Its annotations must be importable at run time.
        forms: bounds by field name. They apply to nested fields of that name too.
        otherwise: the bounds of all other fields.
        names: the JSON key of each top-level field that is stored under another name.
        sparse: omit fields that have their default value.
        without: fields that are not stored. The caller of `read` supplies them, or they get their
            default.
        flat: the fields that hold records only group the record's values. The fields of those
            parts are stored as top-level fields, so their names must differ from each other.
    """

    def __init__(
        self,
        kind: type[RecordT],
        forms: Mapping[str, Form] | None = None,
        *,
        otherwise: Form = _DEFAULT_FORM,
        names: Mapping[str, str] | None = None,
        sparse: bool = False,
        without: tuple[str, ...] = (),
        flat: bool = False,
    ):
        self._kind = kind
        self._forms = dict(forms or {})
        self._otherwise = otherwise
        self._sparse = sparse
        self._parts = list_parts(kind) if flat else {}
        fields = (name for top in kind.__struct_fields__ for name in self._parts.get(top, (top,)))
        stored = (name for name in fields if name not in without)
        self._keys = {name: (names or {}).get(name, name) for name in stored}

    def to_object(self, record: RecordT) -> dict[str, Any]:
        """Return the record as an object for `json.dumps`."""
        values = _to_builtins(record, self._sparse)
        for part in self._parts:
            values |= values.pop(part, {})
        for name, form in self._forms.items():
            if form.hexadecimal and values.get(name) is not None:
                values[name] = f"{values[name]:x}"
            elif form.sparse and name in values:
                values[name] = [_to_builtins(each, sparse=True) for each in getattr(record, name)]
        return {key: values[name] for name, key in self._keys.items() if name in values}

    def to_json(self, record: RecordT, indent: int | None = None) -> str:
        """Return the record as JSON. Indented JSON ends with a newline."""
        end = "" if indent is None else "\n"
        return json.dumps(self.to_object(record), indent=indent, sort_keys=True) + end

    def read(self, raw: object, **given: Any) -> RecordT:
        """Validate the parsed JSON `raw`, and return it as a record.

        `given` supplies the values of the fields that are not stored in the JSON.

        Raises:
            InputError: a field is missing or invalid. The message never includes its value.
        """
        if not isinstance(raw, dict):
            raise InputError("it is not a JSON object")
        stored = cast("dict[str, Any]", raw)
        values = {name: stored[key] for name, key in self._keys.items() if key in stored}
        for name, form in self._forms.items():
            if form.hexadecimal and (digits := values.get(name)) is not None:
                if not isinstance(digits, str) or not _HEXADECIMAL.fullmatch(digits):
                    raise self._error(name)
                values[name] = int(digits, 16)
        for part, names in self._parts.items():
            values[part] = {name: values.pop(name) for name in names if name in values}
        try:
            record = msgspec.convert(values | given, self._kind)
        except (msgspec.ValidationError, ValueError) as error:
            if missing := _MISSING_FIELD.match(str(error)):
                raise self._error(missing[1], "missing") from None
            invalid = _INVALID_FIELD.search(str(error))
            raise (self._error(invalid[1]) if invalid else InputError("it is invalid")) from None
        return self._bounded("", record)

    def read_json(
        self,
        text: str | bytes,
        limit: int = untrusted.MAX_BYTES,
        depth: int = untrusted.MAX_DEPTH,
        **given: Any,
    ) -> RecordT:
        """Return the record in `text`. See `read` and `untrusted.json_object`."""
        return self.read(untrusted.json_object(text, limit, depth), **given)

    def _bounded(self, name: str, value: Any) -> Any:
        """Check a field's value recursively against its bounds, and return the sanitized value."""
        if isinstance(value, msgspec.Struct):
            checked = {key: self._bounded(key, each) for key, each in _non_defaults(value).items()}
            return structs.replace(value, **checked)
        if hasattr(value, "_fields"):  # a NamedTuple
            return value._make(map(self._bounded, value._fields, value))
        form = self._forms.get(name, self._otherwise)
        kind = cast("object", type(value))
        if form.sanitize and kind is str:
            return untrusted.printable(value, form.max_length)
        if not form.allows(value) or (kind is dict and not all(map(_DEFAULT_FORM.allows, value))):
            raise self._error(name)
        if kind is dict:
            return {key: self._bounded(name, each) for key, each in value.items()}
        return tuple(self._bounded(name, each) for each in value) if kind is tuple else value

    def _error(self, name: str, problem: str = "invalid") -> InputError:
        return InputError(f"field {self._keys.get(name, name)} is {problem}")


def list_parts(kind: type[msgspec.Struct]) -> dict[str, tuple[str, ...]]:
    """Return the field names of each part of a flat record. See `Codec`."""
    return {
        field.name: field.type.__struct_fields__
        for field in structs.fields(kind)
        if hasattr(field.type, "__struct_fields__")
    }


def _non_defaults(record: msgspec.Struct) -> dict[str, Any]:
    """Return the values of the fields that differ from their default."""
    defaults = _defaults(type(record))
    return {
        name: value for name, value in structs.asdict(record).items() if value != defaults[name]
    }


@functools.cache
def _defaults(kind: type[msgspec.Struct]) -> dict[str, object]:
    """Return the default of each field, or `msgspec.NODEFAULT` if it has none."""
    defaults: dict[str, object] = {}
    for field in structs.fields(kind):
        factory = field.default_factory
        defaults[field.name] = field.default if factory is msgspec.NODEFAULT else factory()
    return defaults


def _to_builtins(record: msgspec.Struct, sparse: bool) -> dict[str, Any]:
    return msgspec.to_builtins(_non_defaults(record) if sparse else record)
