"""What a primary and its standby ask of the remote, with and without writes.

A real member, archiver and standby do one hour's work at the default intervals, without the waits.
The database is tiny, so that the snapshots do not hide the listings. The archive's older segments
have valid names and one byte of content, because nothing replays them.
"""

import contextlib
import hashlib
import os
import pathlib
import statistics
import tempfile
import time
from typing import TYPE_CHECKING, NamedTuple
from unittest import mock

import archive_site
import backup_parts as parts

from backup.catalog import write_access
from backup.catalog.listing import SNAPSHOTS
from backup.catalog.owner import FolderOwner, Heartbeat
from backup.continuity.assessment import Stored, assess
from backup.pitr import archive, journal
from backup.standby import updates
from backup.standby.credentials import Primary
from backup.standby.documents import Documents, Notice
from backup.standby.follower import Follower
from backup.standby.tracker import SegmentTracker
from benchmarks.support import counted_store
from benchmarks.support.counted_store import BYTES
from benchmarks.support.figures import MIB, Benchmark, Figure, log
from functional import signing
from keeper.archiver import policy as archiver_policy
from keeper.archiver.start import Base
from keeper.backups import retention, verifier
from keeper.backups.archive_watch import ArchiveWatch
from keeper.backups.retention import ArchivePruner
from keeper.standby import primary as primary_link
from machine import processes, waiting
from support.any_record import replace

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

_SMALL, _LARGE = 600, 60_000
_INTERVAL = 10  # seconds between segments
_HOUR, _HOURS_PER_MONTH, _WEEK = 3600, 720, 7 * 86400
_POLLS_PER_MINUTE = 12
_UNITS = 3
_CPU = "cpu"
_MILLIONS = "million requests"
_Cost = dict[str, float]


class _Load(NamedTuple):
    """What a primary does.

    Attributes:
        segments: the size of its archive.
        interval: the seconds between its segments.
        backups: per hour.
        standby: it has exported credentials for a standby.
    """

    segments: int
    interval: float = _INTERVAL
    backups: float = 1
    standby: bool = False

    @classmethod
    def idle(cls, *, standby: bool) -> _Load:
        """Return the load without writes. An empty segment takes the requests of any other."""
        interval = archiver_policy.IDLE_INTERVAL if standby else archiver_policy.QUIET_INTERVAL
        return cls(int(_WEEK / interval), interval, 1 / 24, standby)


def _cpu_seconds() -> float:
    """Return the CPU time of this thread and of rclone, but not of the server's threads."""
    return time.thread_time() + sum(os.times()[2:4])


