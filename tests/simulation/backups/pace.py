"""How often a keeper repeats its work: as often as needed, and no oftener.

The checks see a keeper's status, and its requests to the stores (`World.requests`). A request is a
`listing`, an `archive listing`, a `backup`, a `deletion`, a `sweep` of interrupted uploads, a
`heartbeat`, a `segment` or another `write`. Those to the secondary remote begin with `copy`.
`election` marks when the unit won that.
"""

from __future__ import annotations

import collections
import itertools
import json
import math
from typing import TYPE_CHECKING, Any, NamedTuple

from backup import archiver_status
from backup.catalog.manifest import Manifest
from simulation.backups import leftovers, promises, records
from simulation.backups.world import DAY, HOUR, WEEK, require

if TYPE_CHECKING:
    from collections.abc import Callable

    from backup.catalog.owner import FolderOwner
    from backup.keeper_status import Status
    from simulation.backups.world import World

_STEP = 30.0  # seconds that can pass within one step
_HEARTBEAT = 120.0
_CHECK = 150.0  # seconds between two checks of a small archive
_ROUND = 600.0  # seconds between two rounds of copying if nothing happens
_WORK = ("listing", "archive listing", "backup", "sweep")
_COPYING, _VERIFYING = "secondary-copy", "verification"


class Before(NamedTuple):
    """The state of a machine when a step of its scheduler began."""

    at: float
    status: Status
    election_key: object
    archiver: object
    tasks: frozenset[str]
    objects: dict[str, tuple[bytes, float]]
    owner: FolderOwner | None


