"""A first start ends with data on the disk, or with etcd stopped."""

from __future__ import annotations

import json

import pytest

from etcd.datadir import inspection
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from etcd.server import exit_reason, first_start, service


class FakeService:
    """An etcd that prepares its log at once, and later either completes it or exits."""

    def __init__(self, data, monkeypatch, error: str = "") -> None:
        self.log, self.error, self.started = data / "member" / "wal.tmp", error, False
        for name in ("start", "stop", "is_on_first_attempt"):
            monkeypatch.setattr(service, name, getattr(self, name))
        line = json.dumps({"level": "fatal", "msg": "discovery failed", "error": error})
        monkeypatch.setattr(
            exit_reason, "_read_journal", lambda: exit_reason.parse_failure([line])
        )
        monkeypatch.setattr(first_start, "wait_until", lambda condition, *_: condition())

    def start(self) -> None:
        self.started = True
        self.log.mkdir(parents=True)
        (self.log / "0-0.wal").write_text("header")

    def stop(self) -> None:
        self.started = False

    def is_on_first_attempt(self) -> bool:
        if not self.error:
            self.log.rename(self.log.with_name("wal"))
        return not self.error


def test_slow_start_is_awaited(tmp_path, monkeypatch):
    etcd = FakeService(tmp_path, monkeypatch)
    first_start.start(tmp_path)
    assert etcd.started
    assert not inspection.is_untouched(tmp_path)


@pytest.mark.parametrize(
    ("error", "cause"),
    [
        ("listen tcp 10.0.0.1:2380: bind: address already in use", "10.0.0.1:2380"),
        ("failed to create WAL: read-only file system", "read-only"),
        ("cannot fetch cluster info from peer urls", "firewall"),
    ],
)
def test_failed_start_names_its_cause_and_leaves_no_data(tmp_path, monkeypatch, error, cause):
    etcd = FakeService(tmp_path, monkeypatch, error)
    with pytest.raises(first_start.StartError, match=cause):
        first_start.start(tmp_path)
    assert not etcd.started
    assert inspection.is_untouched(tmp_path)


def test_interrupted_start_does_not_block_a_restore(tmp_path, monkeypatch):
    root, restored = DataRoot(tmp_path, None), Stamp("b" * 32, 2, None, "etcd-0")
    FakeService(root.create_current(Stamp("a" * 32, 1, None, "etcd-0")), monkeypatch).start()
    root.begin_prepare(restored)
    root.finish_prepare(restored.token)
    assert root.adopt_prepared(restored.token)
    assert root.stamp() == restored


def test_changed_member_list_is_no_fault_of_the_machine(tmp_path, monkeypatch):
    etcd = FakeService(tmp_path, monkeypatch, "member count is unequal")
    first_start.start(tmp_path)
    assert not etcd.started