class _Run:
    """A primary under a load."""

    def __init__(self, site: archive_site.Site, store: counted_store.Store, load: _Load):
        self._site, self._store, self._load = site, store, load
        self._journal = journal.FILE.inside(site.folder).path
        self._documents = Documents(site.remote, archive_site.FOLDER, site.keys)
        self._began, cluster = time.time(), site.online.status().cluster_id
        folder = f"{archive_site.FOLDER}/{archive.FOLDER}"
        digest = hashlib.sha256(b"x").hexdigest()[:32]
        for number in reversed(range(load.segments)):
            at = self._began - (number + 1) * load.interval
            old = archive.Segment(cluster, 2, 1, at - load.interval, at, digest)
            store.objects[f"{folder}/{old.signed(site.keys, at).name}"] = b"x", at
        site.config = replace(site.config, export_fingerprint="export" * load.standby)
        site.online.put("/first", "x")
        self._documents.write_notice(Notice("export", sequence=1))
        update = updates.Update(1, "export", site.keys, _INTERVAL, "", (), os.urandom(1000))
        updates.upload(site.remote.child(archive_site.FOLDER), update)
        site.catalog.write_owner(FolderOwner("etcd", "model", "uuid", f"{cluster:x}", "token"))
        self._oldest = site.back_up(verified=True)
        site.archiving.ensure(
            replace(site.config, archive_interval=0.01),
            Base.from_manifest(site.back_up(verified=True)),
        )
        self._archive_write()

    def _archive_write(self) -> None:
        revision = self._site.online.put(f"/key/{time.time()}", os.urandom(1024))

        def uploaded() -> bool:
            waiting_files = any((self._site.folder / "archive").glob("*/*.seg"))
            return not waiting_files and f"-{revision:016}-" in self._journal.read_text()

        waiting.wait_until(lambda: self._journal.exists() and uploaded(), 900, 0.03)
        assert uploaded()

    def _charge(self, cost: _Cost, work: Callable[[], object], times: float = 1) -> None:
        """Do the work once, and add `times` its cost."""
        before, cpu = self._store.totals.copy(), _cpu_seconds()
        work()
        used = {**(self._store.totals - before), _CPU: _cpu_seconds() - cpu}
        for kind, amount in used.items():
            cost[kind] = cost.get(kind, 0) + times * amount

    def _age(self, prefix: str) -> None:
        """Make objects an hour older. A manifest is cached only if a later object exists."""
        objects = self._store.objects
        with self._store.lock:
            for key in [key for key in objects if key.startswith(prefix)]:
                content, at = objects[key]
                objects[key] = content, at - _HOUR

    def primary_hour(self) -> _Cost:
        """Return the cost of one hour of archiving, backup, verification and pruning."""
        site, load, cost = self._site, self._load, _Cost()
        catalog = site.config.storage.catalog(site.remote, site.folder / "manifests")
        listing, pruner = catalog.read(), ArchivePruner(self._journal)

        def prune(period: float) -> None:
            config = replace(site.config, archive_retention=period)
            pruner.prune(
                config.storage,
                assess(Stored(config.storage.folder, listing), config.claimant),
                site.remote,
            )

        def back_up() -> None:
            made = verifier.verify_backup(site.config, catalog, site.back_up())
            found, recent = catalog.read(), journal.read(self._journal)
            done = verifier.verify_archive(
                site.config, site.remote, catalog, found, made, recent=recent
            )
            assert done.archive_verified_at

        # This pruning lists the archive. Count the hour's share, if later ones reuse the listing.
        lifetime = journal.listing_lifetime(load.segments)
        self._charge(cost, lambda: prune(0), lifetime and _HOUR / lifetime)
        count = int(_HOUR / load.interval)
        for _ in range(count):
            self._charge(cost, self._archive_write)
        self._charge(cost, back_up, load.backups)
        listing, cutoff = catalog.read(), self._began - load.segments * load.interval + _HOUR
        self._charge(cost, lambda: prune(time.time() - cutoff))
        assert abs(cost["DELETE"] - count) < 10

        def delete_backup() -> None:
            assert retention.delete_backups(catalog, listing, {self._oldest.id})[0]

        self._charge(cost, delete_backup, load.backups)
        self._charge(cost, lambda: catalog.delete_leftovers(()))
        return cost

    def add_checks(self, cost: _Cost) -> None:
        """Add an hour of the primary's periodic checks. Each is done once and multiplied."""
        site, load = self._site, self._load
        site.archiving.close()  # Its uploads would be multiplied too.
        catalog = site.config.storage.catalog(site.remote, site.folder / "manifests")
        beat = Heartbeat(time.time(), write_access.HEARTBEAT)

        def read() -> None:
            catalog.read(heartbeat=False)

        # A backup makes the elected unit list three more times, and every unit downloads its
        # manifest once before that is cached, and once after.
        self._age("")
        self._charge(cost, lambda: catalog.write_heartbeat(beat), _HOUR / write_access.HEARTBEAT)
        read()
        self._charge(cost, read, 30 + 12 * (_UNITS - 1))  # The elected unit lists most.
        folder = assess(
            Stored(site.config.storage.folder, catalog.read()),
            site.config.claimant,
            site.online.status().cluster_id,
        )

        watch = ArchiveWatch(self._journal)

        def check_archive() -> None:
            watch.check(site.config, folder, site.remote, 0, time.time(), thorough=False)

        # It is checked half as often while the newest backup has every write.
        period = journal.check_interval(load.segments) * (1 if load.backups == 1 else 2)
        self._charge(cost, check_archive, _HOUR / period)
        if journal.is_large(load.segments) and load.backups == 1:
            probes = _HOUR / journal.PROBE_INTERVAL
            self._charge(cost, lambda: watch.probe(site.config, site.remote), probes)
        site.back_up()
        self._charge(cost, read, (3 + _UNITS) * load.backups)
        if load.standby:
            checks = _UNITS * _HOUR / primary_link.POLL_INTERVAL
            self._charge(cost, self._documents.read_promotion, checks)

    def standby_poll(self) -> _Cost:
        """Return the mean cost of a poll during a minute, as the median of three minutes."""
        site, tracker = self._site, SegmentTracker()
        primary = Primary(archive_site.FOLDER, site.keys, _INTERVAL)
        follower, survey = Follower(site.remote, primary, site.folder / "standby"), None

        def poll() -> None:
            nonlocal survey
            survey = follower.survey(survey, site.folder / "standby-manifests", tracker)
            follower.fetch_changes(survey)

        self._age(f"{archive_site.FOLDER}/{SNAPSHOTS}/")
        site.catalog.write_heartbeat(Heartbeat(time.time(), write_access.HEARTBEAT))
        follower.fetch_backup(site.catalog.read().manifests[0])
        poll()
        minutes = [_Cost() for _ in range(3)]
        for cost in minutes:
            survey = None  # One poll in a minute also reads the backups and the documents.
            for number in range(_POLLS_PER_MINUTE):
                if number % 2:
                    self._archive_write()
                self._charge(cost, poll, 1 / _POLLS_PER_MINUTE)
        point = follower.mirror.point()
        assert point and point.revision == site.online.revision()
        return _median(minutes)


