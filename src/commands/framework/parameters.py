"""Reads the parameters of an action or an `etcd-admin` command, as `actions.yaml` declares them.

The charm adds two keywords to a parameter's JSON schema. Juju ignores both.

- `x-choices` lists the allowed words, which are accepted in any letter case. JSON schema's `enum`
  cannot be used for this, because Juju checks it case-sensitively before the charm runs.
- `x-allow-empty` lets an empty value count as not given. It is either true, or a list of
  parameters of which one must have a value. Without this keyword an empty value is rejected: it is
  what an unset shell variable produces, and it must not select a harmful default.
"""

from __future__ import annotations

import functools
import pathlib
from collections.abc import Iterable, Mapping
from typing import Any, cast

import yaml

import errors
from values import lengths, options, unit_paths
from values.invalid import InvalidValueError, quote

type Schema = Mapping[str, Any]

MAX_NUMBER = 2**64 - 1  # A member's ID has 64 bits.
_LONGEST_REPEATED = 200  # characters of a value that an error may repeat
_ACTIONS = pathlib.Path(__file__).resolve().parents[3] / "actions.yaml"
# A relative path for output is left to be rejected: it probably means the operator's own machine.
_PATH_READERS = {
    "path": unit_paths.from_home,
    "target": unit_paths.expand_home,
    "save-to": unit_paths.expand_home,
}


class ParameterError(errors.Error):
    """A parameter is empty, is too long, or is not one of its choices. Nothing was changed."""


@functools.cache
def declarations() -> Mapping[str, Schema]:
    """Return the content of `actions.yaml`."""
    return yaml.load(_ACTIONS.read_text(), yaml.CSafeLoader)


def schemas(action: str) -> Mapping[str, Schema]:
    """Return the schema of each parameter of an action."""
    return declarations()[action].get("params", {})


def types(schema: Schema) -> list[str]:
    """Return the JSON types that a parameter accepts."""
    return [schema["type"]] if isinstance(schema["type"], str) else schema["type"]


def is_output_format(name: str, schema: Schema) -> bool:
    """Return whether a parameter only chooses between a table and JSON."""
    return name == "format" and schema.get("default") == "table"


def read(declared: Mapping[str, Schema], given: Mapping[str, Any]) -> dict[str, Any]:
    """Check the given parameters, and return them together with the defaults of the others.

    Each value has a single type. A parameter that accepts a list is always a list, and any other
    parameter that accepts a string is always a string.

    Raises:
        ParameterError: a parameter is empty, is too long, or is not one of its choices.
    """
    for name, value in given.items():
        _check_size(name, value, declared.get(name))
    values = {
        name: value for name, value in given.items() if not _is_empty(value, declared.get(name))
    }
    for name in given:
        allowed = name in values or declared[name].get("x-allow-empty", ())
        if allowed is not True and not any(other in values for other in allowed):
            raise ParameterError(
                f"Nothing was changed, because the {name} is empty. Give it a value. In a script, "
                "check that the variable is set"
            )
    for name, schema in declared.items():
        if name in values:
            values[name] = _convert(name, values[name], schema)
        elif "default" in schema:
            values[name] = schema["default"]
    return values


def without_defaults(action: str, values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the parameters that a command must name to run `action` with these values."""
    known = schemas(action)
    return {k: v for k, v in values.items() if k in known and v != known[k].get("default")}


def as_keywords(declared: Mapping[str, Schema], values: Mapping[str, Any]) -> dict[str, Any]:
    """Return parameters as the keyword arguments of a command's function.

    The output format is left out, because the caller applies it to the function's result.
    """
    return {
        name.replace("-", "_"): values[name]
        for name, schema in declared.items()
        if name in values and not is_output_format(name, schema)
    }


def shorten_values(message: str, given: Iterable[Any]) -> str:
    """Return an error message in which each long value of a parameter is cut short."""
    texts = [str(item) for value in given for item in _as_list(value)]
    for text in sorted(texts, key=len, reverse=True):
        if len(text.strip()) > _LONGEST_REPEATED:
            for form in (repr(text), text, text.strip()):
                message = message.replace(form, quote(text))
    return message


def _check_size(name: str, value: Any, schema: Schema | None) -> None:
    """Raise ParameterError if a text or a list is too long, or a number is too large."""
    is_list = schema is not None and "array" in types(schema)
    try:
        text = ",".join(map(str, _as_list(value)))
        lengths.check(text, lengths.LIST if is_list else lengths.VALUE)
    except InvalidValueError as error:
        raise ParameterError(
            f"Nothing was changed, because {name} is too long. {error}"
        ) from error
    if isinstance(value, (int, float)) and not abs(value) <= MAX_NUMBER:
        raise ParameterError(
            f"Nothing was changed, because {name} is too large. Use at most {MAX_NUMBER}"
        )


def _is_empty(value: Any, schema: Schema | None) -> bool:
    """Return whether a value is blank, or is a list that is empty or has a blank item."""
    if schema is None:  # a key that `etcd-admin` added to its request to the charm
        return False
    if "array" in types(schema):  # Each item may itself be a list that is separated by commas.
        items = _as_list(value)
        return not items or not all(item.replace(",", "").strip() for item in items)
    return not str(value).strip()


def _convert(name: str, value: Any, schema: Schema) -> Any:
    if words := schema.get("x-choices"):
        try:
            return options.parse_choice(value, dict.fromkeys(words, ()))
        except InvalidValueError as error:
            raise ParameterError(f"Invalid {name} {quote(value)}. {error}") from error
    if "array" in types(schema):
        return _as_list(value)
    if name in _PATH_READERS:
        return _PATH_READERS[name](str(value))
    return str(value) if "string" in types(schema) else value


def _as_list(value: Any) -> list[str]:
    return cast("list[str]", value) if isinstance(value, list) else [value]
