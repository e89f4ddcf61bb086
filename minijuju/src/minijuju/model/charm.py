"""Unpack and validate charms, read their metadata, and install them on a unit."""

import dataclasses
import functools
import os
import pathlib
import re
import shutil
import stat
import subprocess
import zipfile
from typing import Any

import yaml

from minijuju.model import errors

NAME = re.compile(r"[a-z][a-z0-9]*(-[a-z0-9]*[a-z][a-z0-9]*)*")
ACTION = re.compile(r"[a-z0-9](?:[a-z0-9-]*[a-z0-9])?")
ROLES = {"provides": "provider", "requires": "requirer", "peers": "peer"}
TYPES = {"string": str, "int": int, "integer": int, "float": float, "boolean": bool, "secret": str}
TRUE, FALSE = ("1", "t", "T", "true", "TRUE", "True"), ("0", "f", "F", "false", "FALSE", "False")
SYSTEM_PATHS = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclasses.dataclass(frozen=True)
class EndpointMeta:
    """An endpoint that a charm declares."""

    name: str
    role: str
    interface: str
    scope: str = "global"
    limit: int = 0


@dataclasses.dataclass(frozen=True)
class StorageMeta:
    """Storage that a charm declares. `size` is in MiB. A `max_count` of None means no limit."""

    name: str
    kind: str
    location: str = ""
    multiple: bool = False
    min_count: int = 1
    max_count: int | None = 1
    size: int = 1024


@dataclasses.dataclass(frozen=True)
class Option:
    """A configuration option."""

    name: str
    type: str
    default: Any = None
    description: str = ""

    def parse(self, text: str) -> Any:
        """Convert a value typed on the command line to the option's type."""
        try:
            return self._parse(text)
        except ValueError:
            raise errors.JujuError(
                f'option "{self.name}" expected {self.type}, got "{text}"'
            ) from None

    def _parse(self, text: str) -> Any:
        if self.type == "int":
            if not re.fullmatch(r"[+-]?[0-9]+", text):
                raise ValueError(text)
            return int(text)
        if self.type == "float":
            return float(text)
        if self.type == "boolean":
            if text not in TRUE + FALSE:
                raise ValueError(text)
            return text in TRUE
        if self.type == "secret" and text and not text.startswith("secret:"):
            raise ValueError(text)
        return text


@dataclasses.dataclass(frozen=True)
class ActionMeta:
    """An action that a charm declares. `schema` is the JSON schema of its parameters."""

    name: str
    description: str
    schema: dict[str, Any]
    parallel: bool = False
    execution_group: str = ""


@dataclasses.dataclass(frozen=True)
class Meta:
    """The metadata, options and actions of an unpacked charm."""

    directory: pathlib.Path
    name: str
    summary: str
    subordinate: bool
    endpoints: dict[str, EndpointMeta]
    extra_bindings: list[str]
    storage: dict[str, StorageMeta]
    resources: dict[str, dict[str, str]]
    options: dict[str, Option]
    actions: dict[str, ActionMeta]
    bases: list[str]
    version: str
    raw: dict[str, Any]

    @property
    def has_dispatch(self) -> bool:
        """Whether the charm has a `dispatch` script, which then runs all hooks and actions."""
        return (self.directory / "dispatch").exists()

    def endpoint(self, name: str) -> EndpointMeta | None:
        """Return the endpoint with this name, including the implicit `juju-info`, or None."""
        implicit = EndpointMeta("juju-info", "provider", "juju-info")
        return self.endpoints.get(name) or (implicit if name == "juju-info" else None)

    def effective_config(
        self, chosen: dict[str, Any], *, everything: bool = False
    ) -> dict[str, Any]:
        """Return the effective configuration: the user's values, or else the defaults.

        Options with no value are omitted unless `everything` is true.
        """
        values = {n: chosen.get(n, o.default) for n, o in sorted(self.options.items())}
        return {n: v for n, v in values.items() if everything or v is not None}


def upload(source: pathlib.Path, target: pathlib.Path) -> Meta:
    """Unpack a `.charm` file or copy a charm directory into `target`, and return its metadata."""
    if target.exists():
        shutil.rmtree(target)
    target.mkdir(parents=True)
    if source.is_dir():
        shutil.copytree(source, target, symlinks=True, dirs_exist_ok=True)
    elif zipfile.is_zipfile(source):
        _unpack(source, target)
    else:
        raise errors.JujuError(f"cannot read {source}: not a charm directory or archive")
    for hook in (target / "hooks").glob("*") if (target / "hooks").is_dir() else ():
        if hook.is_file() and not hook.is_symlink():
            hook.chmod(hook.stat().st_mode | 0o755)
    load.cache_clear()
    return load(target)


