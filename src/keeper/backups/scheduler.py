"""The keeper's main loop: takes scheduled backups, has them verified, and prunes old ones.

Every unit runs the loop, but only the elected unit (`keeper.backups.election`) takes backups. The
other units list the remote, so that they can report its state and take over. `policy` decides each
step, and this module only observes and performs them. `archive_steps` performs those for the
archive, and `publisher` writes the status.
"""

from __future__ import annotations

import contextlib
import logging
import operator
import pathlib
import shutil
from collections.abc import Callable, Generator

from msgspec import structs

import background
import errors
from backup import keeper_files, keeper_status, schedule, worker
from backup.continuity import vanished
from backup.keeper_status import LocalStatus, SchedulerStatus, Status
from backup.pitr import auth_history, journal
from backup.remote.error_map import Kind, RemoteError
from etcd.admin import check_request
from etcd.changelog import auth
from etcd.client.api import Client
from keeper import disk_watch
from keeper.backups import changes, policy, shared_checks
from keeper.backups import status as statuses
from keeper.backups.archive_steps import ArchiveSteps
from keeper.backups.copy_policy import CopyJob
from keeper.backups.election import HANDOVER_DELAY, BackupElection
from keeper.backups.folder import BackupFolder
from keeper.backups.policy import POLL_INTERVAL, BackupView, Poll, Step
from keeper.backups.publisher import StatusPublisher
from keeper.backups.replicator import Replicator
from keeper.backups.timing import Timekeeper
from keeper.backups.verifier import Verifier
from keeper.host import REAL, KeeperHost

log = logging.getLogger("etcd-keeper")

_MAX_BACKOFF = 60.0  # longest wait after an error, in seconds
_CLOCK_STEP = 10.0  # seconds; the clock of a machine that resumes from a snapshot jumps further
_ERRORS = (errors.EtcdError, RemoteError, OSError)


