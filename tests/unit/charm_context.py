"""Builds an `ops.testing.Context` from the charm's YAML files."""

from __future__ import annotations

import copy
import functools
import pathlib
from typing import Any

import ops
import yaml
from ops import testing

import charm

ROOT = pathlib.Path(__file__).parents[2]
ACTIONS: dict[str, Any] = yaml.safe_load((ROOT / "actions.yaml").read_text())


class _File(dict[str, Any]):
    """A parsed YAML file of the charm, shared by all contexts."""

    def __init__(self, said: dict[str, Any]) -> None:
        super().__init__(said)
        self.text = yaml.safe_dump(said)

    def __deepcopy__(self, _: object) -> _File:
        return self


# `ops.testing` writes and parses the charm's YAML files for every event. Cache both steps, which
# would otherwise take most of a test's time.
_dump = yaml.safe_dump
yaml.safe_dump = lambda data, *args, **named: (
    data.text if isinstance(data, _File) else _dump(data, *args, **named)
)
ops.CharmMeta.from_yaml = functools.cache(ops.CharmMeta.from_yaml)


@functools.cache
def _files() -> tuple[_File, _File, _File]:
    """Return metadata.yaml, config.yaml and actions.yaml.

    `ops.testing` supports only one type per action parameter, so a list of types is cut to its
    first.
    """
    actions = copy.deepcopy(ACTIONS)
    for action in actions.values():
        for param in action.get("params", {}).values():
            param["type"] = param["type"][0] if isinstance(param["type"], list) else param["type"]
    meta, config = (
        yaml.safe_load((ROOT / f"{name}.yaml").read_text()) for name in ("metadata", "config")
    )
    return _File(meta), _File(config), _File(actions)


def context(**names: Any) -> testing.Context[charm.EtcdCharm]:
    """Return a context for the charm. `names` are passed on to `testing.Context`."""
    meta, config, actions = _files()
    return testing.Context(charm.EtcdCharm, meta=meta, actions=actions, config=config, **names)