def _unpack(archive: pathlib.Path, target: pathlib.Path) -> None:
    with zipfile.ZipFile(archive) as bundle:
        for entry in bundle.infolist():
            path = target / entry.filename
            if not path.resolve().is_relative_to(target.resolve()):
                raise errors.JujuError(f"archive entry {entry.filename!r} lies outside the charm")
            mode = entry.external_attr >> 16
            if entry.is_dir():
                path.mkdir(parents=True, exist_ok=True)
                continue
            path.parent.mkdir(parents=True, exist_ok=True)
            if stat.S_ISLNK(mode):
                path.symlink_to(bundle.read(entry).decode())
                continue
            with bundle.open(entry) as reader, path.open("wb") as writer:
                shutil.copyfileobj(reader, writer)
            path.chmod(stat.S_IMODE(mode) or 0o644)


def _read_yaml(path: pathlib.Path) -> dict[str, Any]:
    if not path.exists():
        return {}
    try:
        return yaml.load(path.read_text(), Loader=yaml.CSafeLoader) or {}
    except yaml.YAMLError as error:
        raise errors.JujuError(f"cannot parse {path.name}: {error}") from None


@functools.lru_cache(maxsize=64)
def load(directory: pathlib.Path) -> Meta:
    """Read and validate an unpacked charm.

    Raises:
        errors.JujuError: the charm is invalid.
    """
    raw = _read_yaml(directory / "metadata.yaml")
    for key in ("name", "summary", "description"):
        if key not in raw:
            raise errors.JujuError(f"charm metadata without {key}")
    if not NAME.fullmatch(str(raw["name"])):
        raise errors.JujuError(f'invalid charm name "{raw["name"]}"')
    endpoints = _parse_endpoints(raw)
    subordinate = bool(raw.get("subordinate", False))
    if subordinate and not any(
        e.role == "requirer" and e.scope == "container" for e in endpoints.values()
    ):
        raise errors.JujuError(
            f'subordinate charm "{raw["name"]}" lacks "requires" relation with container scope'
        )
    manifest = _read_yaml(directory / "manifest.yaml")
    version = directory / "version"
    return Meta(
        directory=directory,
        name=raw["name"],
        summary=str(raw["summary"]),
        subordinate=subordinate,
        endpoints=endpoints,
        extra_bindings=list(raw.get("extra-bindings") or {}),
        storage={n: _parse_storage(n, s or {}) for n, s in (raw.get("storage") or {}).items()},
        resources=_parse_resources(raw),
        options=_read_options(directory),
        actions=_read_actions(directory),
        bases=[f"{b['name']}@{b['channel'].split('/')[0]}" for b in manifest.get("bases") or []],
        version=version.read_text().strip() if version.exists() else "",
        raw=raw,
    )


def check_assumes(raw: dict[str, Any], version: tuple[int, ...]) -> None:
    """Raise `errors.JujuError` if the `assumes` section of a charm's metadata is not met.

    The section is checked against a machine model that runs Juju `version`.
    """
    for wanted in raw.get("assumes") or []:
        if not _assumption_holds(wanted, version):
            raise errors.JujuError(
                f'charm "{raw["name"]}" cannot be deployed because of unmet requirements: {wanted}'
            )


def _assumption_holds(wanted: Any, version: tuple[int, ...]) -> bool:
    if isinstance(wanted, dict):
        (kind, inner), *_ = wanted.items()
        return (any if kind == "any-of" else all)(
            _assumption_holds(each, version) for each in inner
        )
    match = re.fullmatch(r"juju\s*(>=|<)\s*([0-9]+(?:\.[0-9]+)*)", str(wanted).strip())
    if not match:
        return str(wanted).strip() == "juju"
    bound = tuple(int(part) for part in match[2].split("."))
    return version >= bound if match[1] == ">=" else version < bound


def _parse_endpoints(raw: dict[str, Any]) -> dict[str, EndpointMeta]:
    found: dict[str, EndpointMeta] = {}
    for section, role in ROLES.items():
        for name, spec in (raw.get(section) or {}).items():
            spec = {"interface": spec} if isinstance(spec, str) else spec or {}
            if "interface" not in spec:
                raise errors.JujuError(f'endpoint "{name}" has no interface')
            if name in found:
                raise errors.JujuError(f'endpoint "{name}" is declared twice')
            if role != "requirer" and (name == "juju" or name.startswith("juju-")):
                raise errors.JujuError(f'endpoint name "{name}" is reserved')
            found[name] = EndpointMeta(
                name,
                role,
                spec["interface"],
                spec.get("scope") or "global",
                int(spec.get("limit") or 0),
            )
    return found


def _parse_resources(raw: dict[str, Any]) -> dict[str, dict[str, str]]:
    found = raw.get("resources") or {}
    for name, spec in found.items():
        if spec.get("type") not in ("file", "oci-image"):
            raise errors.JujuError(f'resource "{name}" has no valid type')
        if spec["type"] == "file" and not spec.get("filename"):
            raise errors.JujuError(f'resource "{name}" has no filename')
    return found


def parse_size(text: str) -> int:
    """Convert a size such as `1G`, `512M` or `2048` to MiB."""
    match = re.fullmatch(r"([0-9.]+)([MGTP]?)(?:i?B)?", str(text))
    if not match:
        raise errors.JujuError(f'cannot parse size "{text}"')
    return int(float(match[1]) * 1024 ** "MGTP".index(match[2] or "M"))


