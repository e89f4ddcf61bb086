"""Read the files of an uploaded charm for the views."""

import functools
import pathlib
from typing import Any

import yaml

from minijuju.model import records
lazy from minijuju.model import store


@functools.lru_cache(maxsize=256)
def _read(path: str) -> dict[str, Any]:
    file = pathlib.Path(path)
    return (yaml.safe_load(file.read_text()) or {}) if file.exists() else {}


def document(state: store.ModelState, url: str, name: str) -> dict[str, Any]:
    """Return a charm's parsed YAML file, such as `metadata.yaml`, or {} if it does not exist."""
    return _read(f"{state.charms[url].directory}/{name}")


@functools.lru_cache(maxsize=256)
def version(directory: str) -> str:
    """Return the content of a charm's `version` file, or ""."""
    file = pathlib.Path(directory) / "version"
    return file.read_text().strip() if file.exists() else ""


def bindings(
    state: store.ModelState, application: records.Application, metadata: dict[str, Any]
) -> dict[str, str]:
    """Return the space of each endpoint. The key "" holds the default space."""
    implicit = ["juju-info"] if state.behaviour.binds_juju_info else []
    names = implicit + [
        name
        for section in ("provides", "requires", "peers", "extra-bindings")
        for name in metadata.get(section) or {}
    ]
    return {name: application.bindings.get(name, "alpha") for name in ("", *sorted(names))}
