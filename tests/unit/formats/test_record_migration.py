"""The leader converts the records that each release left in the peer relation."""

from __future__ import annotations

import json
import pathlib

import pytest
from msgspec.structs import replace
from ops import testing

from backup import keeper_files
from hook.context import config_rollout
from hook.migration import options, pending, records
from hook.standby import export
from relations.peer import goal_state
from relations.peer.relation import Peers
from relations.peer.schema import PeerError
from unit.formats.stored_samples import SAMPLES, load, run_hook

COMMITS = sorted(path.parent.name for path in SAMPLES.glob("*/databag-cluster-app.json"))
FIRST, SECOND, FIRST_WITH_STANDBYS = "1175b61", "efea249", "d2d8de25"
EXPORT = pathlib.Path(__file__).parents[1] / "hook" / "standby_samples" / "export.txt"


@pytest.fixture(autouse=True)
def _one_unit(monkeypatch, tmp_path):
    monkeypatch.setattr(goal_state, "goal_state", lambda: {"etcd/0": "active"})
    monkeypatch.setattr(config_rollout.CONVERTED, "path", tmp_path / "converted")


def load_application(commit, *, secrets=None, unit=None, **state) -> testing.State:
    """Return a release's application databag and secrets. A secret that is None is left out."""
    app = load(SAMPLES / commit / "databag-cluster-app.json")
    app["state"] = json.dumps(json.loads(app["state"]) | state)
    stored = {p.stem.removeprefix("secret-"): load(p) for p in (SAMPLES / commit).glob("secret-*")}
    relation = testing.PeerRelation("cluster", local_app_data=app, local_unit_data=unit or {})
    return testing.State(
        relations=[relation],
        secrets=[
            testing.Secret(content, label=label, owner="app")
            for label, content in (stored | (secrets or {})).items()
            if content
        ],
    )


def refresh(state: testing.State) -> testing.State:
    def convert(charm):
        peers = Peers(charm)
        options.convert_options(peers, {})
        records.convert_records(peers)

    return run_hook(state, convert)[1]


def read(state: testing.State, function):
    return run_hook(state, lambda charm: function(Peers(charm)))[0]


def app_data(state: testing.State) -> dict[str, str]:
    (relation,) = state.relations
    return dict(relation.local_app_data)


@pytest.mark.parametrize("commit", COMMITS)
def test_conversion_is_due_until_a_leader_has_done_it(commit):
    stored = load_application(commit)
    assert read(stored, pending.has_old_records)
    converted = refresh(stored)
    assert not read(converted, pending.has_old_records)
    assert app_data(refresh(converted)) == app_data(converted)


@pytest.mark.parametrize("commit", COMMITS)
def test_conversion_keeps_the_other_records(commit):
    stored = load_application(commit)
    before, after = app_data(stored), app_data(refresh(stored))
    state = json.loads(before.pop("state"))
    state.pop(pending.OLD_OPTIONS, None)
    assert json.loads(after["state"]).items() >= state.items()
    del before["generation"]
    assert after.items() >= before.items()
    old, new = (read(each, Peers.generation) for each in (stored, refresh(stored)))
    first_revision = old.detail.first_revision or new.detail.first_revision
    assert new == replace(old, detail=replace(old.detail, first_revision=first_revision))


@pytest.mark.parametrize("key", ["generation", "proposal", "restored"])
def test_first_release_keeps_the_first_revision_of_a_restore(key):
    stored = load_application(FIRST)
    (relation,) = stored.relations
    relation.local_app_data[key] = relation.local_app_data["generation"]
    detail = read(refresh(stored), getattr(Peers, key)).detail
    assert (detail.revision, detail.first_revision) == (77, 1077)


def test_new_application_needs_no_conversion():
    empty = testing.State(relations=[testing.PeerRelation("cluster")])
    _, deployed = run_hook(empty, lambda charm: Peers(charm).ensure_authorities())
    assert not read(empty, pending.has_old_records)
    assert not read(deployed, pending.has_old_records)


@pytest.mark.parametrize("commit", sorted(set(COMMITS) - {FIRST, SECOND}))
def test_options_in_force_outlive_the_leaders_machine(commit):
    stored = load_application(commit)
    agreed = json.loads(read(stored, Peers.state)[pending.OLD_OPTIONS])
    converted = refresh(stored)
    config_rollout.CONVERTED.remove()
    in_force = json.loads(read(converted, Peers.state)[config_rollout.IN_FORCE])
    assert in_force.items() >= agreed.items()


def test_options_stay_until_they_are_converted():
    stored = load_application(FIRST_WITH_STANDBYS)
    _, after = run_hook(stored, lambda charm: records.convert_records(Peers(charm)))
    assert pending.OLD_OPTIONS in read(after, Peers.state)
    assert read(after, pending.has_old_records)


@pytest.mark.parametrize("leftover", [{}, {config_rollout.REFUSED_BY: "0123 etcd/2"}])
def test_rejecting_unit_is_taken_from_the_reason(leftover):
    state = {config_rollout.REFUSED: "abcd too much (really) (etcd/1)", **leftover}
    converted = refresh(load_application(SECOND, **state))
    assert read(converted, Peers.state)[config_rollout.REFUSED_BY] == "abcd etcd/1"


@pytest.mark.parametrize("commit", COMMITS)
def test_confirmed_restore_is_recorded(commit):
    converted = refresh(load_application(commit))
    assert read(converted, Peers.restored) == read(converted, Peers.generation)


def test_missing_secret_stops_the_conversion():
    def convert(charm):
        with pytest.raises(PeerError):
            records.convert_records(Peers(charm))

    _, after = run_hook(load_application(FIRST, secrets={"authorities": None}), convert)
    assert read(after, pending.has_old_records)


@pytest.mark.parametrize("has_data", [False, True])
def test_standby_keeps_its_primary_unless_it_has_data(has_data):
    path = SAMPLES / FIRST_WITH_STANDBYS / "standby-primary.json"
    keeper_files.update(keeper_files.SECRETS, primary=path.read_text())
    unit = {"unit": json.dumps({"token": "t1"} if has_data else {})}
    converted = refresh(load_application(FIRST_WITH_STANDBYS, unit=unit))
    assert read(converted, Peers.role_record).primary == ("" if has_data else load(path)["folder"])


def test_primary_keeps_the_folder_of_its_export():
    secrets = {export.OLD_SECRET: {"export": EXPORT.read_text()}}
    converted = refresh(load_application(FIRST_WITH_STANDBYS, secrets=secrets))
    folder = export.Export.from_text(EXPORT.read_text()).folder
    assert read(converted, Peers.role_record).folders == (folder,)
