"""The keeper's maintenance loop: observe the cluster, ask the policy, and take one step.

While there is nothing to do, it only asks this unit's own member for its status, and for any
request from the `defrag` action.
"""

from __future__ import annotations

import contextlib
import logging
import math
import pathlib
import time
from collections.abc import Callable
from typing import Any

import msgspec
from msgspec import structs

import background
import errors
from backup import create, keeper_files, keeper_status
from backup.keeper_files import Inputs
from cluster.maintenance import blocking, messages, policy, retention
from cluster.maintenance.model import (
    Compact,
    Contents,
    Decision,
    Defragment,
    DisarmNoSpace,
    History,
    MaintenanceState,
    Options,
    PastMaintenance,
    Prefix,
    Situation,
)
from etcd.admin import compact_defrag, defrag_request, lease_locks
from etcd.client.api import Client
from etcd.client.responses import EndpointStatus
from etcd.datadir.root import DataRoot
from etcd.server import hiding, host, service
from etcd.usage import tally
from keeper.maintenance import excess_history, hidden_defrag, store, survey
from machine import untrusted

log = logging.getLogger("etcd-keeper")

_INTERVAL = 10.0  # seconds between polls
_ACTIVE_INTERVAL = 2.0  # seconds between polls while work is in progress
# Seconds between two measurements of all members while a planned defragmentation is postponed.
_RECHECK = 60.0
# Seconds between two calls of `survey.refresh_sizes`, which makes the members count their freed
# pages during a NOSPACE alarm.
_REFRESH = 300.0
# Seconds between two saves of the timeline, which records when the cluster reached each sampled
# revision.
_SAVE_INTERVAL = 300.0
# If the database's size in use falls by fewer bytes than this between two measurements, it counts
# as stable. Such small drops also happen without a compaction.
_JITTER = 1 << 20
_WAITING = (
    MaintenanceState.QUEUED,
    MaintenanceState.STALLED,
    MaintenanceState.SNAPSHOT,
    MaintenanceState.COMPACTING,
)
_UNKNOWN = Contents()
_ACTIVE = (MaintenanceState.COMPACTING, MaintenanceState.DEFRAGMENTING, MaintenanceState.QUEUED)
_TOP = 3  # prefixes
_PREFIX_LENGTH = 48  # characters
_PAGE_TIMEOUT = 60.0  # seconds to read one page of keys
# Seconds to wait for a new scan, so that the result of a quick scan is included in the first
# status message.
_FIRST_WAIT = 5.0


class MaintenancePaths(msgspec.Struct, frozen=True):
    """The files that maintenance uses.

    `lock` is the lock file that prevents a snapshot and a defragmentation from overlapping.
    """

    config: pathlib.Path = keeper_files.INPUTS.path
    status: pathlib.Path = keeper_status.FILE.path
    report: pathlib.Path = store.REPORT.path
    timeline: pathlib.Path = store.TIMELINE.path
    lock: pathlib.Path = create.LOCK


def _can_hide(*, may_block: bool) -> bool:
    """Return whether this machine can hide its member.

    Raises:
        errors.ToolError: it cannot, and the operator has not allowed clients to wait instead.
    """
    if not (obstacle := hiding.find_obstacle()):
        return True
    if not may_block:
        raise errors.ToolError(f"{obstacle}, so clients would have to wait for this member")
    log.warning("Clients wait while this member is defragmented, because %s", obstacle)
    return False


