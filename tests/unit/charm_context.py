"""Build the `ops.testing` context and state for tests of the whole charm."""

from __future__ import annotations

import copy
import functools
import pathlib
from typing import Any

import ops
import pytest
import yaml
from ops import testing

import charm
from hook.certificates.manager import CertificateStatus, Keyring
from hook.lifecycle import admin_command
from machine import juju_exec
from relations.peer import goal_state

ROOT = pathlib.Path(__file__).parents[2]
ACTIONS: dict[str, Any] = yaml.safe_load((ROOT / "actions.yaml").read_text())


class _File(dict[str, Any]):
    """A parsed YAML file of the charm, shared by all contexts."""

    def __init__(self, content: dict[str, Any]) -> None:
        super().__init__(content)
        self.text = yaml.safe_dump(content)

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


def fake_action(monkeypatch: Any, function: Any) -> None:
    """Make every action call `function`, after the usual checks."""
    from commands import actions

    def _run_action(etcd: charm.EtcdCharm, event: Any, _: Any = None) -> None:
        actions.run_action(etcd, event, function)

    monkeypatch.setattr(charm.EtcdCharm, "_run_action", _run_action)


def context(**names: Any) -> testing.Context[charm.EtcdCharm]:
    """Return a context for the charm. `names` are passed on to `testing.Context`."""
    meta, config, actions = _files()
    return testing.Context(charm.EtcdCharm, meta=meta, actions=actions, config=config, **names)


def fake_three_units(monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """Fake three active units without certificates, and return their goal state."""
    goals = {f"etcd/{number}": "active" for number in range(3)}
    no_certificates = CertificateStatus(ready=False, message="no certificates")
    monkeypatch.setattr(goal_state, "goal_state", lambda: goals)
    monkeypatch.setattr(goal_state, "read_unjoined_databag", lambda *_: {})
    monkeypatch.setattr(juju_exec, "schedule_hook", lambda *_: None)
    monkeypatch.setattr(admin_command, "ensure", lambda *_: False)
    monkeypatch.setattr(Keyring, "ensure", lambda _: no_certificates)
    return goals


def state(**changes: Any) -> testing.State:
    """Return the state of a unit with two peers. `bags` sets the peer relation's databags."""
    bags = changes.pop("bags", {})
    relation = testing.PeerRelation("cluster", peers_data={1: {}, 2: {}}, **bags)
    return testing.State(relations={relation}, **changes)
