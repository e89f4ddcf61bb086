"""The keeper's main loop: takes scheduled backups, has them verified, and prunes old ones.

Every unit runs the loop, but only the elected unit (`keeper.backups.election`) takes backups. The
other units list the remote, so that they can report its state and take over.
"""

from __future__ import annotations

import contextlib
import dataclasses
import logging
import pathlib
import shutil
import time
from typing import TYPE_CHECKING, Any

import background
import errors
from backup import create, keeper_files, schedule, worker
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.continuity import missing, reverted
from backup.pitr import journal
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from cluster.model.view import Fault
from etcd.client.api import Client
from etcd.faults import fault_reports
from etcd.server import service
from keeper.backups import (
    changes,
    folder_records,
    handover,
    pauses,
    retention,
    root_access,
    shared_checks,
    verifier,
)
from keeper.backups.archiver_supervisor import ArchiverSupervisor
from keeper.backups.election import BackupElection
from keeper.backups.folder_guard import FolderGuard
from keeper.backups.replicator import CopyJob, Replicator
from keeper.backups.status_writer import StatusWriter
from keeper.backups.verifier import Verifier
from machine import writeback

if TYPE_CHECKING:
    from collections.abc import Callable


log = logging.getLogger("etcd-keeper")

_POLL_INTERVAL = 5.0  # seconds between polls of etcd and the configuration
_LIST = (60.0, 600.0)  # seconds between listings of the remote: minimum and maximum
_SWEEP = 3600.0  # seconds between clean-ups of interrupted uploads
_DEFRAG_WAIT = 600.0  # seconds that a backup waits for a defragmentation of this member
_MAX_BACKOFF = 60.0  # longest wait after an error, in seconds
_ERRORS = (errors.EtcdError, RemoteError, OSError)


def back_up(
    config: keeper_files.Config,
    client: Client,
    remote: rclone.Remote,
    cache: pathlib.Path | None = None,
    lock: pathlib.Path = create.LOCK,
    compare: bool = True,
) -> Manifest:
    """Take a scheduled backup, rate-limited to keep its effect on etcd's writes small.

    Raises:
        errors.EtcdError: the snapshot failed.
        RemoteError: the upload failed.
    """
    pace = schedule.rate_limits(client.status(config.local).db_size, config.interval)
    with writeback.flush_steadily(config.own_workdir):
        return create.create_backup(
            client,
            worker.cluster_from_config(config),
            config.catalog(remote.with_rate_limit(pace.transfer), cache),
            config.own_workdir,
            create.Origin(config.unit, config.data_root, config.highest_revision),
            pace=pace.read,
            say=log.info,
            lock=lock,
            lock_timeout=_DEFRAG_WAIT,
            compact=config.compact,
            comparison_wait=config.interval if compare else 0.0,
        )


