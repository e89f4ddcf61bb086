"""Automatic defragmentation and recovery from NOSPACE, with real etcd and a keeper per member."""

import contextlib
import signal
import time
from typing import TYPE_CHECKING

import archive_site
import backup_parts as parts
import pytest

import errors
from backup import create, keeper_files
from cluster.maintenance import blocking, policy
from cluster.maintenance.model import Hold, MaintenanceState, Options
from cluster.model.view import Alarm
from etcd.admin import compact_defrag, lease_locks, membership
from etcd.server import hiding, temporary
from hook.backups.sources import RestoreSources
from keeper.maintenance import store, survey
from keeper.maintenance.maintainer import Maintainer, MaintenancePaths
from machine import processes
from support import keeper_config, waiting
from support.any_record import replace

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Iterator

    from backup import keeper_files
    from etcd.client.api import Client

MIB = 1 << 20
QUOTA = 8 * MIB
LARGE_QUOTA = 64 * MIB
VALUE = b"x" * (MIB // 4)
EAGER = Options(free_bytes=MIB)


class Keeper:
    """One unit's maintenance, with its files."""

    def __init__(self, config: keeper_files.Config, folder: pathlib.Path, events: list[str]):
        folder.mkdir(exist_ok=True)
        names = ("keeper.json", "status.json", "report", "timeline", "lock")
        self.paths = MaintenancePaths(*(folder / name for name in names))
        keeper_config.write(self.paths.config, config, maintenance=Options())
        self.events = events
        self.hooks: list[MaintenanceState] = []
        self.restart()

    def restart(self) -> None:
        self.maintainer = Maintainer(self._wake, self._drained, self.paths)

    def poll(self) -> None:
        self.maintainer.poll(keeper_config.read(self.paths.config))

    def _wake(self) -> None:
        self.hooks.append(store.REPORT.at(self.paths.report).read().state)

    @contextlib.contextmanager
    def _drained(self, member: str) -> Iterator[None]:
        self.events.append(member)
        yield


class Site:
    """Real members and their keepers.

    Attributes:
        drained: the members that have left the load balancer, in order.
    """

    def __init__(self, members: list[temporary.TemporaryMember], folder: pathlib.Path) -> None:
        self.members = members
        self.online = members[0].client(timeout=30.0)
        self.drained: list[str] = []
        self.keepers = [
            Keeper(self._config(number, folder), folder / f"unit-{number}", self.drained)
            for number in range(len(members))
        ]
        self.instruct(Options())

    def _config(self, number: int, folder: pathlib.Path) -> keeper_files.Config:
        member = self.members[number]
        return keeper_config.build(
            f"etcd/{number}",
            member.endpoint,
            tls=member.config.server_tls,
            folder=folder,
            endpoints=tuple(each.endpoint for each in self.members),
            units=len(self.members),
        )

    def instruct(self, options: Options, hold: Hold = Hold.NONE) -> None:
        for keeper in self.keepers:
            keeper_files.update(
                keeper_files.INPUTS.at(keeper.paths.config), maintenance=options, hold=hold
            )

    def until(self, check: Callable[[], object]) -> None:
        poll_until(self.keepers, check)

    def until_state(self, state: MaintenanceState) -> None:
        self.until(lambda: all(each.maintainer.report.state is state for each in self.keepers))

    def until_writable(self) -> None:
        self.until(lambda: not self.online.alarms())
        self.online.put("after", "1")

    def sizes(self) -> list[int]:
        return [self.online.status(each.endpoint).db_size for each in self.members]

    def kill_last_member(self) -> None:
        """Make the first member the raft leader, then kill the last member and its keeper."""
        self.online.move_leader(self.online.status(self.members[0].endpoint).member_id)
        self.members[-1].stop(signal.SIGKILL)
        self.keepers.pop()

    def restart(self, numbers: list[int], quota: int) -> None:
        """Start these members again with another quota, and wait for a raft leader."""
        for number in numbers:
            self.members[number].stop(signal.SIGKILL)
            config = replace(self.members[number].config, quota_bytes=quota)
            self.members[number] = temporary.start(config)

        def has_leader():
            with contextlib.suppress(errors.EtcdError):
                return all(self.online.status(self.members[n].endpoint).leader for n in numbers)

        archive_site.wait_until(has_leader)

    def fragment(self) -> None:
        for _ in range(16):
            self.online.put("history", VALUE)
        self.online.compact(self.online.put("history", ""), physical=True)
        for member in self.members:  # etcd counts freed pages only at a later commit
            while self.online.status(member.endpoint).db_in_use > MIB:
                self.online.put("history", "")


def poll_until(keepers: list[Keeper], check: Callable[[], object]) -> None:
    deadline = time.monotonic() + waiting.TIMEOUT
    while not check():
        assert time.monotonic() < deadline, [each.maintainer.report for each in keepers]
        for keeper in keepers:
            keeper.poll()
        time.sleep(0.05)


def fill(online: Client, key: Callable[[int], str] = lambda _: "history") -> int:
    """Write until etcd raises NOSPACE, and return the last revision.

    The values may take up as little as half of the file, depending on when etcd commits them.
    """
    with contextlib.suppress(errors.NoSpaceError):
        for number in range(4 * QUOTA // len(VALUE)):
            online.put(key(number), VALUE)
            time.sleep(0.02)  # etcd checks the quota against its last commit
    assert "NOSPACE" in [alarm.kind for alarm in online.alarms()]
    return online.revision()


@pytest.fixture
def start(tmp_path, authority) -> Iterator[Callable[..., Site]]:
    sites: list[Site] = []

    def make(members: int = 1, quota: int = QUOTA) -> Site:
        (tmp_path / "etcd").mkdir()
        timing = {"heartbeat_ms": 50, "election_ms": 500} if members == 1 else {}
        started = parts.cluster(tmp_path / "etcd", authority, members, quota_bytes=quota, **timing)
        sites.append(Site(started, tmp_path))
        return sites[0]

    yield make
    for site in sites:
        site.online.close()
        for member in site.members:
            member.stop()


@pytest.mark.parametrize("members", [1, pytest.param(3, marks=pytest.mark.slow)])
def test_nospace_recovery_compacts_old_history(start, members):
    site = start(members)
    site.online.put("kept", "1")
    last = fill(site.online)
    site.until_writable()
    assert site.online.has_revision(last - 8), (
        "recent history, up to a quarter of the quota, must be kept"
    )
    assert not site.online.has_revision(2)
    assert site.online.get("kept").value == b"1"
    assert site.online.get("history").value == VALUE
    assert max(site.sizes()) < 0.6 * QUOTA
    assert all(len(each.maintainer.report.recoveries) <= 1 for each in site.keepers)
    assert not site.drained


@pytest.mark.slow
@pytest.mark.parametrize("dies_full", [False, True])
def test_nospace_recovery_works_with_a_dead_member(start, monkeypatch, dies_full):
    monkeypatch.setattr(policy, "DOWN_WAIT", 0.5)
    # Write a whole QUOTA of values first, so that the dead member is full when it returns.
    site = start(3, quota=LARGE_QUOTA)
    keeper = site.keepers[-1]
    if not dies_full:
        site.kill_last_member()
    for _ in range(QUOTA // len(VALUE)):
        site.online.put("history", VALUE)
    if dies_full:
        site.online.arm(Alarm(site.online.status(site.members[-1].endpoint).member_id, "NOSPACE"))
        site.kill_last_member()
    site.restart([0, 1], QUOTA)
    last = fill(site.online)
    site.until_writable()
    site.restart([2], QUOTA)
    site.keepers.append(keeper)

    def has_been_full():
        with contextlib.suppress(errors.UnreachableError):
            return keeper.maintainer.report.recoveries or site.sizes()[-1] > QUOTA

    # etcd checks the quota against its last commit, so the member may apply all the writes that
    # it missed without raising NOSPACE. It then raises the alarm at the next write.
    site.until(has_been_full)
    with contextlib.suppress(errors.NoSpaceError):
        site.online.put("next", "1")
    site.until(lambda: keeper.maintainer.report.recoveries)
    site.until_writable()
    assert site.online.has_revision(last - 4)
    revision = site.online.revision()
    assert len({site.online.hash_kv(each.endpoint, revision) for each in site.members}) == 1


@pytest.mark.slow
def test_manual_nospace_recovery_works_with_a_dead_member(start):
    site = start(3)
    site.kill_last_member()
    fill(site.online)
    compact_defrag.compact(site.online)
    with pytest.raises(membership.OperatorError):
        compact_defrag.disarm(site.online, len(VALUE) * 4)
    done = compact_defrag.defragment(site.online)
    assert [each.member.name for each in done] == ["etcd-1", "etcd-0"]
    assert compact_defrag.disarm(site.online, len(VALUE) * 4)
    site.online.put("after", "1")


@pytest.mark.slow
def test_interrupted_nospace_recovery_is_retried_at_once(start, monkeypatch):
    site = start()
    (keeper,) = site.keepers

    def cut_power(*_: object, **_options) -> None:
        site.members[0].stop(signal.SIGKILL)
        raise SystemExit

    fill(site.online)
    with monkeypatch.context() as patch:
        patch.setattr(compact_defrag, "defragment_endpoint", cut_power)
        with pytest.raises(SystemExit):
            site.until_writable()
    site.members[0] = temporary.start(site.members[0].config)
    archive_site.wait_until(lambda: site.online.statuses()[0].status)
    keeper.restart()
    site.until_writable()
    assert MaintenanceState.FAILED not in keeper.hooks
    assert not keeper.maintainer.report.failures


@pytest.mark.slow
def test_database_full_of_live_keys_recovers_after_keys_are_deleted(start, monkeypatch):
    monkeypatch.setattr(policy, "COMPACTION_GAP", 0.0)
    site = start()
    (keeper,) = site.keepers
    last = fill(site.online, lambda number: f"/app/sessions/{number}")
    key_count = last - 1  # An empty database is at revision 1.
    site.until_state(MaintenanceState.FULL)
    for _ in range(3):
        keeper.poll()
    assert keeper.hooks == [MaintenanceState.FULL]
    assert [each.name for each in keeper.maintainer.report.contents.prefixes] == ["/app/sessions/"]
    assert not keeper.maintainer.report.started_at, (
        "no defragmentation must start, because it would free nothing"
    )
    for number in range(1, key_count):
        site.online.delete(f"/app/sessions/{number}")
    site.until_writable()
    assert site.online.get("/app/sessions/0")


@pytest.mark.slow
def test_raising_the_quota_disarms_nospace_alarm(start):
    site = start()
    fill(site.online, lambda number: f"/live/{number}")
    site.until_state(MaintenanceState.FULL)
    site.restart([0], 2 * QUOTA)
    site.until_writable()
    assert not site.keepers[0].maintainer.report.started_at


@pytest.mark.slow
def test_nospace_recovery_keeps_configured_number_of_revisions(start):
    site = start()
    site.instruct(Options(keep_revisions=5))
    last = fill(site.online)
    site.until_writable()
    assert site.online.has_revision(last - 5)
    assert not site.online.has_revision(last - 6)


@pytest.mark.slow
def test_nospace_recovery_keeps_history_within_retention_time(start):
    site = start()
    site.instruct(Options(keep_seconds=3600))
    fill(site.online)
    site.until_state(MaintenanceState.FULL)
    assert site.online.has_revision(1)
    assert site.keepers[0].maintainer.report.contents.history
    site.instruct(Options(keep_seconds=1))
    site.until_writable()


@pytest.mark.slow
def test_nospace_recovery_stops_when_database_fills_repeatedly(start, monkeypatch):
    monkeypatch.setattr(policy, "COMPACTION_GAP", 0.0)
    site = start()
    for _ in range(policy.RECOVERY_LIMIT):
        fill(site.online)
        site.until_writable()
    last = fill(site.online)
    (keeper,) = site.keepers
    keeper.restart()
    site.until_state(MaintenanceState.REPEATED)
    assert site.online.has_revision(last - 5)


@pytest.mark.slow
def test_compaction_waits_for_the_archive(tmp_path, authority, local, monkeypatch):
    monkeypatch.setattr(policy, "COMPACTION_GAP", 0.0)
    cluster = parts.cluster
    monkeypatch.setattr(parts, "cluster", lambda *a, **k: cluster(*a, quota_bytes=QUOTA, **k))
    with contextlib.closing(archive_site.Site(tmp_path, authority, local)) as site:
        keeper = Keeper(site.config, tmp_path, [])
        site.online.put("first", "1")
        base = site.back_up()
        last = fill(site.online)
        poll_until([keeper], lambda: keeper.maintainer.report.state is MaintenanceState.COMPACTING)
        for _ in range(3):
            keeper.poll()
        assert site.online.has_revision(base.revision)
        site.start_archiver(base)
        poll_until([keeper], lambda: not site.online.alarms())
        assert not site.online.has_revision(base.revision)
        assert site.wait_for(lambda status: status.stored >= last).gap == ""
        assert not keeper.maintainer.report.unarchived_at
        selected = RestoreSources(site.backups).select(revision=base.revision + 3)
        assert selected.detail.revision == base.revision + 3


@pytest.mark.slow
def test_nospace_recovery_does_not_wait_for_a_failed_archive(start, monkeypatch):
    monkeypatch.setattr(policy, "ARCHIVE_WAIT", 1.0)
    monkeypatch.setattr(survey, "archived_revision", lambda *_: 0)
    site = start()
    last = fill(site.online)
    site.until_writable()
    assert site.online.has_revision(last - 4)
    assert site.keepers[0].maintainer.report.unarchived_at


@pytest.mark.slow
def test_followers_are_defragmented_first(start):
    site = start(3, quota=LARGE_QUOTA)
    site.fragment()
    leader = site.online.members().by_id(site.online.leader())
    revision = site.online.revision()
    site.instruct(EAGER, Hold.UPGRADE)
    site.until_state(MaintenanceState.HELD)
    site.instruct(EAGER)
    with lease_locks.acquire(site.online, lease_locks.DEFRAG) as acquired:
        assert acquired
        site.until_state(MaintenanceState.QUEUED)
    assert not site.drained
    site.until_state(MaintenanceState.IDLE)
    assert site.drained == [*sorted({"etcd-0", "etcd-1", "etcd-2"} - {leader.name}), leader.name]
    assert site.online.leader() != leader.id
    assert max(site.sizes()) < MIB
    assert site.online.revision() == revision, "taking the lock must not create a revision"


@pytest.mark.slow
def test_dead_member_postpones_defrag(start):
    site = start(3, quota=LARGE_QUOTA)
    site.fragment()
    site.kill_last_member()
    site.members.pop()
    site.instruct(EAGER)
    site.until_state(MaintenanceState.DEGRADED)
    assert min(site.sizes()) > 4 * MIB


@pytest.mark.slow
@pytest.mark.parametrize("may_block", [False, True])
def test_member_that_cannot_hide_blocks_clients_only_if_allowed(start, monkeypatch, may_block):
    site = start(3, quota=LARGE_QUOTA)
    site.fragment()
    monkeypatch.setattr(blocking, "SMALL_DATABASE", 0)
    monkeypatch.setattr(processes, "which", lambda _: None)
    site.instruct(replace(EAGER, single_member=may_block))
    if may_block:
        site.until(lambda: max(site.sizes()) < MIB)
    else:
        reports = [each.paths.report for each in site.keepers]
        site.until(lambda: any(hiding.PACKAGE in store.REPORT.at(r).read().error for r in reports))
        assert min(site.sizes()) > 4 * MIB


def test_single_member_is_defragmented_only_if_option_allows_it(start):
    site = start(quota=LARGE_QUOTA)
    site.fragment()
    site.instruct(EAGER)
    site.until_state(MaintenanceState.SINGLE_MEMBER)
    site.instruct(replace(EAGER, single_member=True))
    with create.member_lock(site.keepers[0].paths.lock, shared=True):
        site.until_state(MaintenanceState.SNAPSHOT)
    assert site.sizes()[0] > 4 * MIB
    site.until_state(MaintenanceState.IDLE)
    assert site.sizes()[0] < MIB


@pytest.mark.slow
def test_report_names_prefix_of_large_values_that_fill_database(start):
    """bbolt copies pages on write, so large values leave free pages even without history."""
    site = start(quota=LARGE_QUOTA)
    (keeper,) = site.keepers
    names = (f"/app/uploads/{number}" for number in range(128))

    def write() -> object:
        with contextlib.suppress(errors.NoSpaceError):
            while not site.online.alarms():
                site.online.put(next(names), b"x" * MIB)
        return keeper.maintainer.report.state in (MaintenanceState.FULL, MaintenanceState.REPEATED)

    site.until(write)
    assert keeper.maintainer.report.state is MaintenanceState.FULL
    site.until(lambda: keeper.maintainer.report.contents.prefixes)
    assert [each.name for each in keeper.maintainer.report.contents.prefixes] == ["/app/uploads/"]