class Pace:
    """Follows one keeper process. Call `begin` and `end` around each step of its scheduler."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._last: dict[str, float] = collections.defaultdict(lambda: -math.inf)  # by request
        self._config: Any = None  # in the last step
        self._was_calm = False
        self._used_folder = ""  # the last in which it has listed its own backups
        self._owner: FolderOwner | None = None  # after the last step that listed the folder
        self._verifying: set[str] = set()  # the backups that a verification may be reading
        self._verified_source: object = None  # `_identify_source` when the last one started
        self._round: tuple[object, ...] = ()  # what the last round of copying may have known
        self._copied: Any = None  # the status at its end

    def begin(self) -> None:
        world, machine = self._world, self._world.machine
        world.requests = []
        self._before = Before(
            world.now,
            machine.keeper.status,
            machine.app.cluster.key,
            machine.archiver,
            frozenset(each._name for each in machine.tasks),
            dict(world.buckets["primary"].objects),
            records.read_owner(world, world.buckets["primary"]),
        )

    def end(self, wait: float) -> None:
        """Check the step, which asked for the next one in `wait` seconds."""
        world, machine, before = self._world, self._world.machine, self._before
        status, requests = machine.keeper.status, list(world.requests)
        started = {each._name: each for each in machine.tasks if each._name not in before.tasks}
        works = status.scheduler.role in ("holder", "candidate") and not status.scheduler.error
        new_archiver = machine.archiver and machine.archiver is not before.archiver
        if new_archiver or machine.config != self._config:
            # The archive or its retention may have changed.
            self._last.pop("archive listing", None)
        _log_changes(world, before.status, status)
        require(wait > 0, "the keeper polls without a pause", wait)
        _check_order(requests)
        records.check_alarm(world, before.status)
        records.check_copy_error(status.secondary.copy_error)
        if "listing" in requests:
            self._check_share()
        if works and not (world.skewed or world.on_request):
            self._check_heartbeat(requests)
        if works and world.is_calm and self._was_calm:
            require(wait <= 5, "the next poll is not due within seconds", wait)
            self._check_listings(requests)
            self._check_pruning(requests)
            self._check_archive_checks()
            self._check_verification(requests, started=_VERIFYING in started)
            self._check_round_is_due(started=_COPYING in started)
        if works and "listing" in requests:
            records.check_status(world)
        if _VERIFYING in started:
            self._verifying = leftovers.find_verified_pair(world)
            self._verified_source = _identify_source(world)
        elif _VERIFYING not in before.tasks and "listing" in requests:
            self._verifying = set()
        if _COPYING in started or not machine.app.options["copy"]:
            self._copied = None
        if (task := started.get(_COPYING)) and world.is_calm:
            machine.tasks[task] = self._watch_round(machine.tasks[task], requests)
        if "listing" in requests:
            self._owner = records.read_owner(world, world.buckets["primary"])
        self._last.update(dict.fromkeys(requests, before.at))
        if world.buckets["primary"].down or world.buckets["primary"].read_only:
            self._last.pop("heartbeat", None)  # A failed heartbeat is not repeated early.
        self._config, self._was_calm = machine.config, works and world.is_calm

    def _age(self, request: str) -> float:
        return self._before.at - self._last[request]

    @property
    def _is_elected(self) -> bool:
        status = self._world.machine.keeper.status
        return status.scheduler.role == "holder" and not status.folder.write_denial

    def _check_share(self) -> None:
        """Check that a share whose backups this keeper has seen is not taken for a new one."""
        world, status = self._world, self._world.machine.keeper.status
        folder = world.machine.config.storage.folder
        if folder == self._used_folder and world.buckets["primary"].settings.local_folders:
            names = (n for n in self._before.objects if n.startswith(f"{folder}/snapshots/"))
            if all("/heartbeat" in each for each in names):
                require(
                    status.folder.write_denial or status.scheduler.error,
                    "a bare mount point gets backups",
                )
        if (
            status.backups.newest
            and not (status.folder.write_denial or status.scheduler.error)
            and self._before.owner
        ):
            self._used_folder = folder

    def _check_heartbeat(self, requests: list[str]) -> None:
        """Check that the owner's elected unit, and no other, says every two minutes that it runs.

        A cluster that went back in time still owns its folder.
        """
        world, status = self._world, self._world.machine.keeper.status
        bucket, sent = world.buckets["primary"], requests.count("heartbeat")
        if status.scheduler.role != "holder":
            require(not sent, "a unit that is not elected sends a heartbeat")
        elif world.is_calm:
            early = self._age("heartbeat") < _HEARTBEAT - _STEP
            require(sent <= (not early), "heartbeats are too frequent")
        late = not sent and _HEARTBEAT + _STEP < self._age("heartbeat") < math.inf
        can_write = not (bucket.locked_for or bucket.down or bucket.read_only)
        if late and can_write and status.scheduler.role == "holder" and "listing" in requests:
            owns = records.find_owner(world, bucket) is world.machine.app
            # If its backups are damaged, a recovered cluster cannot show that it is the owner.
            owns = owns and not (
                world.corrupted and status.folder.write_denial and not status.folder.mismatch
            )
            require(not owns or status.folder.mismatch == "missing", "a heartbeat is late")

    def _check_listings(self, requests: list[str]) -> None:
        """Check that the folder is listed in time, and only for a reason."""
        machine, before = self._world.machine, self._before
        status, age = before.status, self._age("listing")
        same_election = before.election_key and before.election_key is machine.app.cluster.key
        same_election = (
            same_election and status.scheduler.role == machine.keeper.status.scheduler.role
        )
        work = [r for r in requests if r in _WORK]
        checked = machine.keeper.status.archive.checked_at >= before.at
        if before.owner != self._owner and work[:2] == ["listing", "listing"]:
            del work[0]  # A new owner file calls for a second listing, with its heartbeat.
        for previous, each in itertools.pairwise(work):
            # A check of the archive may come between two listings, and find a backup due.
            repeated = previous == each and (each != "listing" or (same_election and not checked))
            require(not repeated, "a listing is repeated", work)
        if machine.config != self._config or not same_election:
            return
        if status.folder.write_denial:
            period = 60.0
        elif status.scheduler.role == "holder":
            period = 120.0
        elif not status.backups.newest:
            period = 15.0
        else:
            late = (
                before.at - status.backups.covered_at(before.at) >= 2 * status.scheduler.interval
            )
            period = 60.0 if late or not status.verification.verified_id else 300.0
        if "listing" not in work:
            require(age < period, "a listing is overdue", age)
        elif not (self._verifying or {"backup", "archive listing"} & {*work}):
            # The backup that an archiver has asked for may have been taken on demand.
            asked = (
                machine.archiver and archiver_status.FILE.read().wanted > status.backups.newest_at
            )
            asked = asked and machine.keeper.status.backups.newest != status.backups.newest
            require(asked or age >= period - _STEP, "the folder is listed for no reason", age)

    def _check_archive_checks(self) -> None:
        """Check that the archiver's unit checks the archive every few minutes, and no oftener."""
        machine, before = self._world.machine, self._before
        status = machine.keeper.status
        if not (machine.archiver and status.backups.newest):
            require(
                not status.archive.checked_at,
                "a unit that does not archive vouches for the archive",
            )
            return
        require(
            not status.backup_reason, "a hole is reported without a cause", status.archive.hole_end
        )
        idle = status.backups.newest_revision == status.scheduler.revision
        period = _CHECK * (2 if idle else 1)
        require(
            before.at - status.archive.checked_at < period, "a check of the archive is overdue"
        )
        if (
            before.status.archive.checked_at
            and status.archive.checked_at != before.status.archive.checked_at
        ):
            age = status.archive.checked_at - before.status.archive.checked_at
            same = machine.config == self._config
            require(age >= _CHECK or not same, "the archive is checked for no reason", age)

    def _check_pruning(self, requests: list[str]) -> None:
        """Check that pruning follows each backup, and is otherwise done once an hour."""
        world, machine, before = self._world, self._world.machine, self._before
        pruned, swept = "archive listing" in requests, "sweep" in requests
        if not self._is_elected or machine.app.restoring:
            require(not (pruned or swept), "a unit prunes out of turn")
            return
        status = machine.keeper.status
        archives = machine.archiver and status.backups.newest
        age = self._age("archive listing")
        if "backup" in requests or (archives and age > HOUR + _STEP):
            require(pruned, "pruning is overdue")
        elif pruned and not (
            status.backups.unchanged_at >= before.at and (swept or status.folder.count > 1)
        ):
            # A skipped backup may also be followed by pruning, if another has expired meanwhile.
            require(archives and age > HOUR - _STEP, "the archive is listed for no reason", age)
        if not pruned or world.buckets["primary"].locked_for:
            return
        if not swept:
            require(self._age("sweep") < HOUR + _STEP, "interrupted uploads are not swept")
        elif "deletion" not in requests:
            require(self._age("sweep") > HOUR - _STEP, "uploads are swept for no reason")
        if "backup" in requests:
            needed = self._verifying if _VERIFYING in before.tasks else set()
            leftovers.check_folder(world, "primary", before.objects, needed)

    def _check_verification(self, requests: list[str], *, started: bool) -> None:
        """Check that the elected unit verifies the newest backup as soon as that is due."""
        world, app = self._world, self._world.machine.app
        require(self._is_elected or not started, "a unit that is not elected verifies")
        if not self._is_elected or "listing" not in requests:
            return
        busy = _VERIFYING in self._before.tasks
        if "backup" in requests and not _read_newest_manifest(world).source_confirmed:
            require(busy and app.options["interval"] < HOUR, "a backup is not compared")
            self._last["uncompared"] = world.now
        elif "backup" in requests:
            last = self._before.status.backups.newest_at
            asked = world.machine.archiver and archiver_status.FILE.read().wanted > last
            needless = busy and not asked and self._verified_source == _identify_source(world)
            require(not needless or app.options["interval"] >= HOUR, "a comparison is needless")
            self._last["uncompared"] = -math.inf
        folder = records.read_folder(world, "primary")
        current = [n for n, each in folder.backups.items() if each.cluster_id == app.cluster.id]
        waiting = len(list(itertools.takewhile(lambda n: n not in folder.verified, current)))
        every = app.options.get("verify_every", 1)
        due = waiting >= (every if world.machine.keeper.status.verification.verified_id else 1)
        delay = 2 * app.options["interval"] - self._age("uncompared")
        if started:
            # A backup that was taken on demand may still need its comparison with the members.
            unverified = (folder.backups[n] for n in current if n not in folder.verified)
            urgent = any(b.on_demand and world.now < b.taken_at + HOUR + _STEP for b in unverified)
            require(urgent or (due and delay < _STEP), "a backup is verified for no reason")
        elif self._before.at >= world.machine.keeper._verifier.state.not_before:
            # Otherwise the last one was inconclusive, because its segments expired meanwhile.
            require(not due or busy or delay > -_STEP, "a verification is overdue")

    # The secondary remote

    def _describe_job(self, status: Status) -> tuple[object, ...]:
        elected = status.scheduler.role == "holder" and not status.folder.write_denial
        return status.verification.verified_id, elected, self._world.machine.config

    def _check_round_is_due(self, *, started: bool) -> None:
        """Check that a round starts for each verified backup, and else every ten minutes."""
        machine, before, copied = self._world.machine, self._before, self._copied
        if not machine.app.options["copy"]:
            require(not started, "a round of copying starts without a secondary remote")
        elif copied and not copied.copy_error and _COPYING not in before.tasks:
            job, age = self._describe_job(machine.keeper.status), self._age("round")
            more = copied.uncopied and job[1]
            if started:
                same = self._round[0] == self._round[-1] == job and not more
                require(not same or age > _ROUND - _STEP, "a round of copying is needless")
            elif job[2] == self._round[-1][2]:
                due = job not in self._round or more or age > _ROUND
                require(not due, "a round of copying is overdue")

    def _watch_round(self, run: Callable[[], None], requests: list[str]) -> Callable[[], None]:
        """Return the round of copying that the step has started, with a check after it."""
        world, machine = self._world, self._world.machine
        job = self._describe_job(machine.keeper.status)
        # A step that prunes or backs up may list the folder after it has started the round.
        lists_late = {"backup", "sweep"}.intersection(requests)
        self._round = (self._describe_job(self._before.status), job) if lists_late else (job,)
        primary = records.read_folder(world, "primary")
        listed = {name for name in self._before.objects if name.endswith(".db")}
        needed = {*primary.backups, *(n.rpartition("/")[2].removesuffix(".db") for n in listed)}
        pinned = primary.pinned if "listing" in requests and not lists_late else None

        def run_and_check() -> None:
            world.requests, before = [], dict(world.buckets["copy"].objects)
            run()
            # A copy fails if retention deletes the backup after the round has begun.
            failed = world.requests.count("copy listing") > 1 + world.requests.count("copy backup")
            raced = failed and not listed <= world.buckets["primary"].objects.keys()
            if world.is_calm and machine.config == job[2] and not raced:
                self._last["round"] = world.now
                self._copied = machine.keeper._replicator._status
                if not self._copied.copy_error:
                    self._check_requests_of_round(before)
                    self._check_result_of_round(before, needed, pinned)

        return run_and_check

    def _check_requests_of_round(self, before: dict[str, Any]) -> None:
        """Check that no request was needless. `before` has the copies before the round."""
        world = self._world
        requests = collections.Counter(world.requests)
        new = world.buckets["copy"].objects.keys() - before
        # Expiry goes by the time of the store's newest object. So a round may copy a backup, and
        # learn only from that upload that days have passed, or a replaced cluster's week is over.
        shown = max((at for _, at in before.values()), default=0.0)
        owner = records.read_owner(world, world.buckets["primary"])
        earlier = owner.earlier if owner else ()
        week_ends = any(shown < each.replaced_at + WEEK <= world.now for each in earlier)
        expires_late = week_ends or 0 < shown < world.now - DAY
        for request, suffix in (("copy backup", ".db"), ("copy segment", ".seg")):
            kept = expires_late + sum(each.endswith(suffix) for each in new)
            require(requests[request] <= kept, "a round deletes what it has copied", requests)
        require(requests["copy listing"] == 1 + requests["copy backup"], "copies are listed again")
        listings = requests["archive listing"], requests["copy archive listing"]
        require(max(listings) <= 1, "an archive is listed again", requests)

    def _check_result_of_round(
        self, before: dict[str, Any], needed: set[str], pinned: set[str] | None
    ) -> None:
        """Check a round whose job had the backups `needed`, and the pins `pinned` if known."""
        world, status = self._world, self._copied
        app, requests = world.machine.app, collections.Counter(world.requests)
        (verified_id, elected, _), copies = self._round[0], records.read_folder(world, "copy")
        records.check_copy_status(status, copies)
        if self._round[0] != self._round[-1]:
            return
        backup = records.read_folder(world, "primary").backups.get(verified_id)
        lacks = (
            backup and backup.cluster_id == app.cluster.id and verified_id not in copies.backups
        )
        if not elected:
            require(requests.keys() == {"copy listing"}, "a unit copies out of turn", requests)
            require(status.uncopied or not lacks, "the status hides a backup without a copy")
            return
        require(not lacks, "the newest verified backup is not copied first", verified_id)
        if not world.buckets["copy"].locked_for:
            records.check_owner_is_current(world, world.buckets["copy"])
            shared = copies.backups.keys() & records.read_folder(world, "primary").backups.keys()
            unequal = pinned is not None and (copies.pinned ^ pinned) & shared
            require(not unequal, "a pin is not copied", unequal)
        if status.uncopied:
            require(requests["copy backup"] == 1, "a round copies no backup", requests)
        elif app.restoring:
            require(not requests["copy sweep"], "copies are pruned during a restore")
        else:
            require(requests["copy sweep"] == 1, "copies are not pruned once", requests)
            leftovers.check_folder(world, "copy", before, needed)
            leftovers.check_archive_is_copied(world)


def _log_changes(world: World, before: Status, now: Status) -> None:
    if world.trace is not None:
        old, new = json.loads(before.to_json()), json.loads(now.to_json())
        changes = {name: value for name, value in new.items() if value != old[name]}
        world.log(f"reports {changes}")


def _identify_source(world: World) -> object:
    """Return the cluster and the remote's settings. A change cancels any verification."""
    return world.machine.app.cluster.key, world.buckets["primary"].settings


def _check_order(requests: list[str]) -> None:
    """Check that nothing slow, and no election, comes between a listing and a change by it."""
    work = [r for r in requests if r in (*_WORK, "election")]
    for previous, each in itertools.pairwise(("", *work)):
        if each in ("backup", "sweep"):
            require(previous == "listing", "the folder is changed by an old listing", work)


def _read_newest_manifest(world: World) -> Manifest:
    newest = world.machine.keeper.status.backups.newest
    stem = f"{world.machine.app.options['folder']}/snapshots/{newest}"
    return Manifest.from_json(promises.read_document(world.buckets["primary"], stem).decode())
