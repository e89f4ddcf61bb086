"""Tests for the execution of planner steps."""

from __future__ import annotations

import contextlib
import errno
import os
import pathlib

import pytest

import errors
from cluster.model import generation, steps
from cluster.model.generation import Generation, InitialMember, SourceDetail
from cluster.model.unit_record import Unit
from cluster.model.view import Member, Service
from etcd.client import responses
from etcd.datadir.stamp import Stamp
from etcd.server import service
from hook import run
from hook.certificates.manager import CertificateStatus
from hook.context import local_state
from hook.context.configurator import EtcdConfigurator
from hook.reconcile import storage_move
from hook.restore import prepare
from machine import files, procfs
from support import fake_unit, state_files

URL = "https://198.18.0.1:2380"


class FakeEtcd:
    """A cluster that fails `member add` with `error`, and the first `refusals` promotions."""

    def __init__(self, error: errors.EtcdError | None = None, refusals: int = 0) -> None:
        self.error = error
        self.refusals = refusals
        self.promoted: list[int] = []
        self.vacated: list[bool] = []

    def members(self) -> responses.Membership:
        learner = Member(7, "etcd-0", (URL,), learner=True)
        return responses.Membership((learner,), 1)

    def promote(self, member_id: int) -> None:
        self.refusals -= 1
        if self.refusals >= 0:
            raise errors.NotInSyncError("the learner is not yet in sync with the leader")
        self.promoted.append(member_id)

    def add_learner(self, _: list[str]) -> None:
        if self.error is not None:
            raise self.error

    def update_peer_urls(self, _: int, __: list[str], *, vacated: bool) -> None:
        self.vacated.append(vacated)


@pytest.fixture(autouse=True)
def _counted_here(monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path) -> None:
    monkeypatch.setattr(local_state.JOINS_FILE, "path", tmp_path / "joins.json")


def unit(etcd: FakeEtcd) -> fake_unit.Unit:
    return fake_unit.create(pathlib.Path("/nowhere"), online=etcd)


def add(error: errors.EtcdError | None = None) -> int:
    """Try to become a learner, and return the number of attempts counted."""
    joining = unit(FakeEtcd(error))
    with contextlib.suppress(errors.EtcdError):
        fake_unit.executor(joining).do(steps.AddLearner(URL))
    return joining.local_state.count_joins()


def test_rejected_join_does_not_count_as_attempt():
    assert add() == 1
    assert add(errors.RefusedError("the cluster has a learner already")) == 1


def test_unanswered_join_counts_as_attempt():
    assert add(errors.UnreachableError("nobody answers", sent=True)) == 1


def test_unanswered_joins_count_only_once():
    assert [add(errors.NoQuorumError("no quorum", sent=True)) for _ in range(3)] == [1, 1, 1]