def _parse_storage(name: str, spec: dict[str, Any]) -> StorageMeta:
    if spec.get("type") not in ("filesystem", "block"):
        raise errors.JujuError(f'charm storage "{name}" type is required')
    min_count, max_count, text = 1, 1, str((spec.get("multiple") or {}).get("range") or "")
    if text:
        match = re.fullmatch(r"([0-9]+)(?:-([0-9]+)|([+-]))?", text)
        if not match:
            raise errors.JujuError(f'storage "{name}" has an invalid range "{text}"')
        low, high, open_end = match.groups()
        min_count = int(low)
        max_count = None if open_end else int(high or low)
    size = parse_size(spec["minimum-size"]) if spec.get("minimum-size") else 1024
    location = str(spec.get("location") or "")
    return StorageMeta(name, spec["type"], location, bool(text), min_count, max_count, size)


def _read_options(directory: pathlib.Path) -> dict[str, Option]:
    if not (directory / "config.yaml").exists():
        return {}
    raw = _read_yaml(directory / "config.yaml")
    if "options" not in raw:
        raise errors.JujuError("invalid config: no options key")
    found: dict[str, Option] = {}
    for name, spec in (raw["options"] or {}).items():
        kind = spec.get("type", "string")
        if kind not in TYPES:
            raise errors.JujuError(f'invalid config: option "{name}" has unknown type "{kind}"')
        default = spec.get("default")
        if kind == "float" and type(default) is int:
            default = float(default)
        if default is not None and type(default) is not TYPES[kind]:
            raise errors.JujuError(
                f'invalid config default: option "{name}" expected {kind}, got {default!r}'
            )
        kind = "int" if kind == "integer" else kind
        found[name] = Option(name, kind, default, str(spec.get("description") or ""))
    return found


def _read_actions(directory: pathlib.Path) -> dict[str, ActionMeta]:
    found: dict[str, ActionMeta] = {}
    for name, spec in _read_yaml(directory / "actions.yaml").items():
        spec = spec or {}
        if not ACTION.fullmatch(name) or name == "juju" or name.startswith("juju-"):
            raise errors.JujuError(f"bad action name {name}")
        for word in ("$schema", "$ref"):
            if _contains_key(spec, word):
                raise errors.JujuError(
                    f'schema key "{word}" not compatible with this version of juju'
                )
        schema: dict[str, Any] = {
            "type": "object",
            "title": name,
            "description": spec.get("description", ""),
            "properties": spec.get("params") or {},
        }
        if "additionalProperties" in spec:
            schema["additionalProperties"] = spec["additionalProperties"]
        if spec.get("required"):
            schema["required"] = list(spec["required"])
        found[name] = ActionMeta(
            name,
            str(spec.get("description") or ""),
            schema,
            bool(spec.get("parallel")),
            str(spec.get("execution-group") or ""),
        )
    return found


def _contains_key(value: Any, key: str) -> bool:
    """Return whether any mapping nested in `value` has this key."""
    if isinstance(value, dict):
        return key in value or any(_contains_key(item, key) for item in value.values())
    return isinstance(value, list) and any(_contains_key(item, key) for item in value)


def _list_paths(directory: pathlib.Path) -> list[str]:
    """Return all relative paths in a charm: files first, then directories, deepest first."""
    plain: list[str] = []
    folders: list[str] = []
    for root, names, leaves in os.walk(directory):
        here = pathlib.Path(root).relative_to(directory)
        for name in names:
            link = (pathlib.Path(root) / name).is_symlink()
            (plain if link else folders).append(str(here / name))
        plain += [str(here / leaf) for leaf in leaves]
    return sorted(plain) + sorted(folders, reverse=True)


def install_files(charm: Meta, target: pathlib.Path, url: str, previous: Meta | None) -> None:
    """Copy a charm's files into `target`, over the files of the `previous` revision.

    Files that only the previous revision has are deleted. Files created at run time are kept.
    """
    source = charm.directory
    manifest = _list_paths(source)
    target.mkdir(parents=True, exist_ok=True)
    for name in manifest:  # A file may replace a directory, or the other way round.
        path = target / name
        kind = (source / name).is_dir() and not (source / name).is_symlink()
        if path.is_symlink() or (path.exists() and path.is_dir() != kind):
            shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()
    subprocess.run(
        [
            "cp",
            "-a",
            "--no-preserve=ownership",
            "--remove-destination",
            f"{source}/.",
            f"{target}/",
        ],
        check=True,
        timeout=300,
    )
    kept = set(manifest)
    for name in _list_paths(previous.directory) if previous else ():
        if name in kept:
            continue
        path = target / name
        if path.is_dir() and not path.is_symlink():
            if not any(path.iterdir()):
                path.rmdir()
        else:
            path.unlink(missing_ok=True)
    (target / ".juju-charm").write_text(url + "\n")