class Maintainer:
    """Maintains this unit's member.

    `drained` returns a context in which the named member is out of the load balancer.

    Attributes:
        report: the current state and past results, as last written for hooks and metrics.
    """

    def __init__(
        self,
        trigger_hook: Callable[[], object],
        drained: Callable[[str], contextlib.AbstractContextManager[object]],
        paths: MaintenancePaths,
    ) -> None:
        self._trigger_hook = trigger_hook
        self._drained = drained
        self._paths = paths
        self.report = store.REPORT.at(paths.report).read()
        self._timeline = store.TIMELINE.at(paths.timeline).read()
        self._last: survey.ClusterSurvey | None = None
        self._excess = excess_history.ExcessHistory()
        self._measured: tuple[float, int] | None = None  # a monotonic time, and the bytes in use
        self._in_burst = False  # the disk has no space for a planned defragmentation just now
        self._first_poll = True
        self._sizes_stale = True
        self._compactions = 0
        self._scanner = ContentsScanner()
        # Monotonic times.
        self._sampled_at = self._saved_at = time.monotonic()
        self._surveyed_at = self._refreshed_at = self._compacted_at = -math.inf
        self._full_since = self._queued_since = time.monotonic()
        self._down_since = math.inf

    def poll(self, inputs: Inputs) -> float:
        """Take at most one step, and return the seconds until the next poll."""
        if service.blocks_clients():
            return _INTERVAL
        connection = inputs.config.connection
        try:
            if self._first_poll:
                self._first_poll = False
                hidden_defrag.resume_hiding(connection.local, connection.tls)
            with Client([connection.local, *connection.endpoints], connection.tls) as client:
                here = client.status(connection.local)
                if self._serve_request(client, inputs, here):
                    return _ACTIVE_INTERVAL
                soon = self._make_room(client, inputs, here)
                return min(soon, self._poll(client, inputs, here))
        except errors.EtcdError as error:  # the monitor and the watchdog report what is wrong
            log.log(
                logging.WARNING if self.report.state in _ACTIVE else logging.DEBUG,
                "Automatic maintenance hit an error, and will try again: %s",
                error,
            )
            return _INTERVAL

    def _serve_request(self, client: Client, inputs: Inputs, here: EndpointStatus) -> bool:
        """Serve a request from the `defrag` action, and return whether there was one."""
        if blocking.is_allowed(here.db_size, alarm=bool(here.errors)):
            return False  # The action defragments this member online.
        if not defrag_request.accept(client, here.member_id):
            return False
        now = self._observe(client, inputs, here)
        outcome = hidden_defrag.serve_request(
            client, inputs.config.connection.local, now, inputs.mode.paused, self._trigger_hook
        )
        defrag_request.finish(client, here.member_id, *outcome)
        return True

    def _make_room(self, client: Client, inputs: Inputs, here: EndpointStatus) -> float:
        """Compact the history that has no room. Return the seconds until the next poll."""
        options = inputs.maintenance
        data_dir = DataRoot(inputs.config.workspace.data_root).etcd_dir
        if here.errors or not policy.may_free_space(options, inputs.hold):
            self._in_burst = False
            return _INTERVAL
        room = host.measure_room(data_dir, here.db_in_use)

        def expired() -> int:
            return retention.expired_revision(options, client.revision(), self._timeline)

        own = self._excess.find(client, room, data_dir, expired)
        archived = survey.archived_revision(inputs.config, here.cluster_id, self._paths.status)
        wanted = max(own, excess_history.read_request(client)) if archived else own
        if wanted:
            history = History(expired=expired(), archived=archived)
            revision = history.limit(wanted)
            if self._excess.is_overdue(room):
                revision = max(revision, min(own, history.expired))
            step = Compact(revision, unarchived=history.lacks(revision))
            is_new = excess_history.is_kept(client, revision)
            if is_new and self._compact(client, step, "before a member runs out of room"):
                self._save(compacted_at=time.time())
            elif own and history.lacks(own):
                excess_history.request_compaction(client, own)
        (then, before) = self._measured or (0.0, room.in_use)
        now = time.monotonic()
        self._measured = now, room.in_use
        rate = (room.in_use - before) / (now - then)
        self._in_burst = room.is_needed_for_writes(rate)
        changing = abs(room.in_use - before) > _JITTER
        soon = room.is_tight(abs(rate)) or (changing and room.is_limited_by_disk)
        return _ACTIVE_INTERVAL if soon else _INTERVAL

    def _poll(self, client: Client, inputs: Inputs, here: EndpointStatus) -> float:
        if inputs.maintenance.keep_seconds:
            self._sample_revision(here.cluster_id, client.revision())
        full = any("NOSPACE" in error for error in here.errors)
        if not full:
            self._full_since = time.monotonic()
            self._down_since = math.inf
            self._compactions = 0
            self._scanner.reset()
            if not policy.is_fragmented(here.db_size, here.db_in_use, inputs.maintenance):
                self._last = None
                self._publish(Decision(MaintenanceState.IDLE), full=False, in_use=here.db_in_use)
                return _INTERVAL
            if self._in_burst or not self._survey_due():
                return _INTERVAL
        now = self._observe(client, inputs, here)
        decision = policy.decide(now)
        match decision.step:
            case Defragment():
                self._defragment_if_still_due(client, inputs.config.connection, now)
                return _ACTIVE_INTERVAL
            case Compact() as step:
                self._publish(decision, full=True, in_use=now.own.in_use)
                self._compact(client, step, "during a NOSPACE alarm")
            case DisarmNoSpace():
                for alarm in client.alarms():
                    if alarm.kind == "NOSPACE":
                        client.disarm(alarm)
                log.info(
                    "Disarmed the NOSPACE alarm, because the database of every running member is "
                    "below its quota again"
                )
                self._publish(decision, full=False, in_use=now.own.in_use)
            case None if decision.state is MaintenanceState.FULL:
                contents = self._scanner.latest(
                    inputs.config.connection, now.options, now.own.in_use
                )
                self._publish(decision, full=True, in_use=now.own.in_use, contents=contents)
            case None:
                self._publish(decision, full=now.full, in_use=now.own.in_use)
        soon = decision.state in _ACTIVE or (
            now.full and decision.state is MaintenanceState.DEGRADED
        )
        return _ACTIVE_INTERVAL if soon else _INTERVAL

    def _survey_due(self) -> bool:
        """Return whether it is time to measure all members, for a planned defragmentation."""
        state = self.report.state
        if self.report.full or state in (
            MaintenanceState.IDLE,
            MaintenanceState.DEGRADED,
            MaintenanceState.SNAPSHOT,
            *_ACTIVE,
        ):
            return True
        changed = self._paths.config.stat().st_mtime > time.time() - 2 * _INTERVAL
        return changed or time.monotonic() - self._surveyed_at >= _RECHECK

    # Observing

    def _sample_revision(self, cluster_id: int, revision: int) -> None:
        now = time.monotonic()
        self._timeline = self._timeline.advance(now - self._sampled_at, cluster_id, revision)
        self._sampled_at = now
        if now - self._saved_at >= _SAVE_INTERVAL:
            store.try_write(store.TIMELINE.at(self._paths.timeline), self._timeline)
            self._saved_at = now

    def _observe(self, client: Client, inputs: Inputs, here: EndpointStatus) -> Situation:
        """Measure the cluster, and return the facts from which the maintenance policy decides."""
        found = survey.take_survey(client, here)
        options = inputs.maintenance
        self._track_progress(found)
        history = History()
        if found.full:
            history = History(
                found.compacted,
                retention.expired_revision(options, client.revision(), self._timeline),
                survey.archived_revision(inputs.config, here.cluster_id, self._paths.status),
            )
        now = Situation(
            own=found.own,
            others=found.others,
            leader=found.leader,
            units=inputs.config.identity.units,
            now=time.time(),
            free_disk=inputs.config.workspace.free_bytes or 0,
            full=found.full,
            options=options,
            hold=inputs.hold,
            history=history,
            past=self._recall(),
        )
        return structs.replace(now, settled=self._has_settled(client, found, now))

    def _track_progress(self, found: survey.ClusterSurvey) -> None:
        """Update how long a member has been down, and count the compactions of this alarm."""
        down = any(member.down for member in found.others)
        self._down_since = min(self._down_since, time.monotonic()) if down else math.inf
        last = self._last
        if last is None or not last.full or found.own.in_use - last.own.in_use > _JITTER:
            self._compactions = 0  # There were writes since the last survey, so this alarm is new.
        elif found.compacted != last.compacted:
            self._compactions += 1
            if self._compactions < policy.PARTIAL_COMPACTIONS:
                self._full_since = time.monotonic()  # The recovery is not waiting for the archive.

    def _has_settled(self, client: Client, found: survey.ClusterSurvey, now: Situation) -> bool:
        """Return whether the databases' sizes in use are up to date, and have stopped falling."""
        last = self._last
        self._last = found
        self._surveyed_at = time.monotonic()
        settled = (
            last is not None
            and (last.full, last.compacted) == (found.full, found.compacted)
            and last.largest_in_use - found.largest_in_use < _JITTER
            and last.own.in_use - found.own.in_use < _JITTER
            # While a snapshot is being sent, etcd cannot count freed pages as free.
            and last.snapshotting <= found.snapshotting
        )
        self._sizes_stale = stale = self._sizes_stale or not settled
        if not policy.is_freeing_space(now):
            return settled
        if stale or time.monotonic() - self._refreshed_at >= _REFRESH:
            survey.refresh_sizes(client)
            self._sizes_stale = False
            self._refreshed_at = time.monotonic()
        return not stale

    def _recall(self) -> PastMaintenance:
        report = self.report
        now = time.monotonic()
        wall = time.time()
        if report.state not in _WAITING:
            self._queued_since = now
        return PastMaintenance(
            full_for=now - self._full_since,
            down_for=max(now - self._down_since, 0.0),
            queued_for=now - self._queued_since,
            since_compaction=now - self._compacted_at,
            compactions=self._compactions,
            since_defrag=wall - report.started_at if report.started_at <= wall else math.inf,
            failures=report.failures,
            recoveries=policy.count_recoveries(report.recoveries, wall),
        )

    # Acting

    def _compact(self, client: Client, step: Compact, when: str) -> bool:
        """Compact, and return whether this call did it. `when` completes the log message."""
        self._compacted_at = time.monotonic()
        # CompactedError means that another unit's keeper has already done this compaction.
        with contextlib.suppress(errors.CompactedError):
            client.compact(step.revision, physical=True)
            log.warning(
                "Compacted the history before revision %d, to free space %s",
                step.revision,
                when,
            )
            if step.unarchived:
                log.warning("That history was not archived yet, so the archive may have a gap")
                self._save(unarchived_at=time.time())
                self._trigger_hook()
            return True
        return False

    def _defragment_if_still_due(
        self, client: Client, connection: keeper_files.MemberConnection, before: Situation
    ) -> None:
        """Defragment this member, unless that is no longer due once it is ready to start.

        Taking the locks and leaving the load balancer takes time, so the policy is asked again
        afterwards.
        """
        planned = bool(before.others) and not before.full
        with contextlib.ExitStack() as stack:
            decision = Decision(MaintenanceState.SNAPSHOT)
            now = before
            if planned and not stack.enter_context(
                lease_locks.acquire(client, lease_locks.DEFRAG)
            ):
                decision = Decision(MaintenanceState.QUEUED)
            elif stack.enter_context(create.member_lock(self._paths.lock)):
                if planned:
                    stack.enter_context(self._drained(before.own.name))
                inputs = keeper_files.INPUTS.at(self._paths.config).read()
                if inputs.optional_config is None:
                    return
                now = self._observe(client, inputs, client.status(connection.local))
                # Do not wait again for the database size to settle. A busy cluster may have been
                # compacted again meanwhile, but that does not harm the defragmentation.
                decision = policy.decide(structs.replace(now, settled=True))
            if isinstance(decision.step, Defragment) and now.full == before.full:
                self._defragment(client, connection.local, now, decision.step)
            elif decision.step is None:
                self._publish(decision, full=now.full, in_use=now.own.in_use)

    def _defragment(self, client: Client, url: str, now: Situation, step: Defragment) -> None:
        # Record the attempt as failed before it starts. If the keeper crashes during the
        # defragmentation, this record keeps it from retrying in an endless loop.
        self._save(
            started_at=time.time(),
            error="etcd-keeper stopped before the defragmentation had finished",
            failures=self.report.failures + 1,
        )
        self._publish(
            Decision(MaintenanceState.DEFRAGMENTING), full=now.full, in_use=now.own.in_use
        )
        try:
            hidden = step.hidden and _can_hide(may_block=now.options.single_member)
            if step.successor:
                # Under NOSPACE, continue even if the leadership transfer fails: pausing the leader
                # is better than leaving the cluster full.
                with contextlib.suppress(*((errors.EtcdError,) if now.full else ())):
                    client.move_leader(step.successor)
                    log.info("Moved raft leadership to member %x", step.successor)
            if hidden:
                before, after, seconds = hidden_defrag.defragment(client, url, self._trigger_hook)
            else:
                before, after, seconds = compact_defrag.defragment_endpoint(
                    client, url, asked=now.options.single_member
                )
        except errors.EtcdError as error:
            log.warning("Cannot defragment %s: %s", now.own.name, error)
            self._save(error=untrusted.printable(str(error), 200))
            return
        log.info(
            "Defragmented %s from %d to %d bytes in %.1f s", now.own.name, before, after, seconds
        )
        recoveries = self.report.recoveries + ((time.time(),) if now.full else ())
        recoveries = recoveries[-policy.RECOVERY_LIMIT :]
        self._save(finished_at=time.time(), error="", failures=0, recoveries=recoveries)

    # Reporting

    def _publish(
        self, decision: Decision, *, full: bool, in_use: int, contents: Contents = _UNKNOWN
    ) -> None:
        """Report a new state, and trigger a hook if the unit's status depends on it."""
        before = self.report
        changes = {
            "state": decision.state,
            "full": full,
            "awaited": decision.awaited,
            "contents": contents,
        }
        if structs.replace(before, **changes) == before:
            return
        stopped = messages.needs_operator(before)
        if stopped and before.full and full and decision.state is MaintenanceState.COMPACTING:
            # While an operator deletes keys to free space, the keeper compacts after each
            # deletion. Do not report these compactions, or the unit's status would flap.
            return
        self._save(in_use=in_use, **changes)
        log.info(
            "Automatic maintenance is now in the state %s%s",
            decision.state.value,
            " (NOSPACE)" if full else "",
        )
        if stopped or messages.needs_operator(self.report) or (before.full and not full):
            self._trigger_hook()

    def _save(self, **changes: Any) -> None:
        self.report = structs.replace(self.report, **changes)
        store.try_write(store.REPORT.at(self._paths.report), self.report)


