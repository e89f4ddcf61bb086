"""The clean-up of a real member's history and write-ahead log when its disk is small."""

import pathlib
import signal
import time

import backup_parts as parts
import pytest

from cluster.maintenance.model import Hold, Options
from etcd.datadir import inspection
from etcd.server import config as etcd_config
from etcd.server import temporary
from keeper.maintenance import survey
from keeper.maintenance.disk_space import DiskSpace
from keeper.maintenance.maintainer import Maintainer, MaintenancePaths
from machine import files
from support import keeper_config

pytestmark = pytest.mark.slow
MIB = 1 << 20
WRITES = 135


class Unit:
    """One member, and the files of its keeper."""

    def __init__(self, folder: pathlib.Path, authority) -> None:
        options = {"heartbeat_ms": 50, "election_ms": 500, "snapshot_count": 1000}
        (self.member,) = parts.cluster(folder, authority, **options)
        self.online = self.member.client(timeout=30.0)
        (folder / "current").mkdir()
        (folder / "current" / "etcd").symlink_to(self.member.config.data_dir)
        self.paths = MaintenancePaths(
            *(folder / name for name in MaintenancePaths.__struct_fields__)
        )
        config = keeper_config.build(
            local=self.member.endpoint, tls=self.member.config.server_tls, folder=folder
        )
        keeper_config.write(self.paths.config, config)
        self.instruct(Options())

    def instruct(self, options: Options, hold: Hold = Hold.NONE) -> None:
        keeper_config.write(self.paths.config, self.inputs.config, maintenance=options, hold=hold)

    @property
    def inputs(self):
        return keeper_config.read(self.paths.config)

    def start_keeper(self) -> Maintainer:
        keeper = Maintainer(lambda: None, pytest.fail, self.paths)
        keeper.poll(self.inputs)
        return keeper

    def write(self, key=lambda _: "hot") -> None:
        for number in range(WRITES):
            self.online.put(key(number), bytes(MIB))
        time.sleep(0.5)  # etcd commits its database every 0.1 s.

    def oldest_revision(self) -> int:
        return next(filter(self.online.has_revision, range(1, 2 * WRITES)))


@pytest.fixture
def unit(tmp_path, authority, monkeypatch):
    made = Unit(tmp_path, authority)
    monkeypatch.setattr(files, "free_bytes", lambda _: 120 * MIB)
    monkeypatch.setattr(etcd_config, "quota", lambda: 8 << 30)
    yield made
    made.online.close()
    made.member.stop()


def test_history_is_compacted_as_far_as_the_options_allow(unit):
    first, second = unit.start_keeper(), unit.start_keeper()
    unit.write()
    for options, hold in ((Options(recover_nospace=False), Hold.NONE), (Options(), Hold.RESTORE)):
        unit.instruct(options, hold)
        first.poll(unit.inputs)
        assert unit.oldest_revision() == 1
    unit.instruct(Options(keep_revisions=WRITES - 9))
    first.poll(unit.inputs)
    assert unit.oldest_revision() == 10
    unit.instruct(Options())
    second.poll(unit.inputs)
    assert 25 < WRITES - unit.oldest_revision() < 40
    assert second.report.compacted_at and not unit.online.alarms()


def test_archiving_unit_compacts_for_the_unit_with_the_small_disk(unit, monkeypatch):
    small, archiving = unit.start_keeper(), unit.start_keeper()
    unit.write()
    monkeypatch.setattr(survey, "archived_revision", lambda *_: 0)
    small.poll(unit.inputs)
    assert unit.oldest_revision() == 1
    monkeypatch.setattr(files, "free_bytes", lambda _: 1 << 40)
    monkeypatch.setattr(survey, "archived_revision", lambda *_: 50)
    archiving.poll(unit.inputs)
    assert unit.oldest_revision() == 50


def test_history_stays_if_live_keys_fill_the_disk(unit):
    keeper = unit.start_keeper()
    unit.write(lambda number: str(max(number, 10)))
    keeper.poll(unit.inputs)
    assert unit.oldest_revision() == 1


def test_history_stays_if_other_files_fill_the_disk(unit, monkeypatch):
    keeper = unit.start_keeper()
    unit.write()
    for free in (1 << 40, MIB, MIB):
        monkeypatch.setattr(files, "free_bytes", lambda _, free=free: free)
        keeper.poll(unit.inputs)
    assert unit.oldest_revision() == 1


def test_history_outlives_a_short_lack_of_disk_space(unit, monkeypatch):
    monkeypatch.setattr(files, "free_bytes", lambda _: 1 << 40)
    keeper = unit.start_keeper()
    unit.write()
    keeper.poll(unit.inputs)
    for written in range(21):
        monkeypatch.setattr(files, "free_bytes", lambda _, used=written: (250 - used) * MIB)
        unit.online.put(f"new-{written}", bytes(MIB))
        time.sleep(0.15)
        keeper.poll(unit.inputs)
    assert unit.oldest_revision() == 1


def test_large_wal_brings_the_raft_snapshot_forward(unit):
    hooks, data_dir = [], unit.member.config.data_dir
    task = DiskSpace(lambda: hooks.append(1))
    unit.write()
    unit.instruct(Options(recover_nospace=False))
    task.poll(unit.inputs)
    assert not inspection.raft_snapshot_index(data_dir)
    unit.instruct(Options())
    task.poll(unit.inputs)
    index = unit.online.status().raft_index
    task.poll(unit.inputs)
    assert unit.online.status().raft_index == index >= inspection.raft_snapshot_index(data_dir) > 0
    assert len(hooks) == 1
    unit.member.stop(signal.SIGKILL)
    unit.member = temporary.start(unit.member.config)
    with unit.member.client(timeout=30.0) as client:
        unit.member.await_healthy(client, lambda: None)
        assert client.revision() == WRITES + 1