class BackupScheduler:
    """Runs the backup schedule, one `step` at a time, and writes the keeper's status file."""

    def __init__(
        self,
        trigger_hook: Callable[[], object],
        config: pathlib.Path = keeper_files.INPUTS.path,
        status: pathlib.Path = keeper_status.FILE.path,
        cache: pathlib.Path = keeper_files.MANIFEST_CACHE,
        host: KeeperHost = REAL,
        local_status: Callable[[], LocalStatus | None] = lambda: None,
    ) -> None:
        """Create the scheduler.

        `keeper_files` describes the files. `local_status` returns the state of the local
        snapshots, or None if it is not known yet.
        """
        self._inputs = keeper_files.INPUTS.at(config)
        self._status_file = status
        self._cache = cache
        self._host = host

        # Each of these keeps the state of one duty.
        self._timekeeper = Timekeeper(host.clock)
        self._publisher = StatusPublisher(status, trigger_hook, local_status, host.clock)
        self._election = BackupElection(host.etcd.cluster)
        self._archive = ArchiveSteps(status, self._timekeeper, host)
        self._replicator = Replicator(cache.with_name("copies"), host)
        self._verifier = Verifier(journal.FILE.beside(status).path, host)
        self._first_data = changes.FirstData()
        self._root_watch = disk_watch.RootWatch(trigger_hook)

        self._config: keeper_files.Config | None = None
        self._folder: BackupFolder | None = None
        self._reported: tuple[object, ...] = (None,)  # the inputs of `_report_folder`

    @property
    def status(self) -> Status:
        """The keeper's current status."""
        return self._publisher.status

    def step(self) -> float:
        """Do whatever is due, and return the seconds until the next step."""
        try:
            return self._run()
        except _ERRORS as error:
            if self._is_outage(error):
                return self._pause(statuses.OUTAGE)
            self._fail(self._root_watch.problem or str(error))
            return schedule.next_retry_time(0.0, self.status.scheduler.failures, _MAX_BACKOFF)
        except ValueError as error:
            self._publisher.update("scheduler", role="blind", error=str(error))
            self._publisher.publish()
        except Exception as error:  # the caller's task logs it and calls `step` again
            self._fail(background.describe(error))
            raise
        return POLL_INTERVAL

    def close(self) -> None:
        """Stop background work, resign from the election and close the connections."""
        self._archive.archiver.close()
        self._verifier.close()
        self._replicator.close()
        self._election.close()

    # Observing

    def _run(self) -> float:
        self._check_clock()
        config = self._read_config()
        now = self._host.clock.time()
        self._root_watch.check(config.workspace.data_root if config else None)
        if config is None or config.off:
            self.close()
            self._publisher.publish(statuses.switch_off(self.status))
            return POLL_INTERVAL
        if self.status.generation not in (0, config.lineage.generation):
            self._verifier.close()
        self._publisher.status = statuses.follow_generation(
            self.status, config.lineage.generation, now
        )
        if self._host.etcd.blocks_clients():
            self._archive.archiver.close()
            self._verifier.close()
            self._election.disconnect()
            return self._pause(statuses.CLOSED)
        if self._host.etcd.is_diverged():
            self.close()
            return self._pause(statuses.DIVERGED)
        if statuses.awaits_keys(config.identity, config.storage, self._timekeeper.uptime):
            return self._pause(statuses.NO_KEYS)
        if self.status.scheduler.role == "off":  # the first listing of a remote can take minutes
            self._publisher.update("scheduler", role="candidate")
            self._publisher.publish()
        client = self._election.connect(config, now)
        poll = self._poll(config, client)
        return self._run_steps(client, poll) if poll else self._pause(statuses.OUTAGE)

    def _check_clock(self) -> None:
        jump = self._timekeeper.take_jump()
        if jump > _CLOCK_STEP:
            self._suspect_revert()
        elif jump < -schedule.MAX_CLOCK_SKEW:  # The timers would expire far too late.
            self._timekeeper.clear()
            self._archive.watch.forget()
            self._verifier.end_delay()
            self._election.reset_timers()

    def _suspect_revert(self) -> None:
        self._timekeeper.set(listed_at=0.0)
        if self._folder:
            self._folder.suspect_revert()

    def _read_config(self) -> keeper_files.Config | None:
        try:
            config = self._inputs.load().optional_config
        except FileNotFoundError:
            config = None
        if config is None:
            return None
        before = self._config
        self._config = config
        self._publisher.unit = config.identity.unit
        if config != before:
            self._election.disconnect()
            self._timekeeper.set(listed_at=0.0, backup_failed_at=0.0, pruned_at=0.0)
        # Clean up the working directories only at start-up. Later, the thread that copies backups
        # to the secondary remote may be using `own_workdir`.
        if before is None:
            worker.remove_work_files(config.workspace)
            shutil.rmtree(config.workspace.own_workdir, ignore_errors=True)
        return config

    def _poll(self, config: keeper_files.Config, client: Client) -> Poll | None:
        """Read etcd's state and take part in the election. Return None if etcd has no leader."""
        here = client.status(config.connection.local)
        if not here.leader:
            return None
        voters = [m for m in client.members(linearizable=False).members if not m.learner]
        folder = self._open_folder(config, here.cluster_id)
        if client.revision() < self.status.scheduler.revision:
            self._suspect_revert()
        elected = blocked = False
        if policy.may_campaign(folder.assessment):
            joining = (
                config.backups.archive_interval
                and not self._timekeeper.timers.elected_at
                and len(voters) > 1
            )
            stale = self._host.clock.time() - self._timekeeper.timers.listed_at > policy.RECENT
            if joining and stale and not self._election.elected_member():
                # Only a unit that can reach the remote may displace another unit's archiver.
                self._read_folder(folder, client)
            elected, blocked = self._election.run_election(voters, here, self._host.clock.time())
            if joining and elected:
                self._host.clock.sleep(HANDOVER_DELAY)
        else:
            self._election.resign()
        self._timekeeper.set(
            elected_at=(self._timekeeper.timers.elected_at or self._host.clock.time())
            if elected
            else 0.0
        )
        self._collect_reports()
        if elected and folder.assessment and (newest := folder.assessment.newest):
            with contextlib.suppress(errors.EtcdError):  # This must not prevent a backup.
                self._first_data.poll(client, newest, self._host.clock.time())
        return Poll(
            cluster_id=here.cluster_id,
            revision=client.revision(),
            version=here.version,
            elected=elected,
            rank=self._election.rank,
            writes_blocked=blocked,
            elected_member=config.identity.member if elected else self._election.elected_member(),
            check_requested=bool(self._archive.watch.result.at) and check_request.take(client),
        )

    def _open_folder(self, config: keeper_files.Config, cluster_id: int) -> BackupFolder:
        """Return the folder, and forget the previous one if the remote or the cluster changed."""
        if self._folder is None or not self._folder.is_for(config.storage, cluster_id):
            self._archive.archiver.close()
            self._verifier.close()
            memories = self._status_file.with_name(keeper_files.FOLDERS.name)
            folder = BackupFolder(config, cluster_id, self._cache, memories, self._host)
            if self._folder:
                folder.continue_from(self._folder)
            self._folder = folder
            self._archive.leave_folder()
        self._folder.config = config
        return self._folder

    def _collect_reports(self) -> None:
        """Put the news from the election and from the verifier into the status."""
        if forged := self._election.take_forged_value():
            now = self._host.clock.time()
            self._publisher.update("scheduler", forged_value=forged, forged_at=now)
        if ended := self._verifier.take_result():
            # A verification that could not finish does not clear an earlier failure.
            earlier = (
                self.status.verification.verification_error if ended.inconclusive_error else ""
            )
            self._publisher.update(
                "verification",
                verification_error=ended.verification_error or earlier,
                inconclusive_error=ended.inconclusive_error,
            )
            self._timekeeper.set(listed_at=0.0)

    def _build_view(
        self, poll: Poll, done: tuple[type[Step], ...], auth_changed: bool
    ) -> BackupView:
        assert self._folder  # noqa: S101
        config = self._folder.config
        found = self._folder.assessment
        last = found.current[0] if found and found.current else None
        return BackupView(
            now=self._host.clock.time(),
            config=config,
            poll=poll,
            folder=found,
            status=self.status,
            timers=self._timekeeper.timers,
            archiver=self._archive.archiver.status,
            archive=self._archive.summary,
            check=self._archive.watch.result,
            verifying=self._verifier.state,
            first_data_at=self._first_data.unsaved_since(last) if last else 0.0,
            restoring=poll.elected and self._host.etcd.is_restoring(config.workspace),
            auth_changed=auth_changed,
            done=done,
        )

    # Performing

    def _run_steps(self, client: Client, poll: Poll) -> float:
        """Perform the policy's steps, and return the seconds until the next poll."""
        assert self._folder  # noqa: S101
        auth_changed = False
        view = self._report_folder(self._build_view(poll, (), auth_changed))
        while not isinstance(step := policy.next_step(view), policy.Wait):
            if isinstance(step, policy.CheckAuth):
                auth_changed = auth.differs(client, auth_history.state_of(step.since))
            else:
                self._perform(step, view, self._folder, client)
            done = (*view.done, type(step))
            view = self._report_folder(self._build_view(poll, done, auth_changed))
        self._finish(view)
        return step.seconds

    def _perform(self, step: Step, view: BackupView, folder: BackupFolder, client: Client) -> None:
        match step:
            case policy.Supervise():
                self._supervise(step, view, client)
            case policy.Skip():
                if view.poll.elected:
                    log.info(
                        "Skipping the backup: nothing changed since %s", view.status.backups.newest
                    )
                self._publisher.update("backups", unchanged_at=view.now)
                self._timekeeper.set(backup_failed_at=0.0)
            case policy.Verify():
                assert view.folder  # noqa: S101
                self._verifier.start(view.config, view.folder.listing, step.backup)
            case _:
                # Work on a slow remote can outlast the election's lease.
                elected = view.poll.elected
                with self._election.keep_alive() if elected else contextlib.nullcontext():
                    self._perform_on_remote(step, view, folder, client)

    def _perform_on_remote(
        self, step: Step, view: BackupView, folder: BackupFolder, client: Client
    ) -> None:
        match step:
            case policy.ListFolder():
                self._read_folder(folder, client)
            case policy.Claim(required=True):
                with self._attempting_backup():
                    folder.claim()
            case policy.Claim():
                self._timekeeper.set(recorded_at=view.now)
                with _optional("write the owner file again", logging.INFO):
                    folder.claim()
                    self._timekeeper.set(recorded_at=0.0)
            case policy.Renew():
                self._timekeeper.set(renewed_at=view.now)
                with _optional("renew the records in the backup folder", logging.INFO):
                    folder.renew(step.backup_ids, marker=step.marker)
            case policy.SendHeartbeat():
                self._timekeeper.set(heartbeat_at=view.now, heartbeat_period=step.period)
                with _optional("write the heartbeat to the backup folder", logging.DEBUG):
                    self._timekeeper.set(heartbeat_period=folder.send_heartbeat(step.period))
            case policy.BackUp():
                self._back_up(step, folder, client)
            case policy.CheckArchive():
                self._check_archive(step, view, folder)
            case policy.PruneArchive():
                with _optional("prune the archive", logging.WARNING):
                    self._archive.prune(view, folder.remote)
            case policy.DeleteBackups():
                self._timekeeper.set(swept_at=view.now)
                with _optional("delete expired backups", logging.WARNING):
                    self._delete_backups(step, folder)
            case _:
                raise AssertionError(step)

    def _read_folder(self, folder: BackupFolder, client: Client) -> None:
        began = self._host.clock.time()
        before = folder.assessment if self._timekeeper.timers.elected_at else None
        copies = self._replicator.take_vanished()
        folder.read(client)
        assert folder.assessment  # noqa: S101
        known = self.status.losses
        losses = vanished.update(known, before, folder.assessment, folder.config.backups, copies)
        self._publisher.status = structs.replace(self.status, losses=losses)
        if losses.vanished_at != known.vanished_at:  # Segments may have gone with the backups.
            self._archive.prune_again()
            self._timekeeper.set(checked_at=0.0)
        self._timekeeper.set(listed_at=began)

    def _check_archive(
        self, step: policy.CheckArchive, view: BackupView, folder: BackupFolder
    ) -> None:
        assert view.folder  # noqa: S101
        if count := self._archive.check(step, view, folder.remote):
            losses = self.status.losses
            # The operator may have accepted the loss since the folder was listed.
            at = max(losses.vanished_at, view.folder.listing.listed_at)
            count += losses.vanished_segments
            self._publisher.update("losses", vanished_segments=count, vanished_at=at)
            self._archive.prune_again()

    def _delete_backups(self, step: policy.DeleteBackups, folder: BackupFolder) -> None:
        removed, error = folder.delete(step.ids)
        self._publisher.update("pruning", delete_error=error)
        if (
            removed and self._timekeeper.timers.full_at
        ):  # The next attempt may fit, so it need not wait.
            self._timekeeper.set(backup_failed_at=0.0)

    def _supervise(self, step: policy.Supervise, view: BackupView, client: Client) -> None:
        assert view.folder  # noqa: S101
        if not step.verifies:
            self._verifier.close()
        self._archive.supervise(step, view, client)
        needed = view.verifying.in_use | view.archive.bases
        job = CopyJob(view.config, view.folder, step.copies, needed)
        copies = self._replicator.poll(job, view.now)
        archive = self._archive
        after = structs.replace(view, archiver=archive.archiver.status, check=archive.watch.result)
        self._publisher.publish(statuses.describe_poll(after, view.folder, copies))

    def _back_up(self, step: policy.BackUp, folder: BackupFolder, client: Client) -> None:
        if cancelled := self._verifier.free_disk_for_backup():
            self._publisher.update("verification", inconclusive_error=cancelled)
            self._publisher.publish()
        with self._attempting_backup():
            manifest = self._host.etcd.back_up(
                folder.config, client, folder.remote, self._cache, step.compare, step.urgent
            )
        log.info("Stored backup %s in %.1f s", manifest.id, manifest.duration)
        folder.add(manifest)
        self._timekeeper.set(
            backup_failed_at=0.0,
            full_at=0.0,
            uncompared_at=0.0 if step.compare else self._host.clock.time(),
            replacements=self._timekeeper.timers.replacements + 1 if step.replaces else 0,
        )
        self._publisher.update("scheduler", error="", failures=0)

    @contextlib.contextmanager
    def _attempting_backup(self) -> Generator[None]:
        try:
            yield
        except Exception as error:
            now = self._host.clock.time()
            is_full = isinstance(error, RemoteError) and error.kind is Kind.FULL
            self._timekeeper.set(backup_failed_at=now, full_at=now if is_full else 0.0)
            raise

    # Reporting

    def _report_folder(self, view: BackupView) -> BackupView:
        """Update the status, and the view of it, if what is known of the folder has changed."""
        found = view.folder
        inputs = (view.folder, view.archive, view.poll.elected)
        if found is None or all(map(operator.is_, inputs, self._reported)):
            return view
        self._reported = inputs
        taken = (
            (m, found.taken_at(m, view.config.identity.unit, view.now)) for m in found.current
        )
        shared_checks.write(self._status_file, taken)
        self._publisher.status = statuses.describe_folder(view, found)
        return structs.replace(view, status=self.status)

    def _finish(self, view: BackupView) -> None:
        """Publish the result of a poll that had no error."""
        found = view.folder
        if found and view.poll.elected and not found.denial:
            due = max(policy.next_backup_at(view, found), view.now)
            self._publisher.update("scheduler", next_at=due)
        else:
            self._timekeeper.set(backup_failed_at=0.0)
        outcome = self.status.scheduler
        is_failing = self._timekeeper.timers.backup_failed_at
        self._publish_outcome(outcome if is_failing else statuses.succeed(outcome))

    def _is_outage(self, error: Exception) -> bool:
        """Return whether an error only shows that the cluster or this unit's member is down.

        A member that runs but does not respond to the keeper is no outage. It may be the keeper's
        certificate that is wrong, and then nothing else would report the missing backups.
        Nor is a backup that times out right after a successful poll, because it may do so forever.
        """
        if (
            isinstance(error, errors.NoQuorumError)
            and not self._timekeeper.timers.backup_failed_at
        ):
            return True
        return isinstance(error, errors.EtcdError) and self._host.etcd.is_down()

    def _pause(self, reason: str) -> float:
        """Report why no backup can be attempted, and return the seconds until the next step."""
        self._timekeeper.set(backup_failed_at=0.0)
        self._publish_outcome(
            statuses.pause(self.status.scheduler, reason, self._host.clock.time())
        )
        return POLL_INTERVAL

    def _fail(self, message: str) -> None:
        log.warning("Error in the backup scheduler, which will try again: %s", message)
        self._publish_outcome(statuses.fail(self.status.scheduler, message))

    def _publish_outcome(self, outcome: SchedulerStatus) -> None:
        self._publisher.publish(structs.replace(self.status, scheduler=outcome))


@contextlib.contextmanager
def _optional(work: str, level: int) -> Generator[None]:
    """Log a failure of work that loses nothing, and that is tried again later."""
    try:
        yield
    except RemoteError as error:
        log.log(level, "Cannot %s: %s", work, error)
