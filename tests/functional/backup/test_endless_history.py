"""A client that never compacts keeps writing to a real member with a small room."""

import contextlib
import itertools
import os
import threading
import time

import archive_site
import backup_parts as parts
import pytest

from backup import keeper_files
from cluster.analysis.memory import Memory
from cluster.maintenance.model import Options
from cluster.model.view import Alarm
from commands.members import compact
from etcd.admin.membership import OperatorError
from etcd.server import config as etcd_config
from etcd.server import host
from keeper.maintenance import excess_history
from keeper.maintenance.maintainer import Maintainer, MaintenancePaths
from support import fake_host, keeper_config
from support.any_record import replace

pytestmark = pytest.mark.slow
MIB = 1 << 20
QUOTA = 32 * MIB
VALUE_SIZE = 20_000
RATE = 4 * MIB  # bytes per second
SPEED_UP = 10  # of the keeper's polls


class Unit(archive_site.Site):
    """One member with a remote, and its keeper's maintenance."""

    def __init__(self, *arguments) -> None:
        super().__init__(*arguments)
        (self.folder / "current").mkdir()
        (self.folder / "current" / "etcd").symlink_to(self.member.config.data_dir)
        names = MaintenancePaths.__struct_fields__
        self.paths = MaintenancePaths(*(self.folder / f"keeper-{name}" for name in names))
        keeper_config.write(self.paths.config, self.config, maintenance=Options())
        self.hooks = []
        self.keeper = Maintainer(lambda: self.hooks.append(1), pytest.fail, self.paths)

    def poll(self) -> float:
        return self.keeper.poll(keeper_config.read(self.paths.config))

    def turn_archive_off(self) -> None:
        keeper_config.write(self.paths.config, replace(self.config, archive_interval=0.0))

    def write(self, total: float, until=lambda: False) -> None:
        """Overwrite a few keys with `total` bytes while the keeper runs. Any error is raised."""
        done = threading.Event()

        def maintain() -> None:
            while not done.wait(self.poll() / SPEED_UP):
                pass

        thread = threading.Thread(target=maintain)
        thread.start()
        try:
            for number in itertools.takewhile(
                lambda _: not until(), range(int(total / VALUE_SIZE))
            ):
                self.online.put(f"/service/{number % 5}", os.urandom(VALUE_SIZE))
                time.sleep(VALUE_SIZE / RATE)
        finally:
            done.set()
            thread.join()


@pytest.fixture
def unit(tmp_path, authority, local, monkeypatch):
    cluster = parts.cluster
    monkeypatch.setattr(parts, "cluster", lambda *a, **k: cluster(*a, quota_bytes=QUOTA, **k))
    monkeypatch.setattr(etcd_config, "quota", lambda: QUOTA)
    with contextlib.closing(Unit(tmp_path, authority, local)) as made:
        yield made


def test_writer_never_meets_the_quota(unit):
    unit.turn_archive_off()
    unit.write(2 * QUOTA)
    assert unit.online.status().db_size < 0.9 * QUOTA
    assert unit.online.has_revision(unit.online.revision() - QUOTA // 3 // VALUE_SIZE)
    assert not (unit.keeper.report.started_at or unit.keeper.report.unarchived_at or unit.hooks)


def test_database_stays_within_the_memory(unit, monkeypatch):
    monkeypatch.setattr(host, "measure_memory", lambda: Memory(48 * MIB))
    monkeypatch.setattr(etcd_config, "quota", lambda: 2 * QUOTA)
    unit.turn_archive_off()
    unit.write(1.2 * QUOTA)
    assert not Memory(48 * MIB, unit.online.status().db_size).is_short


def test_working_archive_gets_every_change(unit):
    base = unit.back_up()
    unit.start_archiver(base)
    unit.write(1.5 * QUOTA)
    last = unit.online.revision()
    assert not unit.wait_for(lambda status: status.stored >= last).gap
    assert unit.keeper.report.compacted_at and not unit.keeper.report.unarchived_at


@pytest.mark.parametrize("archiver_runs", [True, False])
def test_failing_remote_stops_no_write(unit, archiver_runs):
    if archiver_runs:
        unit.start_archiver(unit.back_up())
        unit.wait_archived(unit.online.put("archived", "yes"))
        (unit.folder / "disk").rename(unit.folder / "away")
        (unit.folder / "disk").write_text("not a folder")
    first = unit.online.put("unarchived", "yes")
    unit.write(QUOTA, until=lambda: unit.online.status().db_in_use > 0.82 * QUOTA)
    assert unit.online.has_revision(first), "unarchived history must stay while there is room"
    unit.write(QUOTA)
    assert not unit.online.has_revision(first)
    assert unit.keeper.report.unarchived_at and unit.hooks


def test_kubernetes_is_left_alone_while_it_compacts(unit, monkeypatch):
    unit.turn_archive_off()
    first = unit.online.put("compact_rev_key", "1")
    unit.write(QUOTA, until=lambda: unit.online.status().db_in_use > 0.82 * QUOTA)
    unit.poll()
    assert unit.online.has_revision(first)
    monkeypatch.setattr(excess_history, "_KUBERNETES_TIMEOUT", 0.0)
    unit.write(QUOTA / 2)
    assert not unit.online.has_revision(first)


def test_compact_action_keeps_unarchived_history(unit, monkeypatch):
    keeper_files.update(keeper_files.INPUTS, optional_config=unit.config)
    monkeypatch.setattr(compact, "_MAX_WAIT", 8.0)
    caller = fake_host.create(unit.online)
    base = unit.back_up()
    first = unit.online.put("key", "1")
    unit.online.put("key", "2")
    with pytest.raises(OperatorError):
        compact.compact(caller, 0, physical=True, force=False)
    assert unit.online.has_revision(first)
    unit.start_archiver(base)
    last = unit.online.put("key", "3")
    assert compact.compact(caller, 0, physical=True, force=False).data == {"compacted": last}
    (unit.folder / "disk").rename(unit.folder / "away")
    (unit.folder / "disk").write_text("not a folder")
    unit.online.put("key", "4")
    with pytest.raises(OperatorError):
        compact.compact(caller, 0, physical=True, force=False)
    assert unit.online.has_revision(last)
    compact.compact(caller, 0, physical=True, force=True)
    assert not unit.online.has_revision(last)


@pytest.mark.parametrize("full", [False, True])
def test_compact_action_does_not_wait_for_the_archive_interval(unit, full):
    keeper_files.update(keeper_files.INPUTS, optional_config=unit.config)
    unit.start_archiver(unit.back_up(), interval=3600.0)
    for value in "ab":
        first = unit.online.put("key", value)
        last = unit.online.put("key", value.upper())
        if full:
            unit.online.arm(Alarm(unit.online.status().member_id, "NOSPACE"))
        done = compact.compact(fake_host.create(unit.online), 0, physical=True, force=False)
        assert done.data == {"compacted": last} and not unit.online.has_revision(first)
        assert not unit.wait_for(lambda status, last=last: status.stored == last).gap
        unit.online.disarm()


def test_compact_action_does_not_wait_for_another_applications_folder(unit):
    unit.back_up()
    owner = replace(unit.config, application="production", model_uuid="first")
    owner.storage.catalog(owner.storage.root()).write_owner(owner.claimant.to_owner(1))
    drill = replace(unit.config, application="drill", model_uuid="second")
    keeper_files.update(keeper_files.INPUTS, optional_config=drill)
    last = unit.online.put("key", "never archived")
    done = compact.compact(fake_host.create(unit.online), 0, physical=True, force=False)
    assert done.data == {"compacted": last}
