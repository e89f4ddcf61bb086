"""The keeper's round of backups: taken on schedule, proven, and thinned out.

All units run it, and the one that holds a key in etcd works (`keeper.holder`).
"""

from __future__ import annotations

import contextlib
import dataclasses
import logging
import pathlib
import shutil
import time
from typing import TYPE_CHECKING, Any

import errors
from backup import archiver_status, create, keeper_files, schedule
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.pitr import auth_history
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from cluster.model.view import Fault
from etcd.changelog import auth
from etcd.client.api import Client
from etcd.faults import fault_reports
from etcd.server import service
from keeper.backups import paced, verifier
from keeper.backups import retention as backups_retention
from keeper.backups.archiver_supervisor import Archiving
from keeper.backups.election import Holder
from keeper.backups.replicator import Copying, Order
from keeper.backups.verifier import Proving
from machine import juju_exec

if TYPE_CHECKING:
    from collections.abc import Callable


log = logging.getLogger("etcd-keeper")

CACHE = pathlib.Path("/var/lib/etcd-keeper/manifests")
_LOOK = 5.0  # seconds between two looks at etcd and at the configuration
_LIST = (60.0, 600.0)  # seconds between two looks at the remote, at least and at most
_SWEEP = 3600.0  # seconds between two looks for what broken uploads left
_PAUSE = 60.0  # seconds at most between two looks while nothing answers
_WRITE = 15.0  # seconds after which numbers that always move are written down
_CLOSED = "the restored cluster is closed until it is confirmed; backups go on after that"
_DIVERGED = "this unit's data differs from the majority's, so another unit takes the backups"
_ERRORS = (errors.EtcdError, RemoteError, OSError)


