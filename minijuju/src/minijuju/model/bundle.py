"""Bundles: merging overlays into a bundle, and validating the result.

The merge follows Juju's rules:

- An application with no value is removed, together with its relations.
- A scalar or a list in an application replaces the previous value.
- A map in an application, such as `options`, is merged key by key. A key with no value is removed,
  and a map with no value is emptied.
- `relations` are appended. `machines` and `default-base` replace the previous value.
"""

import copy
import dataclasses
import re
from typing import Any

from minijuju.model import charm, errors

type Document = dict[str, Any]
"""One YAML document of a bundle file or an overlay file."""

_BUNDLE_FIELDS: dict[str, type] = {
    "applications": dict,
    "machines": dict,
    "relations": list,
    "default-base": str,
    "name": str,
    "description": str,
    "docs": str,
    "issues": str,
    "source": str,
    "website": str,
    "tags": list,
}
_APPLICATION_FIELDS: dict[str, type] = {
    "charm": str,
    "channel": str,
    "revision": int,
    "base": str,
    "num_units": int,
    "to": list,
    "options": dict,
    "storage": dict,
    "bindings": dict,
    "resources": dict,
    "annotations": dict,
    "constraints": str,
    "expose": bool,
    "trust": bool,
}
_MACHINE_FIELDS: dict[str, type] = {"base": str, "constraints": str, "annotations": dict}
_UNSUPPORTED_FIELDS = ("saas", "offers", "bundle", "scale", "devices", "exposed-endpoints")
_TYPE_NAMES = {
    dict: "a map",
    list: "a list",
    str: "a string",
    int: "an integer",
    bool: "a boolean",
}


@dataclasses.dataclass(frozen=True)
class Application:
    """An application in a bundle. The paths of its charm and resources are absolute."""

    charm: str
    base: str
    num_units: int
    to: list[str]
    options: dict[str, Any]
    storage: dict[str, str]
    bindings: dict[str, str]
    resources: dict[str, Any]
    constraints: dict[str, str]
    expose: bool
    trust: bool

    def placement(self, index: int) -> str:
        """Return where the unit at `index` goes: `new`, a machine of the bundle, or `APP/N`.

        An entry of the `to` list can be another application's name. Its first occurrence means
        `APP/0`, its second means `APP/1`, and so on. If the list ends with such a name and has
        fewer entries than there are units, the name is repeated for the remaining units.
        """
        entries = self.to[: index + 1]
        if entries and charm.NAME.fullmatch(entries[-1]):
            entries += entries[-1:] * (index + 1 - len(entries))
        entry = entries[index] if index < len(entries) else "new"
        if entry != "new" and charm.NAME.fullmatch(entry):
            return f"{entry}/{entries.count(entry) - 1}"
        return entry


@dataclasses.dataclass(frozen=True)
class Machine:
    """A machine that a bundle declares."""

    base: str
    constraints: dict[str, str]


@dataclasses.dataclass(frozen=True)
class Bundle:
    """A validated bundle with its overlays applied."""

    applications: dict[str, Application]
    machines: dict[str, Machine]
    relations: list[tuple[str, str]]


def check_fields(document: Any) -> list[str]:
    """Check the type of each field in a document, and return the paths of unknown fields.

    Raises:
        errors.JujuError: a field has the wrong type, or minijuju does not support it.
    """
    unknown = _check_map(document, _BUNDLE_FIELDS, "")
    for section, fields in (("applications", _APPLICATION_FIELDS), ("machines", _MACHINE_FIELDS)):
        for name, entry in (document.get(section) or {}).items():
            if entry is not None:
                unknown += _check_map(entry, fields, f"{section}.{name}.")
    return unknown


def _check_map(entry: Any, fields: dict[str, type], prefix: str) -> list[str]:
    if not isinstance(entry, dict):
        raise errors.JujuError(f"{prefix.rstrip('.') or 'the document'} must be a map")
    for key, value in entry.items():
        if key in _UNSUPPORTED_FIELDS:
            raise errors.JujuError(f"{prefix}{key} is not supported by minijuju")
        if key in fields and value is not None and type(value) is not fields[key]:
            raise errors.JujuError(f"{prefix}{key} must be {_TYPE_NAMES[fields[key]]}")
    return [f"{prefix}{key}" for key in entry if key not in fields]


def merge(base: Document, overlay: Document) -> Document:
    """Return `base` with `overlay` applied. Both must have passed `check_fields`."""
    merged = copy.deepcopy(base)
    applications = merged["applications"] = merged.get("applications") or {}
    relations = merged.get("relations") or []
    for name, changes in (overlay.get("applications") or {}).items():
        if changes is None:
            applications.pop(name, None)
            relations = [pair for pair in relations if not _involves(pair, name)]
        else:
            applications[name] = _merge_application(applications.get(name) or {}, changes)
    merged["relations"] = relations + (overlay.get("relations") or [])
    for key in ("machines", "default-base"):
        if overlay.get(key) is not None:
            merged[key] = overlay[key]
    return merged


def _involves(pair: Any, application: str) -> bool:
    ends = pair if isinstance(pair, list) else []
    return any(str(end).partition(":")[0] == application for end in ends)


def _merge_application(base: Document, changes: Document) -> Document:
    merged = dict(base)
    for field, value in changes.items():
        if isinstance(value, dict):
            entries = {**(base.get(field) or {}), **value}
            merged[field] = {key: item for key, item in entries.items() if item is not None}
        else:
            merged[field] = value
    return merged