def _measure_with(load: _Load, *, polls: bool = False) -> tuple[_Cost, _Cost]:
    """Return the cost of a primary's hour and, with `polls`, that of a standby's poll."""
    with contextlib.ExitStack() as stack:
        path = f"{parts.DEBIAN_RCLONE.parent}:{os.environ['PATH']}"
        stack.enter_context(mock.patch.object(processes, "PATH", path))
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        store = stack.enter_context(counted_store.serve())
        site = archive_site.Site(folder, signing.Authority(folder / "ca"), store.remote)
        stack.callback(site.close)
        run = _Run(site, store, load)
        hour, poll = run.primary_hour(), run.standby_poll() if polls else {}
        run.add_checks(hour)
        log(f"{load}: an hour {hour}, a poll {poll}")
        return hour, poll


def _measure_medians(count: int) -> tuple[_Cost, _Cost]:
    load = _Load(count, standby=True)
    hours, polls = zip(*(_measure_with(load, polls=True) for _ in range(3)), strict=True)
    return _median(hours), _median(polls)


def _median(costs: Sequence[_Cost]) -> _Cost:
    return {kind: statistics.median(each.get(kind, 0) for each in costs) for kind in costs[0]}


def _requests(cost: _Cost) -> float:
    return sum(amount for kind, amount in cost.items() if kind not in (BYTES, _CPU))


def measure() -> Iterator[Figure]:
    """Compare the two sizes, and scale the large one, which is a busy week, to a month."""
    (small_hour, small_poll), (hour, poll) = map(_measure_medians, (_SMALL, _LARGE))
    size, against = f"with {_LARGE:,} segments", f"with {_SMALL}"
    for what, large, small, goal in (
        ("a primary's hour", hour, small_hour, 2),
        ("a standby's poll", poll, small_poll, 1.2),
    ):
        counts, kib = map(_requests, (large, small)), (large[BYTES] / 1024, small[BYTES] / 1024)
        yield Figure(
            f"Requests of {what} {size}", next(counts), next(counts), goal, "requests", against
        )
        yield Figure(f"Traffic of {what} {size}", *kib, goal, "KiB", against)
    yield Figure(
        f"CPU time of a standby's poll {size}", poll[_CPU], small_poll[_CPU], 1.2, "s", against
    )
    alone, idle, idle_with_standby = (
        _measure_with(load)[0]
        for load in (_Load(_LARGE), _Load.idle(standby=False), _Load.idle(standby=True))
    )
    polls = 60 * _POLLS_PER_MINUTE
    for who, cost, times, goal in (
        ("three units with steady writes", alone, 1, 0.9),
        ("three units without writes", idle, 1, 0.1),
        ("a standby's primary with steady writes", hour, 1, 0.9),
        ("a standby's primary without writes", idle_with_standby, 1, 0.1),
        ("one standby unit", poll, polls, None),
    ):
        name, scale = f"A month of {who}", times * _HOURS_PER_MONTH
        dear = cost.get("PUT", 0) + cost.get("LIST", 0)
        yield Figure(name, scale * _requests(cost) / 1e6, goal, goal and 1, _MILLIONS, "goal")
        yield Figure(f"{name}: only PUT and LIST", scale * dear / 1e6, unit=_MILLIONS)
        yield Figure(f"{name}: traffic", scale * cost[BYTES] / MIB / 1024, unit="GiB")


BENCHMARKS = (
    Benchmark("remote-traffic", "requests and bytes of a primary and its standby", measure),
)
