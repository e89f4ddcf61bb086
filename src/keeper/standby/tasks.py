"""The two tasks that keep a standby unit current. Both do nothing on any other unit.

`follow_archive` runs every few seconds. `follow_backups` can take hours, so it has its own thread.
"""

from __future__ import annotations

import contextlib
import math
import pathlib
import threading
import time
from collections.abc import Callable
from typing import Any

from msgspec import structs

import errors
from backup import keeper_files, verify
from backup.host import REAL, BackupHost
from backup.remote.error_map import RemoteError
from backup.standby import credentials, mirror
from backup.standby import status as standby_status
from backup.standby import status as statuses
from backup.standby.follower import Follower
from backup.standby.survey import PrimarySurvey
from backup.standby.tracker import SegmentTracker
from machine.waiting import Backoff, DutyCycle

_IDLE = 5.0  # seconds between checks while there is nothing to do
_LIST_INTERVAL = 60.0  # seconds between listings of the backups
_RETRY = (30.0, 3600.0)  # seconds before a failed download or proof is repeated: first, maximum
_ERRORS = (RemoteError, errors.EtcdError, OSError)


def _build_follower(
    storage: keeper_files.Storage, workspace: keeper_files.Workspace, host: BackupHost = REAL
) -> Follower | None:
    """Return a follower for the current configuration, or None if this is no standby."""
    with contextlib.suppress(RemoteError):
        if primary := credentials.parse(storage.read_secrets().primary):
            workdir = pathlib.Path(workspace.workdir)
            return Follower(host.store.primary(storage), primary, workdir, host.snapshots)
    return None


class StandbyTasks:
    """Follows the primary in the keeper's secrets, and writes the standby's status."""

    def __init__(
        self,
        trigger_hook: Callable[[], object],
        status: pathlib.Path = standby_status.FILE.path,
        host: BackupHost = REAL,
    ) -> None:
        self._host = host
        self._trigger_hook = trigger_hook
        self._status_file = standby_status.FILE.at(status)
        self._lock = threading.Lock()
        self._survey: PrimarySurvey | None = None
        self._tracker = SegmentTracker()
        self._listed_at = self._retry_at = -math.inf
        self._backoff = Backoff(*_RETRY)
        self._duty = DutyCycle()  # A large archive can make every poll slow.
        self._damaged: set[str] = set()
        self._shortfall = ""
        self._reported: object = None
        self.status = self._status_file.read()

    def follow_archive(self, inputs: keeper_files.Inputs) -> float:
        """Download the newest changes, and return the seconds until the next call."""
        follower = _build_follower(inputs.config.storage, inputs.config.workspace, self._host)
        if follower is None:
            return _IDLE
        began = time.monotonic()
        earlier = self._survey
        # A shortfall usually ends with a new backup, so look for one more often then.
        period = _LIST_INTERVAL if self.status.backup and not self._shortfall else _IDLE
        in_full = began - self._listed_at >= period
        pause = min(follower.primary.interval / 2, _LIST_INTERVAL)
        if self._shortfall or self.status.remote_error:
            self._tracker.doubt()
        try:
            cache = self._status_file.path.with_name(keeper_files.MANIFEST_CACHE.name)
            self._survey = survey = follower.survey(
                None if in_full else earlier, cache, self._tracker
            )
            follower.fetch_changes(survey)
        except _ERRORS as error:
            self._listed_at = -math.inf
            self._update(remote_error=str(error))
            return pause
        self._listed_at = began if in_full else self._listed_at
        self._report(inputs, follower, survey, earlier)
        taken = time.monotonic() - began
        return max(pause - taken, self._duty.rest_after(taken))

    def _report(
        self,
        inputs: keeper_files.Inputs,
        follower: Follower,
        survey: PrimarySurvey,
        earlier: PrimarySurvey | None,
    ) -> None:
        point = follower.mirror.point()
        notice = survey.notice
        primary = follower.primary
        shortfall = survey.shortfall(point) if point else ""
        if point is None and not survey.listing.signed:
            shortfall = f"the folder {primary.folder} has no backup signed by the primary"
        if primary.lacks_update(notice):
            shortfall = shortfall or credentials.MISSING_UPDATE
        config = inputs.config
        rival = survey.describe_rival(
            inputs.role.promotion, config.identity.application, config.identity.model
        )
        # Segments can arrive out of order, so one poll is not enough to report a gap.
        before = self._shortfall
        self._shortfall = shortfall
        wrote = earlier is not None and survey.last_written > earlier.last_written
        newest = survey.newest_backup()
        self._update(
            etcd_version=newest.storage_version if newest else "",
            interval=primary.interval,
            backup=point.base.id if point else "",
            revision=point.revision if point else 0,
            restorable_at=mirror.complete_until(point) if point else 0.0,
            primary_seen_at=time.time() if wrote else self.status.primary_seen_at,
            remote_error="",
            shortfall=rival or (before and shortfall),
            export_outdated=primary.needs_export(notice),
            key_warning=primary.key_warning(time.time()),
        )

    def follow_backups(self, inputs: keeper_files.Inputs) -> float:
        """Fetch a newer backup and prove the newest state, if either is due."""
        follower = _build_follower(inputs.config.storage, inputs.config.workspace, self._host)
        survey = self._survey
        if follower is None or survey is None or time.monotonic() < self._retry_at:
            return _IDLE
        fetched = self._fetch_backup(follower, survey)
        due = abs(time.time() - self.status.proven_at) >= statuses.PROOF_INTERVAL
        if (fetched or due or self.status.proof_error) and follower.mirror.point():
            self._prove(follower, survey)
        return _IDLE

    def _fetch_backup(self, follower: Follower, survey: PrimarySurvey) -> bool:
        """Download the wanted backup, and return whether the mirror has a new one."""
        wanted = survey.wanted_backup(follower.mirror.point(), self._damaged)
        if wanted is None:
            return False
        try:
            follower.fetch_backup(wanted)
        except _ERRORS as error:
            if verify.is_damage(error):
                self._damaged.add(wanted.id)
            else:
                self._back_off()
            self._update(backup_error=f"cannot use backup {wanted.id}: {error}")
            return False
        if all(wanted.id > each for each in self._damaged):
            self._update(backup_error="")
        return True

    def _prove(self, follower: Follower, survey: PrimarySurvey) -> None:
        with contextlib.suppress(*_ERRORS):  # `follow_archive` reports such an error.
            follower.fetch_changes(survey)
        try:
            follower.prove()
        except _ERRORS as error:
            self._back_off()
            self._update(proof_error=str(error))
        else:
            self._backoff.reset()
            self._update(proof_error="", proven_at=time.time())

    def _back_off(self) -> None:
        self._retry_at = time.monotonic() + self._backoff.next_delay()

    def _update(self, **changes: Any) -> None:
        """Write the status, and trigger a hook if the unit's Juju status must change."""
        with self._lock:
            self.status = status = structs.replace(self.status, **changes)
            self._status_file.write(status)
            # Compare only the first word, because the rest can contain a changing number.
            kind = status.problem(time.time()).partition(" ")[0]
            flags = bool(status.backup), bool(status.proven_at), status.export_outdated
            state = (kind, status.etcd_version, *flags)
            if state != self._reported:
                self._reported = state
                self._trigger_hook()