class Keeper:
    """The loop's state between two looks."""

    def __init__(
        self,
        config: pathlib.Path = keeper_files.CONFIG,
        status: pathlib.Path = keeper_files.STATUS,
        cache: pathlib.Path = CACHE,
        lock: pathlib.Path = create.LOCK,
        wake: Callable[[], object] = juju_exec.wake_now,
        closed: Callable[[], bool] = service.is_closed,
    ) -> None:
        """Begin with nothing known.

        Args:
            config: the charm's file.
            status: the keeper's file.
            cache: directory for manifests.
            lock: keeps snapshots apart from defragmentation.
            wake: runs the charm when it has something to tell, by default through systemd.
            closed: whether this unit's etcd takes no clients, and the keeper is one.
        """
        self._config_file = config
        self._status_file = status
        self._cache = cache
        self._full = False  # the disk of that directory is
        self._lock = lock
        self._wake = wake
        self._closed = closed
        self._text: str = ""
        self._config: keeper_files.Config | None = None
        self._remote: rclone.Remote | None = None
        self._holder = Holder()
        self._archiving = Archiving(status.with_name(archiver_status.FILE.name))
        self._copying = Copying(cache.with_name("copies"))
        self._listing = Listing(())
        self._listed = 0.0
        self._swept = 0.0
        self._cluster, self._version = 0, ""  # as this unit's member has them
        self._proving = Proving()
        self._fewest = 0  # backups that retention does not keep, since some went last
        self._failed = 0.0
        self._owed = False  # a backup that was due has failed
        self._looked = 0.0
        self._sealed = False
        self._told = ""
        self._written = 0.0
        self._lasting: keeper_files.Status | None = None  # what was written, but for what moves
        self.status = keeper_files.Status.read(status)

    def step(self) -> float:
        """Look once, and do what is due; answers seconds until the next look."""
        now = time.time()
        self._mind_clock(now)
        try:
            config = self._read_config()
            if config is None or config.off:
                self.close()
                off = {"error": "", "proof_error": "", "failures": 0, "interval": 0.0}
                self._say(now, role="off", archive_since=0.0, **off)
                return _LOOK
            if self._closed():
                self._archiving.close()
                self._proving.close()
                self._holder.disconnect()
                self._say(now, role="blind", error=_CLOSED, failures=0)
                return _LOOK
            if fault_reports.read(fault_reports.DATA).fault is Fault.DIVERGED:
                self.close()
                self._say(now, role="blind", error=_DIVERGED, failures=0)
                return _LOOK
            if self.status.role == "off":  # the first look at a remote may take minutes
                self._say(now, role="candidate")
            return self._attend(config, now)
        except _ERRORS as error:
            self._fail(now, str(error))
            wait = schedule.retry(self._failed, self.status.failures, _PAUSE) - self._failed
            return min(wait, _PAUSE)
        except ValueError as error:
            self._say(now, role="blind", error=str(error))
        except Exception as error:  # a loop that died could not tell
            log.exception("unexpected")
            self._fail(now, f"the keeper failed ({error!r}): see `journalctl -u etcd-keeper`")
        return _LOOK

    def _mind_clock(self, now: float) -> None:
        """Forget what was noted by a clock that was set back since: it would be waited for."""
        if now < self._looked - schedule.SKEW:
            self._listed = self._swept = self._failed = self._proving.after = 0.0
            self._written = 0.0
            self._holder.forget_times()
        self._looked = now

    def close(self) -> None:
        """Let go of the key and of the connections."""
        self._archiving.close()
        self._proving.close()
        self._copying.close()
        self._holder.close()

    # Looking

    def _read_config(self) -> keeper_files.Config | None:
        try:
            text = self._config_file.read_text()
        except FileNotFoundError:
            return None
        if text != self._text:
            self._holder.disconnect()
            mark = self._config.mark if self._config else ""
            begins, self._text, self._config = self._config is None, text, None
            self._listed, self._failed = 0.0, 0.0
            self._config = keeper_files.Config.from_json(text)
            self._sealed = bool(self._config.keys)
            if self._config.mark != mark:
                self._proving.close()  # what the other remote has is of no interest any more
            if begins:  # later on a copy may be under way there
                verifier.clear(self._config)  # of one that was killed
                shutil.rmtree(self._config.own_workdir, ignore_errors=True)
            self._remote = None
        if self._config is None:
            raise ValueError("the keeper's configuration cannot be used")
        return self._config

    def _attend(self, config: keeper_files.Config, now: float) -> float:
        client = self._holder.connect(config, now)
        here = client.status(config.local)
        voters = [m for m in client.members(linearizable=False).members if not m.learner]
        self._cluster, self._version = here.cluster_id, here.version
        held, full = self._holder.elected(voters, here, now)
        if usurper := self._holder.usurper():
            self._say(now, usurper=usurper, usurped_at=now)
        if ended := self._proving.ended():
            self._say(now, **ended)
        self._look_at_remote(config, now, held=held, anew=bool(ended))
        if not held or self.status.foreign:
            self._proving.close()
        alone = held and not self._holder.place and not self.status.foreign
        self._archiving.follow(config, self._newest() if alone else None)
        if not self.status.foreign:
            self._archiving.upload_leftovers(config)
        retention = backups_retention.retention(config)
        order = Order(config, self._listing, retention, self._cluster, alone)
        self._say(now, **self._copying.follow(order, now))
        self._say(
            now,
            role="holder" if held else "candidate",
            holder=config.member if held else self._holder.name(),
            interval=config.interval,
            revision=client.revision(),
            full=full,
            error="" if self.status.error in (_CLOSED, _DIVERGED) else self.status.error,
        )
        if not held:
            # Who holds the key skips a backup that would hold nothing new, and tells nobody.
            skipped = now - self.status.covered_at(now) >= config.interval and self._same(now)
            unchanged = now if skipped else self.status.unchanged_at
            # Whatever did not answer before has answered now. The rest is the holder's to tell.
            told = {"proof_error": "", "hindered": "", "stays": ""}
            self._succeed(now, unchanged_at=unchanged, overdue=0, overdue_at=0.0, **told)
            return _LOOK
        return self._keep(config, client, now)

    def _catalog(self, config: keeper_files.Config) -> Catalog:
        cache = config.own_workdir / "manifests" if self._full else self._cache
        return config.catalog(self._root(config), cache)

    def _root(self, config: keeper_files.Config) -> rclone.Remote:
        if self._remote is None:
            self._remote = config.root()
        return self._remote

    def _look_at_remote(
        self, config: keeper_files.Config, now: float, *, held: bool, anew: bool = False
    ) -> None:
        """List what is there, from time to time and where a proof may have written `anew`."""
        wait = min(max(config.interval, _LIST[0]), _LIST[1])
        if self._listed and now - self._listed < wait and not anew:
            return
        create.sweep(pathlib.Path(config.workdir))  # of what killed actions left
        try:  # a remote that is slow takes longer than the key lives
            with self._holder.holding() if held else contextlib.nullcontext():
                found = self._catalog(config).read()
        except RemoteError as error:
            if error.kind is error_map.Kind.FULL and not self._full:
                log.warning("%s: manifests are kept beside the data now", error)
                self._full = True  # the data, and backups, may have another disk
                self._look_at_remote(config, now, held=held, anew=anew)
                return
            if not self._listed or error.kind is not error_map.Kind.FULL:
                raise
            log.warning("%s: what was there before counts", error)
            found = self._listing
        self._adopt(found, now)

    def _adopt(self, listing: Listing, now: float) -> None:
        listing = dataclasses.replace(listing, needed=self._needed)
        self._listing, self._listed = listing, now
        newest = self._newest()
        same = newest is not None and newest.id == self.status.newest
        proven = listing.proven if self._sealed else listing.guarded
        proven_at = self._at(proven, now) if proven else 0.0
        newer = proven is not None and proven.id != self.status.proven
        newer = newer and proven_at > self.status.proven_at
        rolled = listing.archive_proven
        # What the archive needs only the one knows that takes the backups, and removes them.
        holds = self.status.role == "holder"
        overdue = (
            len(listing.doomed(backups_retention.retention(self._config), now)) if holds else 0
        )
        since = self.status.overdue_at if overdue else 0.0
        if overdue and not (since and 0 < self._fewest <= overdue):
            self._fewest, since = overdue, now
        self.status = dataclasses.replace(
            self.status,
            count=len(listing.manifests),
            newest=newest.id if newest else "",
            newest_at=self._at(newest, now) if newest else 0.0,
            newest_revision=newest.revision if newest else 0,
            newest_seconds=newest.duration if newest else 0.0,
            unchanged_at=self.status.unchanged_at if same else 0.0,
            proven=proven.id if proven else "",
            proven_at=proven_at,
            # Whichever unit proved that one: the backup that failed is not the newest any more.
            proof_error="" if newer else self.status.proof_error,
            hindered="" if newer else self.status.hindered,
            archive_proven_at=self._at(rolled, now) if rolled else 0.0,
            window_since=self._archiving.since,
            archive_since=self._archive_since(now),
            problems=listing.problems,
            unsealed=len(listing.manifests) - len(listing.authentic),
            overdue=overdue,
            overdue_at=since,
            foreign=self._foreign(),
        )

    @property
    def _needed(self) -> frozenset[str]:
        """The ids of backups that stay whatever retention says."""
        return self._archiving.needed | self._proving.reads

    def _archive_since(self, now: float) -> float:
        """When there was last no backup to which the archive could lead from one before."""
        if self._config is None or not self._config.archive_interval:
            return 0.0
        revisions = {m.revision for m in self._listing.manifests if m.cluster_id == self._cluster}
        return now if len(revisions) < 2 else self.status.archive_since or now

    def _foreign(self) -> str:
        """Why nothing may be written to the folder, "" when it may."""
        config = self._config
        if config is None:
            return ""
        return config.claimant.refused(self._listing, config.folder, self._cluster)

    def _at(self, manifest: Manifest, now: float) -> float:
        """When a backup was taken: of this unit's own, this unit's clock tells its age best."""
        own = self._config is not None and manifest.taken_by == self._config.unit
        if own and manifest.taken_at <= now + schedule.SKEW:
            return manifest.taken_at
        return self._listing.at(manifest)

    def _newest(self) -> Manifest | None:
        """The newest backup of the cluster as it is now, not of what it was restored from."""
        mine = (m for m in self._listing.manifests if m.cluster_id == self._cluster)
        return next(mine, None)

    def _same(self, now: float) -> bool:
        """Whether nothing was written since the newest backup, and that one is ours."""
        newest = self._newest()
        if newest is None or not self._is_ours(newest):
            return False
        if newest.id == self._proving.refuted and newest.proven_at is None:
            return False  # it is there, and no backup
        here = self._cluster, self.status.revision
        before = newest.cluster_id, newest.revision
        return schedule.unchanged(before, here, self._at(newest, now), now)

    # Working, as the holder

    def _keep(self, config: keeper_files.Config, client: Client, now: float) -> float:
        if self.status.foreign:
            self._succeed(now)  # nothing failed, and nothing is tried
            return _LOOK
        if self._failed and not self._owed:
            self._succeed(now)  # what did not answer answers again: the schedule goes on
        due = self._due(config, now)
        self._say(now, next_at=max(due, now))
        if now < due:
            if self._archiving.thins:
                self._thin(config)
            self._prove_if_due(config)
            return min(max(due - time.time(), 0.1), _LOOK)
        if self.status.full and self._listed < now:
            self._adopt(self._catalog(config).read(), now)  # somebody before may have been there
            if now < self._due(config, now):
                return 0.1
        newest = self._newest()
        taken = self._at(newest, now) if newest else 0.0
        enough = newest and newest.is_of(self._version) and self._same(now)
        # Enabling authentication creates no revision.
        enough = enough and newest and not auth.differs(client, auth_history.state_of(newest))
        if enough and not self._archiving.wants(taken):
            log.info("nothing changed since %s", newest.id if newest else "")
            self._succeed(now, unchanged_at=now)
            if self.status.overdue:  # retention is another one now, or left off at many
                self._thin(config)
            return _LOOK
        self._owed = True
        self._say(now, **self._proving.make_way())
        with self._holder.holding():
            self._claim(config)
            self._back_up(config, client)
        self._thin(config)
        return 0.1

    def _due(self, config: keeper_files.Config, now: float) -> float:
        """When the next backup is due, seconds since the epoch."""
        newest = self._newest()
        times = (self._at(newest, now), self.status.unchanged_at) if newest else ()
        due = (
            schedule.due(
                schedule.last(times, now), config.interval, f"{self._cluster:x}", config.cron
            )
            or 0.0
        )
        if newest and self._archiving.wants(self._at(newest, now)):
            due = min(due, now)
        if self._failed:
            due = schedule.retry(self._failed, self.status.failures, config.interval)
        return due + self._holder.place * max(_LIST[0], config.interval / 2)

    def _claim(self, config: keeper_files.Config) -> None:
        """Write down that the folder is this application's, where that is news."""
        owner = config.claimant.owner(self._cluster)
        if config.application and self._listing.owner != owner:
            self._catalog(config).claim(owner)
            self._listing = dataclasses.replace(self._listing, owner=owner, claimed=True)

    def _back_up(self, config: keeper_files.Config, client: Client) -> None:
        manifest = paced.back_up(config, client, self._root(config), self._cache, self._lock)
        log.info("%s stored in %.1f s", manifest.id, manifest.duration)
        self._adopt(self._listing.having(manifest), self._listed)
        self._succeed(time.time())

    def _thin(self, config: keeper_files.Config) -> None:
        """Remove what retention does not keep; a failure here loses nothing and is tried again."""
        if backups_retention.waits(config):
            return
        try:
            with self._holder.holding():
                self._remove_old(config, self._catalog(config))
        except RemoteError as error:
            log.warning("old backups were not removed: %s", error)

    def _remove_old(self, config: keeper_files.Config, catalog: Catalog) -> None:
        self._archiving.thin(config, self._listing, self._root(config))
        self._adopt(self._listing, self._listed)
        retention = backups_retention.retention(config)
        if not self._listing.doomed(retention, time.time()) and not self._sweeps():
            self._say(time.time(), stays="")
            return
        # Others may have been at it: decide on what is there now.
        listing = dataclasses.replace(catalog.read(), needed=self._needed)
        if config.claimant.refused(listing, config.folder, self._cluster):
            self._adopt(listing, time.time())
            return
        doomed = listing.doomed(retention, time.time())
        removed, stays = backups_retention.remove(catalog, listing, doomed, config.interval)
        self._adopt(listing.without(removed), time.time())
        self._say(time.time(), stays=stays)
        catalog.sweep(listing.leftovers)

    def _sweeps(self) -> bool:
        """Whether it is time to look for what broken uploads left."""
        if time.time() - self._swept <= _SWEEP:
            return False
        self._swept = time.time()
        return True

    def _prove_if_due(self, config: keeper_files.Config) -> None:
        """Have our newest backup proven when its turn has come."""
        mine = [m for m in self._listing.manifests if m.cluster_id == self._cluster]
        ours = [m for m in mine if self._is_ours(m)]
        if ours and self._holder.place and ours[0].taken_by != config.unit:
            return  # who took it proves it
        if ours and not ours[0].is_of(self._version):
            return  # another minor version may refuse a good one: the next is of this one
        if self._proving.due(config, ours, proven=bool(self.status.proven)):
            self._proving.begin(config, self._listing, ours[0])

    def _is_ours(self, manifest: Manifest) -> bool:
        """Whether this application wrote it, where that can be told: a proof tells nothing of it.

        Anybody can lay a snapshot there that restores well, of a revision that no member knows.
        """
        return manifest.id in self._listing.authentic or not self._sealed

    # Telling

    def _succeed(self, now: float, **changes: Any) -> None:
        self._failed, self._owed = 0.0, False
        self._say(now, failures=0, error="", **changes)

    def _fail(self, now: float, sentence: str) -> None:
        log.warning("%s", sentence)
        self._failed = time.time()
        holder = self.status.role == "holder"
        failures = self.status.failures + 1 if holder else self.status.failures
        role = "holder" if holder else "blind"
        self._say(now, role=role, error=sentence, failures=max(failures, 1))

    def _say(self, now: float, **changes: Any) -> None:
        """Write the status, and wake the charm when it is another one for `juju status`."""
        unit = self._config.unit if self._config else self.status.unit
        self.status = dataclasses.replace(self.status, at=now, unit=unit, **changes)
        lasting = dataclasses.replace(self.status, at=0.0, revision=0, next_at=0.0)
        trouble = self.status.trouble(now) or self._archiving.trouble(now)
        news = bool(trouble) != bool(self._told)
        if news or lasting != self._lasting or now - self._written > _WRITE:
            self._written, self._lasting = now, lasting  # whoever is woken reads it
            try:
                keeper_files.write(self._status_file, self.status.to_json())
            except OSError as error:  # a full disk: the data, and backups, may have another
                log.warning("%s is not written: %s", self._status_file, error.strerror)
        if news and self._config:
            with contextlib.suppress(errors.EtcdError):
                self._wake()
        self._told = trouble