def test_catch_up_promotes_when_in_sync(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(service, "state", lambda: Service.RUNNING)
    monkeypatch.setattr(service, "await_active", lambda _: None)
    etcd = FakeEtcd(refusals=3)
    fake_unit.executor(unit(etcd)).do(steps.CatchUp(URL))
    assert etcd.promoted == [7]


@pytest.mark.parametrize(("names", "promoted"), [(["", ""], []), (["", "etcd-0"], [7])])
def test_catch_up_waits_for_the_learners_name(monkeypatch, names, promoted):
    states, etcd = iter((Service.RUNNING, Service.RUNNING, Service.STOPPED)), FakeEtcd()
    learners = (Member(7, name, (URL,), learner=True) for name in names)
    monkeypatch.setattr(etcd, "members", lambda: responses.Membership((next(learners),), 1))
    monkeypatch.setattr(service, "state", lambda: next(states))
    monkeypatch.setattr(service, "await_active", lambda _: None)
    fake_unit.executor(unit(etcd)).do(steps.CatchUp(URL))
    assert etcd.promoted == promoted


@pytest.mark.parametrize("missing", ["", "inbound", "outbound"])
def test_catch_up_needs_connections_both_ways(monkeypatch: pytest.MonkeyPatch, missing: str):
    sockets = {
        "inbound": (("198.18.0.1", 2380), ("198.18.0.2", 40000)),
        "outbound": (("198.18.0.1", 40000), ("198.18.0.2", 2380)),
    }
    sockets.pop(missing, None)
    states, etcd = iter((Service.RUNNING, Service.STOPPED)), FakeEtcd()
    members = (*etcd.members().members, Member(8, "etcd-1", ("https://198.18.0.2:2380",)))
    monkeypatch.setattr(etcd, "members", lambda: responses.Membership(members, 1))
    monkeypatch.setattr(procfs, "connections", sockets.values)
    monkeypatch.setattr(service, "state", lambda: next(states))
    monkeypatch.setattr(service, "await_active", lambda _: None)
    fake_unit.executor(unit(etcd)).do(steps.CatchUp(URL))
    assert etcd.promoted == ([] if missing else [7])


@pytest.mark.parametrize("moved", [True, False])
def test_update_member_is_told_whether_another_unit_still_uses_the_url(moved: bool):
    """If two units report the same address, it is unknown which of them is wrong."""
    other = Unit("etcd/1", peer_url="https://198.18.0.2:2380" if moved else URL)
    etcd = FakeEtcd()
    here = fake_unit.create(
        pathlib.Path("/nowhere"), fake_unit.Peers(others=(other,)), online=etcd
    )
    executor, configured = fake_unit.executor(here), []
    executor._configure = lambda: configured.append(here.state.me.etcd.registered_peer_url)
    executor.do(steps.UpdateMember(7, URL))
    assert (etcd.vacated, configured) == ([moved], [URL])


def test_catch_up_stops_if_etcd_failed(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(service, "state", lambda: Service.FAILED)
    monkeypatch.setattr(service, "await_active", lambda _: None)
    etcd = FakeEtcd()
    fake_unit.executor(unit(etcd)).do(steps.CatchUp(URL))
    assert etcd.promoted == []


def test_start_takes_ownership_of_storage(monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path):
    """Storage from another machine has other user IDs, so etcd could not enter its directory."""
    attached = fake_unit.create(tmp_path)
    attached.root.create_current(Stamp("one", 1, 77, "etcd-0"))
    (attached.root.etcd_dir / "file").write_text("x")
    given: list[tuple[pathlib.Path, int]] = []
    here = os.getuid() + 1
    monkeypatch.setattr(files, "owner_ids", lambda *_: (here, -1))
    monkeypatch.setattr(
        files.os, "fchown", lambda fd, uid, _: given.append((files.path_of(fd), uid))
    )
    monkeypatch.setattr(service, "ensure_unit", lambda _: False)
    monkeypatch.setattr(service, "start", lambda wait: bool(given))
    monkeypatch.setattr(EtcdConfigurator, "configure", lambda *_, **__: False)
    monkeypatch.setattr(local_state, "STATE_DIR", tmp_path / "notes")
    fake_unit.executor(attached).do(steps.Start())
    assert given[-2:] == [
        (attached.root.etcd_dir / "file", here),
        (attached.root.etcd_dir, here),  # last, so that a killed hook starts over
    ]
    monkeypatch.setattr(files, "owner_ids", lambda *_: (os.getuid(), -1))
    assert not attached.root.chown_to_etcd()


def test_data_is_not_moved_to_storage_that_is_too_small(
    monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path
):
    node = fake_unit.create(tmp_path, storage=tmp_path / "storage")
    (node.root.create_current(Stamp("one", 1, 77, "etcd-0")) / "db").write_text("x" * 9000)
    calls: list[str] = []
    monkeypatch.setattr(service, "stop", lambda: calls.append("stop"))
    monkeypatch.setattr(service, "start", lambda: calls.append("start"))
    monkeypatch.setattr(local_state, "STATE_DIR", tmp_path / "notes")
    monkeypatch.setattr(files, "free_bytes", lambda _: 4096)
    monkeypatch.setattr(files, "owner_ids", lambda *_: (-1, -1))
    with pytest.raises(errors.TargetError):
        fake_unit.executor(node).do(steps.Restart())
    assert calls == ["stop", "start"]
    monkeypatch.setattr(run.config_rollout, "apply_options", lambda *_, **__: None)
    node, problem = run.configure_etcd(
        node, run.CertificateUpdate(None, CertificateStatus(False), False, 0)
    )
    assert node.move_to is None, "no move, and so no restart, is planned"
    assert str(node.root.path) in problem.message


def test_failed_move_is_repeated_only_on_request(monkeypatch, tmp_path: pathlib.Path):
    def copy_tree(*_: object) -> None:
        raise OSError(errno.EROFS, os.strerror(errno.EROFS))

    node = fake_unit.create(tmp_path, storage=tmp_path / "storage")
    node.root.create_current(Stamp("one", 1, 77, "etcd-0"))
    calls: list[str] = []
    state_files.redirect(monkeypatch, tmp_path, storage_move.FAILURE_FILE)
    monkeypatch.setattr(service, "stop", lambda: calls.append("stop"))
    monkeypatch.setattr(service, "start", lambda: calls.append("start"))
    monkeypatch.setattr(files, "owner_ids", lambda *_: (-1, -1))
    monkeypatch.setattr(files, "copy_tree", copy_tree)
    with pytest.raises(OSError, match="Read-only"):
        storage_move.move_data(node, node.storage)
    assert (calls, node.root.stamp().token) == (["stop", "start"], "one")
    assert "Read-only" in storage_move.find_obstacle(node, node.storage)
    node.peers.set_state("restart-request", "again")
    assert storage_move.find_obstacle(node, node.storage) == ""


@pytest.mark.parametrize("skip_backup", [True, False])
def test_finish_removes_only_replaced_data(tmp_path: pathlib.Path, skip_backup: bool) -> None:
    node = fake_unit.create(tmp_path)
    for number, token in enumerate(("first", "second", "third"), 1):
        node.root.move_aside("replaced")
        etcd_dir = node.root.create_current(Stamp(token, number, None, "etcd-0"))
        (etcd_dir / "written").write_text(token)
    third = Generation(
        number=3,
        token="third",
        source=generation.Source.BACKUP,
        initial_members=(InitialMember("etcd/0", URL),),
        detail=SourceDetail(previous_token="second", previous_number=2),
        keep="" if skip_backup else str(tmp_path / "target"),
        skip_backup=skip_backup,
    )
    fake_unit.executor(node).do(steps.Finish(third))
    assert [kept.stamp.token for kept in node.root.list_retained() if kept.stamp] == ["first"]
    assert len(list(tmp_path.glob("target/*"))) == (0 if skip_backup else 1)


def test_cleanup_keeps_data_prepared_for_next_restore(tmp_path: pathlib.Path) -> None:
    """This unit has reported that it is ready, so the leader may stop all the others."""
    node = fake_unit.create(tmp_path)
    node.root.create_current(Stamp("second", 2, None, "etcd-0"))
    (node.root.begin_prepare(Stamp("third", 3, None, "etcd-0")) / "etcd").mkdir()
    node.root.finish_prepare("third")
    initial_members = (InitialMember(fake_unit.NAME, URL),)
    second = Generation(2, "second", generation.Source.BACKUP, initial_members)
    fake_unit.executor(node).do(steps.Finish(second))
    assert node.root.prepared_tokens() == ("third",)


def test_prepare_checks_space_for_old_data(tmp_path, monkeypatch):
    """The leader has checked only its own disk, and no member has stopped yet."""
    monkeypatch.setattr(prepare, "prepare", lambda *_: None)
    monkeypatch.setattr(files, "free_bytes", lambda _: 0)
    initial_members = (InitialMember(fake_unit.NAME, URL),)
    source, keep = generation.Source.BACKUP, str(tmp_path / "keep")
    proposal = Generation(2, "new", source, initial_members, keep=keep)
    with pytest.raises(errors.TargetError, match="has 0 MiB free"):
        fake_unit.executor(fake_unit.create(tmp_path)).do(steps.Prepare(proposal))