class ContentsScanner:
    """Reads all keys of this unit's member in a background thread.

    The scan takes minutes for a large database. It must not block the keeper, which has to notice
    if the operator raises the quota meanwhile.
    """

    def __init__(self) -> None:
        self._task = background.Task("key-scan")
        self._in_use = 0
        self._contents = Contents()

    def reset(self) -> None:
        """Make the next call of `latest` scan again."""
        self._task.stop(0)
        self._in_use = 0
        self._contents = Contents()

    def latest(
        self, connection: keeper_files.MemberConnection, options: Options, in_use: int
    ) -> Contents:
        """Return the result of the latest scan of the keys.

        Start a new scan if `in_use`, the bytes in use in the database, has changed by more than a
        tenth since the last scan, or if that scan failed unexpectedly.
        """
        outdated = self._task.error or 10 * abs(in_use - self._in_use) > in_use
        if outdated and not self._task.running:
            self._in_use = in_use
            self._task.start(lambda: self._scan(connection, options, in_use))
            self._task.wait(_FIRST_WAIT)
        return self._contents

    def _scan(
        self, connection: keeper_files.MemberConnection, options: Options, in_use: int
    ) -> None:
        try:
            with Client([connection.local], connection.tls, _PAGE_TIMEOUT) as client:
                found, live = tally.find_largest(client, _TOP)
        except errors.CompactedError:  # the scanned revision was compacted: scan again next time
            self._in_use = 0
            return
        except errors.EtcdError as error:
            log.warning("Cannot determine which key prefixes fill the database: %s", error)
            return
        prefixes = tuple(
            Prefix(untrusted.printable(each.label, _PREFIX_LENGTH), each.live_bytes)
            for each in found
        )
        retains = bool(options.keep_seconds or options.keep_revisions)
        self._contents = Contents(prefixes, history=retains and 2 * live < in_use)
