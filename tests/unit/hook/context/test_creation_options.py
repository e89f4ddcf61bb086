"""An unset `lease-checkpoints` means what the cluster was created with."""

from __future__ import annotations

import json

import charm_context
import pytest

from cluster.model.generation import Generation, Source
from hook.context import creation_options, inheritance
from relations.peer import schema

NAME = "lease-checkpoints"
SECRET = "secret:d0p5kk7mp25c7b0s3ntg"
CREATED = {"generation": schema.encode_generation(Generation(1, "one", Source.NEW, ()))}


@pytest.fixture
def hook(monkeypatch):
    """Return a function that gives the leader's node and the record that it leaves."""
    charm_context.fake_three_units(monkeypatch)

    def run(config=None, records=None, **state):
        text = json.dumps({key.replace("_", "-"): json.dumps(v) for key, v in state.items()})
        bags = {"local_app_data": {"state": text, **(records or {})}}
        before = charm_context.state(bags=bags, leader=True, config=config or {})
        context = charm_context.context()
        with context(context.on.collect_unit_status(), before) as manager:
            node = manager.charm.build_node()
            creation_options.record(node.peers, node.settings.raw)
            return node, json.loads(node.peers.state().get(creation_options.KEY, "{}")).get(NAME)

    return run


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        ({}, True),
        ({NAME: False}, False),
        ({"take-over": "10.0.0.1"}, False),
        ({"standby-of": SECRET}, False),
    ],
)
def test_value_is_recorded_until_the_cluster_exists(hook, config, expected):
    node, recorded = hook(config, created_with={NAME: not expected})
    assert node.settings.lease_checkpoints is recorded is expected


def test_cluster_of_an_earlier_release_keeps_its_configuration(hook):
    node, recorded = hook(records=CREATED)
    assert (node.settings.lease_checkpoints, recorded) == (False, None)
    assert node.settings.fingerprint == "1917172c64ffbb87"  # as in 2.1
    assert inheritance.select_for_export(node.settings.raw) == {}


@pytest.mark.parametrize("created", [True, False])
def test_reset_returns_to_the_recorded_value(hook, created):
    node, recorded = hook({NAME: not created}, CREATED, created_with={NAME: created})
    assert (node.settings.lease_checkpoints, recorded) == (not created, created)
    node, _ = hook({}, CREATED, created_with={NAME: created})
    assert node.settings.lease_checkpoints is created


def test_recovered_cluster_gets_the_value_of_its_export(hook):
    primary, _ = hook(records=CREATED, created_with={NAME: True})
    exported = inheritance.select_for_export(primary.settings.raw)
    standby = {"standby-of": SECRET}
    assert hook(standby, inherited_options=exported)[1] is True
    assert hook({**standby, NAME: False}, inherited_options=exported)[1] is False
    promoted, _ = hook(standby, CREATED, inherited_options=exported, created_with={NAME: True})
    assert promoted.settings.lease_checkpoints and not promoted.inherited


def test_damaged_generation_record_changes_no_value(hook):
    node, recorded = hook(records={"generation": "{"}, created_with={NAME: False})
    assert node.settings.lease_checkpoints is recorded is False