def parse(document: Document) -> Bundle:
    """Validate a merged document, without reading its charms.

    Raises:
        errors.JujuError: the bundle is invalid. The message lists every problem.
    """
    problems: list[str] = []
    default_base = document.get("default-base") or ""
    machines = {
        str(name): Machine(
            (entry or {}).get("base") or default_base, _parse_constraints(entry or {}, problems)
        )
        for name, entry in (document.get("machines") or {}).items()
    }
    applications = {
        str(name): _parse_application(entry or {}, default_base, problems)
        for name, entry in (document.get("applications") or {}).items()
    }
    relations: list[tuple[str, str]] = []
    for pair in document.get("relations") or []:
        if isinstance(pair, list) and len(pair) == 2:
            relations.append((str(pair[0]), str(pair[1])))
        else:
            problems.append(f"relation {pair} must have exactly two endpoints")
    bundle = Bundle(applications, machines, relations)
    if not applications:
        problems.append("at least one application must be specified")
    for name in applications:
        problems += _application_problems(bundle, name)
    problems += _machine_problems(bundle) + _relation_problems(bundle)
    if problems:
        raise invalid(problems)
    return bundle


def invalid(problems: list[str]) -> errors.JujuError:
    """Return the error that reports the problems of a bundle."""
    return errors.JujuError(
        "cannot deploy bundle: the provided bundle has the following errors:\n"
        + "\n".join(problems)
    )


def _parse_application(entry: Document, default_base: str, problems: list[str]) -> Application:
    def values(field: str) -> dict[str, Any]:
        return {str(k): v for k, v in (entry.get(field) or {}).items() if v is not None}

    if entry.get("channel") and (entry.get("charm") or "").startswith("/"):
        problems.append(
            f'the local charm "{entry["charm"]}" cannot have a channel. Delete the field, or set '
            'it to "" in an overlay'
        )
    return Application(
        charm=entry.get("charm") or "",
        base=entry.get("base") or default_base,
        num_units=entry.get("num_units") or 0,
        to=[str(placement) for placement in entry.get("to") or []],
        options=values("options"),
        storage={name: str(directive) for name, directive in values("storage").items()},
        bindings={endpoint: str(space) for endpoint, space in values("bindings").items()},
        resources=values("resources"),
        constraints=_parse_constraints(entry, problems),
        expose=bool(entry.get("expose")),
        trust=bool(entry.get("trust")),
    )


def _parse_constraints(entry: Document, problems: list[str]) -> dict[str, str]:
    words = str(entry.get("constraints") or "").split()
    problems += [f'malformed constraint "{word}"' for word in words if "=" not in word]
    return {key: value for key, _, value in (word.partition("=") for word in words)}


def _application_problems(bundle: Bundle, name: str) -> list[str]:
    application = bundle.applications[name]
    problems: list[str] = []
    if not charm.NAME.fullmatch(name):
        problems.append(f'invalid application name "{name}"')
    if not application.charm:
        problems.append(f'empty charm path in application "{name}"')
    elif not application.charm.startswith("/"):
        problems.append(
            f'application "{name}" uses the Charmhub charm "{application.charm}", but minijuju '
            "has no Charmhub. Use an overlay to set `charm` to a path that starts with ./ or /"
        )
    problems += [
        f'resource "{resource}" of application "{name}" must be the path of a file'
        for resource, path in application.resources.items()
        if not isinstance(path, str)
    ]
    if application.num_units < 0:
        problems.append(f'negative number of units specified on application "{name}"')
    elif len(application.to) > application.num_units:
        problems.append(f'too many units specified in unit placement for application "{name}"')
    placements = dict.fromkeys(map(application.placement, range(application.num_units)))
    return problems + [text for each in placements if (text := _placement_problem(bundle, each))]


def _placement_problem(bundle: Bundle, placement: str) -> str:
    if placement == "new" or placement in bundle.machines:
        return ""
    if placement.isdecimal():
        return f'placement "{placement}" refers to a machine not defined in this bundle'
    if ":" in placement:
        return f'placement "{placement}" needs a container, which minijuju does not support'
    unit = re.fullmatch(r"(.+)/([0-9]+)", placement)
    if not unit:
        return f'invalid placement syntax "{placement}"'
    if unit[1] not in bundle.applications:
        return f'placement "{placement}" refers to an application not defined in this bundle'
    if int(unit[2]) >= bundle.applications[unit[1]].num_units:
        return f'placement "{placement}" refers to a unit that this bundle does not deploy'
    return ""


def _machine_problems(bundle: Bundle) -> list[str]:
    used = {entry for application in bundle.applications.values() for entry in application.to}
    return [
        f'machine "{name}" is not referred to by a placement directive'
        if name.isdecimal()
        else f'invalid machine id "{name}" found in machines'
        for name in bundle.machines
        if name not in used or not name.isdecimal()
    ]


def _relation_problems(bundle: Bundle) -> list[str]:
    problems: list[str] = []
    seen: list[set[str]] = []
    for pair in bundle.relations:
        label = f'relation ["{pair[0]}" "{pair[1]}"]'
        names = [end.partition(":")[0] for end in pair]
        problems += [
            f'{label} refers to application "{name}" not defined in this bundle'
            for name in names
            if name not in bundle.applications
        ]
        if names[0] == names[1]:
            problems.append(f"{label} relates an application to itself")
        if set(pair) in seen:
            problems.append(f"{label} is defined more than once")
        seen.append(set(pair))
    return problems
