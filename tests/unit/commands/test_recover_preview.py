"""What `recover` reports before it starts."""

from __future__ import annotations

import pytest

from backup import keeper_files
from backup.keeper_files import KnownPeers
from cluster.model import generation
from cluster.model.generation import Generation, InitialMember
from cluster.model.unit_record import DiskFacts, Unit
from cluster.model.view import Service
from commands.recovery import recover_preview
from etcd.server import service
from hook.backups import fencing
from support import fake_unit
from support.unit_records import make_unit


def test_new_leader_lists_members_from_databags(tmp_path, monkeypatch):
    """The unit never read etcd's member list, but a majority of the members may still run."""
    monkeypatch.setattr(
        fencing, "query_generations", lambda _, urls: {"https://b:2380": None, "": urls}
    )
    initial_members = (
        InitialMember("etcd/1", "https://b:2380"),
        InitialMember("etcd/2", "https://c:2380"),
    )
    record = Generation(1, "one", generation.Source.NEW, initial_members, confirmed=True)
    voters = ("etcd/1", "etcd/2", "etcd/3")
    old = make_unit("etcd/1", peer_url="https://b:2380", voters=voters, voters_of="one")
    peers = fake_unit.Peers(name="etcd/7", published=Unit("etcd/7"), record=record, others=(old,))
    node = fake_unit.create(tmp_path, peers)
    states, advice = recover_preview.check_other_members(node, "etcd/7")
    assert list(states.values()) == ["https://b:2380 answers", "https://c:2380 cannot be reached"]
    assert "etcd/7 cannot reach etcd/2 at c:2380, etcd/3\n" in advice
    assert "etcd/1 at b:2380 can be reached" in advice
    peers.others = (Unit("etcd/1"),)
    assert "etcd/3" not in recover_preview.check_other_members(node, "etcd/7")[1]


def test_advice_never_switches_off_the_chosen_unit(tmp_path, monkeypatch):
    members = {"https://b:2380": "etcd/1", "https://c:2380": "etcd/2"}
    keeper_files.update(keeper_files.INPUTS, peers=KnownPeers("/", "/", members, {}))
    monkeypatch.setattr(fencing, "query_generations", lambda *_: {})
    node = fake_unit.create(tmp_path, fake_unit.Peers(published=Unit("etcd/0")))
    states, advice = recover_preview.check_other_members(node, "etcd/1")
    assert states["etcd-1"] == "https://b:2380 cannot be reached"
    assert advice.startswith("etcd/0 cannot reach etcd/2 at c:2380\nMake sure")


@pytest.mark.parametrize(("state", "warns"), [(Service.FAILED, True), (Service.RUNNING, False)])
def test_missing_wal_gives_a_warning(tmp_path, monkeypatch, state, warns):
    monkeypatch.setattr(service, "state", lambda: state)
    node = fake_unit.create(tmp_path, fake_unit.Peers(published=Unit("etcd/0")))
    (node.root.etcd_dir / "member" / "snap").mkdir(parents=True)
    warning = recover_preview.damage_warning(node, "etcd/0", DiskFacts(0, 0, 40))
    assert ("revision 40" in warning) is warns
