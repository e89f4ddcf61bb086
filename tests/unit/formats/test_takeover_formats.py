"""A takeover that a released commit started must continue with the same cluster and CAs."""

from __future__ import annotations

import json
import pathlib
import shutil
import types

import pytest
from ops import testing

from cluster.model.generation import Source, Takeover, TakeoverPhase
from cluster.model.mode import Stage
from hook.certificates import old_ca
from relations.peer import schema
from relations.peer.relation import Peers
from tls.old_credentials import CLIENT, PEER, SERVER
from unit.formats.stored_samples import SAMPLES, load, migrate, run_hook, samples

ENDPOINTS = ("https://192.0.2.21:2379", "https://[2001:db8::22]:2379")


@samples("takeovers.json")
@pytest.mark.parametrize("phase", ["joining", "removing", "switching", "cancelling", "cancelled"])
def test_stored_takeover_is_read_back(path, phase):
    record = schema.decode_generation(load(path)[phase])
    assert record.source is Source.TAKEOVER
    assert record.takeover == Takeover(
        TakeoverPhase[phase.upper()], 0xCDF818194E3A8C32, "3.4", ENDPOINTS
    )


@samples("takeovers.json")
@pytest.mark.parametrize(
    ("phase", "presented"),
    [("joining", (PEER, SERVER, CLIENT)), ("switching", (SERVER,)), ("finished", (SERVER,))],
)
def test_stored_old_cas_are_still_trusted(path, phase, presented):
    def read(charm):
        settings = types.SimpleNamespace(take_over=())
        node = types.SimpleNamespace(
            peers=Peers(charm), settings=settings, options={}, external_ca=False
        )
        return old_ca.read(charm.model, node)

    app = load(path.with_name("databag-cluster-app.json")) | {"generation": load(path)[phase]}
    state = testing.State(relations=[testing.PeerRelation("cluster", local_app_data=app)])
    found, _ = run_hook(state, read)

    stored = json.loads(app["old-cas"])
    assert found.client_ca.decode() == stored["client"]
    assert found.peer_ca.decode() == ("" if phase == "finished" else stored["peer"])
    assert found.presented == presented


def read_stage(folder: pathlib.Path, monkeypatch, *, old_members: bool) -> Stage:
    """Return the stage that a refresh finds in d2d8de25's files.

    That commit set `takeover` in `keeper.json` only while there were old members. In `admin.json`
    it also set it before the `take-over` action, and after a cancellation.
    """
    config = load(SAMPLES / "d2d8de25/keeper.json") | {"takeover": old_members}
    (folder / "keeper.json").write_text(json.dumps(config))
    shutil.copy(SAMPLES / "d2d8de25/admin.json", folder)
    return migrate(monkeypatch, folder).mode.stage


def test_stored_files_show_a_running_takeover(tmp_path, monkeypatch):
    assert read_stage(tmp_path, monkeypatch, old_members=True) is Stage.TAKEOVER


def test_stored_files_show_a_pending_takeover(tmp_path, monkeypatch):
    assert read_stage(tmp_path, monkeypatch, old_members=False) is Stage.BEFORE_TAKEOVER
