"""What a hook reads for the data gate: the stamps on its disk, and orders on the remotes."""

from __future__ import annotations

import threading
import types

import pytest

from backup.standby import documents
from cluster.model.generation import Generation, Source
from cluster.model.role_record import RoleRecord
from cluster.model.unit_record import Ahead, Unit
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import STAMP_FILE, Stamp
from hook.context.unit import HookState
from hook.reconcile import served_data
from hook.standby import orders
from relations.peer import schema

RECORD = Generation(1, "one", Source.NEW, (), confirmed=True)
STAMP_OF_1_0 = '{"cluster_id": null, "generation": 2, "member": "etcd-0", "token": "two"}'


@pytest.fixture
def root(tmp_path):
    return DataRoot(tmp_path / "data", owner=None)


def report(root, begun):
    """Return the unit's evidence, as its peers read it."""
    node = types.SimpleNamespace(
        root=root,
        state=HookState(Unit("etcd/0"), None, root),
        peers=types.SimpleNamespace(deployment="ours", generation=lambda: RECORD),
        local_state=types.SimpleNamespace(read_counters=lambda: {"begun": begun}),
    )
    served_data.update_report(node)
    return schema.decode_unit("etcd/0", {"unit": schema.encode_unit(node.state.me)}).cluster.ahead


def test_stamp_of_1_0_counts_on_the_machine_that_started_it(root):
    root.create_current(STAMP_FILE.format.decode(STAMP_OF_1_0.encode()))
    assert report(root, begun=2) == Ahead(2, "two", 2)
    assert report(root, begun=0) is None


@pytest.mark.parametrize(("owner", "ahead"), [("ours", Ahead(2, "two", 2, 7)), ("other", None)])
def test_volume_counts_in_its_own_deployment(root, owner, ahead):
    root.create_current(Stamp("two", 2, None, "etcd-5", owner, 7))
    assert report(root, begun=0) == ahead


def test_unconfirmed_restore_reports_the_data_that_it_replaced(root):
    root.create_current(Stamp("two", 2, None, "etcd-0", "ours"))
    for number in (3, 4):
        root.move_aside("replaced")
        root.create_current(Stamp(f"t{number}", number, None, "etcd-0", "ours"), closed=True)
    assert report(root, begun=4) == report(root, begun=0) == Ahead(4, "two", 2)


def test_unit_without_data_reports_its_last_start(root):
    assert report(root, begun=2) == Ahead(2)


def test_lookup_gives_up_on_a_hung_remote(monkeypatch):
    released = threading.Event()
    monkeypatch.setattr(orders, "LOOKUP_TIMEOUT", 0.0)
    monkeypatch.setattr(documents, "find_order", lambda *_: released.wait() and "")
    remote = types.SimpleNamespace(location="vault:")
    backups = types.SimpleNamespace(
        refusal="", keys=None, remote=lambda: remote, secondary_remote=lambda: None
    )
    label, problem = orders.find(backups, RoleRecord(folders=("f",)))
    released.set()
    assert not label and "vault: does not respond" in problem


def test_unknown_remote_is_a_problem_only_for_a_primary():
    backups = types.SimpleNamespace(refusal="no remote is configured")
    assert backups.refusal in orders.find(backups, RoleRecord(folders=("f",)))[1]
    assert orders.find(backups, RoleRecord()) == ("", "")