class BackupScheduler:
    """Runs the backup schedule, one `step` at a time, and writes the keeper's status file."""

    def __init__(
        self,
        trigger_hook: Callable[[], object],
        config: pathlib.Path = keeper_files.CONFIG,
        status: pathlib.Path = keeper_files.STATUS,
        cache: pathlib.Path = keeper_files.MANIFEST_CACHE,
        lock: pathlib.Path = create.LOCK,
        closed: Callable[[], bool] = service.blocks_clients,
        down: Callable[[], bool] = pauses.is_member_down,
        local_status: Callable[[], dict[str, Any]] = dict,
    ) -> None:
        """Create the scheduler.

        `closed` returns whether this unit's etcd blocks clients, which includes the keeper. `down`
        returns whether it cannot be expected to respond. `keeper_files` describes the files.
        `local_status` returns the status fields about local snapshots.
        """
        self._config_file = config
        self._status_file = status
        self._writer = StatusWriter(status)
        self._local_status = local_status
        self._cache = cache
        self._cache_full = False
        self._lock = lock
        self._trigger_hook = trigger_hook
        self._down = down
        self._closed = closed
        self._text: str = ""
        self._config: keeper_files.Config | None = None
        self._remote: rclone.Remote | None = None
        self._election = BackupElection()
        self._archiver = ArchiverSupervisor(status.with_name(keeper_files.ARCHIVE_STATUS.name))
        self._replicator = Replicator(cache.with_name("copies"))
        self._guard = FolderGuard(status.with_name(keeper_files.FOLDERS.name))
        self._root_problem = ""
        self._listing = Listing(())
        self._listed = 0.0
        self._swept = 0.0
        self._records = folder_records.FolderRecords()
        self._first_data = changes.FirstData()
        self._held = False  # the result of the last election
        self._started_at = time.time()
        self._cluster, self._version = 0, ""  # as reported by this unit's member
        self._verifier = Verifier(status.with_name(journal.FILE))
        # The smallest backlog of expired backups awaiting deletion, since that backlog was last
        # empty.
        self._fewest_overdue = 0
        self._failed_at = 0.0
        self._backup_pending = False  # a due backup has not succeeded yet
        self._polled_at = 0.0
        self.status = keeper_files.Status.read(status)

    def step(self) -> float:
        """Do whatever is due, and return the seconds until the next step."""
        now = time.time()
        self._check_clock(now)
        try:
            config = self._read_config()
            self._check_data_root(config)
            if config is None or config.off:
                self.close()
                off = {"error": "", "verification_error": "", "failures": 0, "interval": 0.0}
                self._update_status(now, role="off", archive_since=0.0, mismatch="", **off)
                return _POLL_INTERVAL
            self._follow_generation(config, now)
            if self._closed():
                self._archiver.close()
                self._verifier.close()
                self._election.disconnect()
                return self._pause(pauses.CLOSED)
            if fault_reports.read(fault_reports.DATA).fault is Fault.DIVERGED:
                self.close()
                return self._pause(pauses.DIVERGED)
            if pauses.awaits_keys(config, abs(now - self._started_at)):
                return self._pause(pauses.NO_KEYS)
            if self.status.role == "off":  # the first listing of a remote can take minutes
                self._update_status(now, role="candidate")
            return self._poll(config, now)
        except _ERRORS as error:
            if self._is_outage(error):
                return self._pause(pauses.OUTAGE)
            self._fail(now, self._root_problem or str(error))
            retry = schedule.next_retry_time(self._failed_at, self.status.failures, _MAX_BACKOFF)
            return min(retry - self._failed_at, _MAX_BACKOFF)
        except ValueError as error:
            self._update_status(now, role="blind", error=str(error))
        except Exception as error:  # the caller's task logs it and calls `step` again
            self._fail(now, background.describe(error))
            raise
        return _POLL_INTERVAL

    def _check_data_root(self, config: keeper_files.Config | None) -> None:
        """Trigger a hook when the keeper has been locked out of the data root."""
        problem = root_access.describe_problem(config.data_root) if config else ""
        if problem and not self._root_problem:
            log.warning("%s", problem)
            self._trigger_hook()
        self._root_problem = problem

    def _is_outage(self, error: Exception) -> bool:
        """Return whether an error only shows that the cluster or this unit's member is down.

        A member that runs but does not respond to the keeper is no outage. It may be the keeper's
        certificate that is wrong, and then nothing else would report the missing backups.
        Nor is a backup that times out right after a successful poll, because it may do so forever.
        """
        if isinstance(error, errors.NoQuorumError) and not self._backup_pending:
            return True
        return isinstance(error, errors.EtcdError) and self._down()

    def _follow_generation(self, config: keeper_files.Config, now: float) -> None:
        """Forget the errors of the previous generation after a restore or a recovery."""
        if self.status.generation not in (0, config.generation):
            self._verifier.close()
            cleared = {
                "verification_error": "",
                "inconclusive_error": "",
                "write_denial": "",
                "mismatch": "",
                "paused_at": now,
            }
            self._succeed(now, generation=config.generation, **cleared)
        self.status = dataclasses.replace(self.status, generation=config.generation)

    def _check_clock(self, now: float) -> None:
        """Reset the timers if the clock was set back. Otherwise they would expire far too late."""
        if now < self._polled_at - schedule.MAX_CLOCK_SKEW:
            self._listed = self._swept = self._failed_at = self._verifier.not_before = 0.0
            self._election.reset_timers()
        self._polled_at = now

    def close(self) -> None:
        """Stop background work, resign from the election and close the connections."""
        self._archiver.close()
        self._verifier.close()
        self._replicator.close()
        self._election.close()

    # Polling

    def _read_config(self) -> keeper_files.Config | None:
        try:
            text = self._config_file.read_text()
        except FileNotFoundError:
            return None
        if text != self._text:
            self._election.disconnect()
            before = self._config.remote_fingerprint if self._config else ""
            starting, self._text, self._config = self._config is None, text, None
            self._listed, self._failed_at = 0.0, 0.0
            self._config = keeper_files.Config.from_json(text)
            if self._config.remote_fingerprint != before:
                self._verifier.close()  # the remote or the keys have changed
            # Clean up the working directories only at start-up. Later, the thread that copies
            # backups to the secondary remote may be using `own_workdir`.
            if starting:
                verifier.remove_work_files(self._config)
                shutil.rmtree(self._config.own_workdir, ignore_errors=True)
            self._remote = None
        if self._config is None:
            raise ValueError("the configuration of etcd-keeper is invalid")
        return self._config

    def _poll(self, config: keeper_files.Config, now: float) -> float:
        """Take part in the election, update the background jobs, and back up if elected."""
        client = self._election.connect(config, now)
        here = client.status(config.local)
        if not here.leader:
            return self._pause(pauses.OUTAGE)
        voters = [m for m in client.members(linearizable=False).members if not m.learner]
        if self._guard.suspects_revert(client.revision()) or here.cluster_id != self._cluster:
            self._listed = 0.0
        self._cluster, self._version = here.cluster_id, here.version
        if self.status.mismatch == missing.CAUSE:
            self._election.resign()  # Another unit may still have the share mounted.
            held = full = False
        else:
            joining = config.archive_interval and not self._held and len(voters) > 1
            if joining and not self._election.elected_member():
                # Only a unit that can reach the remote may displace another unit's archiver.
                stale = now - self._listed > 2 * _POLL_INTERVAL
                self._refresh_listing(config, client, now, held=False, force=stale)
            held, full = self._election.run_election(voters, here, now)
            if joining and held:
                time.sleep(handover.DELAY)
        self._held = held
        if forged_value := self._election.take_forged_value():
            self._update_status(now, forged_value=forged_value, forged_at=now)
        if ended := self._verifier.take_result():
            self._update_status(now, **ended)
        self._refresh_listing(config, client, now, held=held, force=bool(ended))
        if not held or self.status.write_denial:
            self._verifier.close()
        alone = held and not self._election.rank and not self.status.write_denial
        self._archiver.ensure(config, self._newest() if alone else None)
        if self.status.mismatch:
            self._archiver.clear_status()
        if not self.status.write_denial:
            self._archiver.upload_leftovers(config)
        policy = retention.retention_policy(config)
        job = CopyJob(config, self._listing, policy, self._cluster, alone)
        self._update_status(now, **self._replicator.poll(job, now))
        self._update_status(
            now,
            role="holder" if held else "candidate",
            elected_member=config.member if held else self._election.elected_member(),
            interval=config.interval,
            revision=client.revision(),
            writes_blocked=full,
            error="" if self.status.error in pauses.ALL else self.status.error,
        )
        if not held:
            # The elected unit skips a backup if the data has not changed, but does not tell the
            # other units. So this unit works out for itself whether a backup was skipped.
            due = now - self.status.covered_at(now) >= config.interval
            unchanged = now if due and self._is_unchanged(now) else self.status.unchanged_at
            # This poll succeeded, so clear earlier connection errors. Also clear the problems that
            # only the elected unit reports.
            cleared = {"verification_error": "", "inconclusive_error": "", "delete_error": ""}
            self._succeed(now, unchanged_at=unchanged, overdue=0, overdue_at=0.0, **cleared)
            return _POLL_INTERVAL
        return self._run_schedule(config, client, now)

    def _catalog(self, config: keeper_files.Config) -> Catalog:
        cache = config.own_workdir / "manifests" if self._cache_full else self._cache
        return config.catalog(self._root(config), cache)

    def _root(self, config: keeper_files.Config) -> rclone.Remote:
        if self._remote is None:
            self._remote = config.root()
        return self._remote

    def _refresh_listing(
        self,
        config: keeper_files.Config,
        client: Client,
        now: float,
        *,
        held: bool,
        force: bool = False,
    ) -> None:
        """List the remote if that is due, or if `force` is set."""
        wait = min(max(config.interval, _LIST[0]), _LIST[1])
        # List more often while the folder is expected to change: a denial can end at any time, and
        # another unit is about to store or verify the first backup.
        if self.status.write_denial:
            wait = _LIST[0]
        elif not held and not (self.status.newest and self.status.verified_id):
            wait = _LIST[0] if self.status.newest else _LIST[0] / 4
        elif not held and 0 < 2 * config.interval <= now - self.status.covered_at(now):
            # The status is about to call the backup late, so look for one that was stored since.
            wait = _LIST[0]
        if self._listed and now - self._listed < wait and not force:
            return
        # Remove the work directories that killed actions left behind.
        create.remove_stale_directories(pathlib.Path(config.workdir))
        try:  # listing a slow remote can outlast the election's lease
            with self._election.keep_alive() if held else contextlib.nullcontext():
                found, root = self._catalog(config).read(), self._root(config)
                found = self._guard.inspect(config, root, found, client, self._cluster)
        except RemoteError as error:
            if error.kind is error_map.Kind.FULL and not self._cache_full:
                log.warning(
                    "Caching backup manifests on the data disk from now on, after this error: %s",
                    error,
                )
                # Retry with the manifests cached in the working directory, which may be on a disk
                # that is not full.
                self._cache_full = True
                self._refresh_listing(config, client, now, held=held, force=force)
                return
            if not self._listed or error.kind is not error_map.Kind.FULL:
                raise
            log.warning("Cannot list the backups, so the previous listing is used: %s", error)
            found = self._listing
        self._use_listing(found, now)

    def _use_listing(self, listing: Listing, now: float) -> None:
        """Store a new listing of the remote, and update the status fields that derive from it."""
        listing = dataclasses.replace(listing, archive_bases=self._needed)
        self._listing, self._listed = listing, now
        mismatch = denial = ""
        if config := self._config:
            mismatch, denial = self._guard.judge(
                config, self._root(config), listing, self._cluster
            )
        self.status = dataclasses.replace(self.status, mismatch=mismatch, write_denial=denial)
        ours = () if mismatch else self._own_backups()
        shared_checks.write(self._status_file, ((m, self._taken_at(m, now)) for m in ours))
        newest = self._newest()
        same = newest is not None and newest.id == self.status.newest
        verified = listing.newest_verified if self._has_keys else listing.protected_backup
        verified = None if mismatch else verified
        verified_at = self._taken_at(verified, now) if verified else 0.0
        newer = (
            verified
            and verified.id != self.status.verified_id
            and verified_at > self.status.verified_at
        )
        rolled = listing.newest_archive_verified
        # Only the elected unit knows which expired backups the archive still needs.
        policy, elected = retention.retention_policy(self._config), self.status.role == "holder"
        overdue = len(listing.expired_ids(policy, now)) if elected else 0
        since = self.status.overdue_at if overdue else 0.0
        if overdue and not (since and 0 < self._fewest_overdue <= overdue):
            self._fewest_overdue, since = overdue, now
        self.status = dataclasses.replace(
            self.status,
            count=len(listing.manifests),
            newest=newest.id if newest else "",
            newest_at=self._taken_at(newest, now) if newest else 0.0,
            newest_revision=newest.revision if newest else 0,
            newest_seconds=newest.duration if newest else 0.0,
            unchanged_at=self.status.unchanged_at if same else 0.0,
            verified_id=verified.id if verified else "",
            verified_at=verified_at,
            uncompared=verified is not None and verified.compared is False,
            emptied_at=self._guard.emptied_at or self.status.emptied_at,
            # A newer verified backup, from any unit, makes an earlier failure irrelevant.
            verification_error="" if newer else self.status.verification_error,
            inconclusive_error="" if newer else self.status.inconclusive_error,
            archive_verified_at=self._taken_at(rolled, now) if rolled else 0.0,
            window_since=self._archiver.restorable_since,
            archive_since=self._archive_since(now),
            problems=listing.problems,
            unsigned=len(listing.manifests) - len(listing.authentic),
            overdue=overdue,
            overdue_at=since,
        )

    @property
    def _has_keys(self) -> bool:
        return bool(self._config and self._config.keys)

    @property
    def _needed(self) -> frozenset[str]:
        """The IDs of the backups that must be kept regardless of the retention policy."""
        return self._archiver.needed_backups | self._verifier.backups_in_use

    def _archive_since(self, now: float) -> float:
        """Return the last Unix time at which there were too few backups to verify the archive.

        Verifying the archive needs two backups with different revisions. Return 0 if archiving
        is off.
        """
        if self._config is None or not self._config.archive_interval:
            return 0.0
        revisions = {m.revision for m in self._listing.manifests if m.cluster_id == self._cluster}
        return now if len(revisions) < 2 else self.status.archive_since or now

    def _taken_at(self, manifest: Manifest, now: float) -> float:
        """Return the Unix time at which a backup was taken.

        If this unit took the backup, use the time in the manifest, unless that is too far in the
        future. Otherwise use the time from the remote's listing.
        """
        own = self._config is not None and manifest.taken_by == self._config.unit
        if own and manifest.taken_at <= now + schedule.MAX_CLOCK_SKEW:
            return manifest.taken_at
        return self._listing.time_of(manifest)

    def _newest(self) -> Manifest | None:
        """Return the current cluster's newest backup. Ignore those from before a restore."""
        mine = (m for m in self._listing.manifests if m.cluster_id == self._cluster)
        return None if self.status.mismatch else next(mine, None)

    def _own_backups(self) -> list[Manifest]:
        """Return the current cluster's backups that this application signed, newest first.

        Without signing keys, assume that it signed all. A successful verification does not show
        who made a backup: anyone with write access to the remote can upload a valid snapshot.
        """
        found = self._listing.signed if self._has_keys else self._listing.manifests
        return [m for m in found if m.cluster_id == self._cluster]

    def _is_unchanged(self, now: float) -> bool:
        """Return whether the newest backup is this application's and still matches the data."""
        newest = self._newest()
        if newest is None or newest not in self._own_backups()[:1]:
            return False
        if newest.id == self._verifier.failed_id and newest.verified_at is None:
            return False  # it failed verification, so it does not count as a backup
        here = self._cluster, self.status.revision
        before = newest.cluster_id, newest.revision
        return schedule.can_skip_backup(before, here, self._taken_at(newest, now), now)

    # Work of the elected unit

    def _run_schedule(self, config: keeper_files.Config, client: Client, now: float) -> float:
        """Take a backup if one is due, or else prune and verify. Return the seconds to wait."""
        self._maintain_records(config, now)
        if self.status.write_denial:
            self._succeed(now)  # No backup is attempted, so clear any earlier failure.
            return _POLL_INTERVAL
        if newest := self._newest():
            with contextlib.suppress(errors.EtcdError):  # This must not prevent a backup.
                self._first_data.poll(client, newest, now)
        if self._failed_at and not self._backup_pending:
            self._succeed(now)  # a transient error has cleared, so resume the normal schedule
        due = self._next_backup_at(config, now)
        if now < due and not self._failed_at:
            # No retry is pending, so any error is from before a restart or a new configuration.
            self._succeed(now)
        self._update_status(now, next_at=max(due, now))
        if now < due:
            if self._archiver.pruning_due:
                self._prune(config)
            self._verify_if_due(config)
            return min(max(due - time.time(), 0.1), _POLL_INTERVAL)
        if self.status.writes_blocked and self._listed < now:
            # While an alarm prevents the election, every voter runs the schedule. List the remote
            # again, because a unit that comes earlier in the fallback order may just have taken
            # this backup.
            self._refresh_listing(config, client, now, held=True, force=True)
            if now < self._next_backup_at(config, now):
                return 0.1
        newest = self._newest()
        if newest and self._is_up_to_date(config, newest, client, now):
            log.info("Skipping the scheduled backup: nothing has changed since %s", newest.id)
            self._succeed(now, unchanged_at=now)
            # Expired backups remain if the retention policy has changed, or if the last pruning
            # ran out of time.
            if self.status.overdue:
                self._prune(config)
            return _POLL_INTERVAL
        self._backup_pending = True
        # The folder or the cluster may have gone back in time since the last listing.
        self._refresh_listing(config, client, now, held=True, force=self._listed < now)
        if self.status.write_denial:
            return 0.1
        self._update_status(now, **self._verifier.free_disk_for_backup())
        with self._election.keep_alive():
            catalog = self._catalog(config)
            self._listing = folder_records.claim(config, catalog, self._listing, self._cluster)
            root, compare = self._root(config), self._verifier.plan_comparison(config)
            manifest = back_up(config, client, root, self._cache, self._lock, compare)
        log.info("Stored backup %s in %.1f s", manifest.id, manifest.duration)
        self._use_listing(self._listing.with_backup(manifest), self._listed)
        self._succeed(time.time())
        self._prune(config)
        return 0.1

    def _is_up_to_date(
        self, config: keeper_files.Config, newest: Manifest, client: Client, now: float
    ) -> bool:
        """Return whether another backup would add nothing to the newest one."""
        taken = self._taken_at(newest, now)
        wanted = not self._is_unchanged(now) or self._archiver.needs_backup(taken)
        return not wanted and changes.is_up_to_date(client, config.local, newest, taken, now)

    def _next_backup_at(self, config: keeper_files.Config, now: float) -> float:
        """Return the Unix time at which the next backup is due."""
        newest = next(iter(self._own_backups()), None)
        taken = self._taken_at(newest, now) if newest else 0.0
        progress = schedule.Progress(
            taken_at=taken,
            unchanged_at=self.status.unchanged_at,
            first_data_at=self._first_data.unsaved_since(newest) if newest else 0.0,
            requested=self._archiver.needs_backup(taken),
            failed_at=self._failed_at,
            failures=self.status.failures,
        )
        wanted = schedule.Schedule(config.interval, config.cron)
        due = wanted.due_at(progress, f"{self._cluster:x}", now)
        return due + self._election.rank * max(_LIST[0], config.interval / 2)

    def _maintain_records(self, config: keeper_files.Config, now: float) -> None:
        if self.status.write_denial and self.status.mismatch != reverted.CAUSE:
            return  # A reverted cluster still owns its folder.
        catalog = self._catalog(config)
        with self._election.keep_alive():
            if self._listing.listed_at >= now:  # The folder was listed in this step.
                self._listing = self._records.renew(config, catalog, self._listing, self._cluster)
            self._records.send_heartbeat(config, catalog, self._listing)

    def _prune(self, config: keeper_files.Config) -> None:
        """Prune expired backups and segments. A failure loses nothing, so it is only logged."""
        if retention.restore_in_progress(config):
            return
        try:
            with self._election.keep_alive():
                self._delete_expired(config, self._catalog(config))
        except RemoteError as error:
            log.warning("Cannot delete expired backups, and will retry: %s", error)

    def _delete_expired(self, config: keeper_files.Config, catalog: Catalog) -> None:
        self._archiver.prune(config, self._listing, self._root(config))
        self._use_listing(self._listing, self._listed)
        policy = retention.retention_policy(config)
        if not self._listing.expired_ids(policy, time.time()) and not self._sweep_due():
            self._update_status(time.time(), delete_error="")
            return
        # Another unit or an operator may have changed the remote, so list it again.
        listing = dataclasses.replace(catalog.read(), archive_bases=self._needed)
        if any(self._guard.judge(config, self._root(config), listing, self._cluster)):
            self._use_listing(listing, time.time())
            return
        expired = listing.expired_ids(policy, time.time())
        removed, delete_error = retention.delete_backups(
            catalog, listing, expired, config.interval
        )
        self._use_listing(listing.without(removed), time.time())
        self._update_status(time.time(), delete_error=delete_error)
        catalog.delete_leftovers(listing.leftovers)

    def _sweep_due(self) -> bool:
        """Return whether to clean up after interrupted uploads now. If so, restart the timer."""
        if time.time() - self._swept <= _SWEEP:
            return False
        self._swept = time.time()
        return True

    def _verify_if_due(self, config: keeper_files.Config) -> None:
        """Start verifying this application's newest backup if that is due."""
        ours = self._own_backups()
        if not ours or (self._election.rank and ours[0].taken_by != config.unit):
            return  # the unit that took the backup verifies it
        if not ours[0].has_same_minor(self._version):
            # A backup from another minor etcd version could fail verification although it is good,
            # so wait for the next backup.
            return
        if self._verifier.is_due(config, ours, verified=bool(self.status.verified_id)):
            self._verifier.start(config, self._listing, ours[0])

    # Status

    def _succeed(self, now: float, **fields: Any) -> None:
        self._failed_at, self._backup_pending = 0.0, False
        self._update_status(now, failures=0, error="", **fields)

    def _pause(self, reason: str) -> float:
        """Report why no backup can be attempted, and return the seconds until the next step."""
        now = time.time()
        self._failed_at, self._backup_pending = 0.0, False
        self._update_status(now, role="blind", error=reason, failures=0, paused_at=now)
        return _POLL_INTERVAL

    def _fail(self, now: float, message: str) -> None:
        log.warning("Error in the backup scheduler, which will try again: %s", message)
        self._failed_at = time.time()
        if self.status.role == "holder":
            self._update_status(now, error=message, failures=self.status.failures + 1)
        else:
            failures = max(self.status.failures, 1)
            self._update_status(now, role="blind", error=message, failures=failures)

    def _update_status(self, now: float, **fields: Any) -> None:
        """Update the status, and trigger a hook if a problem has appeared or cleared."""
        unit = self._config.unit if self._config else self.status.unit
        fields |= self._local_status()
        self.status = dataclasses.replace(self.status, at=now, unit=unit, **fields)
        if self._writer.write(self.status, self._archiver.status_message(now)) and self._config:
            self._trigger_hook()
