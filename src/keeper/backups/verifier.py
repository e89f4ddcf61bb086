"""Proof of what the remote holds: of a backup, and of the changes since the one before it.

It is made beside everything else the keeper does: a large backup takes hours, in which the next
ones are due. It runs in a thread of its own, which waits for a child to do the work: where that is
killed, the proof ends.
"""

from __future__ import annotations

import dataclasses
import logging
import shutil
import threading
import time
from typing import TYPE_CHECKING

import errors
from backup import keeper_files, schedule, verify, worker
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.pitr import archive
from backup.pitr.recovery_points import Moments
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from backup.verify import HinderedError, ProofError

if TYPE_CHECKING:
    import subprocess
    from collections.abc import Sequence


log = logging.getLogger("etcd-keeper")

_HINDERED = (60.0, 21600.0)  # seconds until a proof that could not be made is tried again
_END = 5.0  # seconds that one which is given up may take to remove its files
_COPIES = 4  # of a database: a proof has two on the disk at once, and so has a backup
_MARGIN = 64 << 20  # bytes to leave free on the disk
_NO_ROOM = "the disk of this unit has no room for a proof beside a backup"


class Proving:
    """The proof that is under way, one at most, and when the next one is made.

    Attributes:
        after: no earlier than then, seconds since the epoch.
        refuted: id of a backup that was found not to be right.
        reads: ids of the backups that the one under way is made from: they stay until it ends.
    """

    def __init__(self) -> None:
        self.after = 0.0
        self.refuted = ""
        self.reads: frozenset[str] = frozenset()
        self._tried = ""
        self._wait = _HINDERED[0]
        self._thread: threading.Thread | None = None
        self._child: subprocess.Popen[bytes] | None = None
        self._given_up = False
        self._crowds = False  # the disk has no room for a backup beside it
        self._error: Exception | None = None

    def due(self, config: keeper_files.Config, ours: Sequence[Manifest], *, proven: bool) -> bool:
        """Whether it is the turn of the first one.

        Args:
            config: what the charm told the keeper.
            ours: this application's backups of the cluster, the newest first.
            proven: any was, ever.
        """
        if self._thread or not ours or ours[0].proven_at is not None or ours[0].id == self._tried:
            return False
        # Whoever took them: another unit before, or an operator.
        since = next((n for n, m in enumerate(ours) if m.proven_at is not None), len(ours))
        return time.time() >= self.after and schedule.prove_now(config.prove_every, since, proven)

    def begin(
        self,
        config: keeper_files.Config,
        listing: Listing,
        manifest: Manifest,
    ) -> None:
        """Prove a backup, and the archive's way to it; `ended` tells what came of that."""
        before = (m for m in listing.manifests if m.cluster_id == manifest.cluster_id)
        base = next((m for m in before if m.revision < manifest.revision), manifest)
        self.reads, self._tried = frozenset({manifest.id, base.id}), manifest.id
        self._given_up, self._child, self._error = False, None, None
        self._crowds = True  # until the disk was looked at
        round_ = (config, listing, manifest)
        self._thread = threading.Thread(target=self._round, args=round_, daemon=True)
        self._thread.start()

    def ended(self) -> dict[str, str]:
        """The fields of `keeper_files.Status` on a proof that ended, once; {} for none."""
        if self._thread is None or self._thread.is_alive():
            return {}
        self._thread, self.reads = None, frozenset()
        if self._given_up:
            return {}
        if self._error:
            return self._judge(self._error)
        self._wait = _HINDERED[0]
        return {"proof_error": "", "hindered": ""}

    def close(self) -> None:
        """Give up the one that is under way, which is made anew another time."""
        if self._thread is None or self._given_up:
            return
        log.info("the proof of %s stops, and begins again later", self._tried)
        self._given_up, self._tried = True, ""
        if self._child:
            self._child.kill()
        self._thread.join(_END)

    def make_way(self) -> dict[str, str]:
        """Give it up where a backup has no room beside it; answers as `ended` does."""
        if self._thread is None or self._given_up or not self._crowds:
            return {}
        self.close()
        self._put_off()
        return {"hindered": _NO_ROOM}

    def _hold(self, child: subprocess.Popen[bytes]) -> None:
        self._child = child
        if self._given_up:
            child.kill()

    def _round(
        self,
        config: keeper_files.Config,
        listing: Listing,
        manifest: Manifest,
    ) -> None:
        try:
            config.own_workdir.mkdir(mode=0o700, parents=True, exist_ok=True)
            free = shutil.disk_usage(config.own_workdir).free
            self._crowds = free < _COPIES * (manifest.full_size or manifest.size) + _MARGIN
            root = config.root()
            catalog = config.catalog(root)
            proven = prove(config, catalog, manifest, self._hold)
            if config.archive_interval:
                listing = listing.having(proven)
                prove_archive(config, root, catalog, listing, proven, self._hold)
        except (errors.EtcdError, RemoteError, OSError) as error:
            if not self._given_up:  # of that, `close` has told
                log.warning("%s could not be proven: %s", manifest.id, error)
            self._error = error
        except Exception as error:  # nobody else would tell
            log.exception("unexpected")
            sentence = f"proving failed ({error!r}): see `journalctl -u etcd-keeper`"
            self._error = HinderedError(sentence)

    def _judge(self, error: Exception) -> dict[str, str]:
        """What hindered a proof may pass, and what it found stays so."""
        if blames(error):
            self.refuted = self._tried
            return {"proof_error": str(error), "hindered": ""}
        if not (isinstance(error, RemoteError) and error.stays):
            self._put_off()
        return {"hindered": str(error)}

    def _put_off(self) -> None:
        """Each try fetches all of it, and what a large one lacks may lack for good."""
        self._tried, self.after = "", time.time() + self._wait
        self._wait = min(2 * self._wait, _HINDERED[1])


def clear(config: keeper_files.Config) -> None:
    """Remove what a proof left that was killed."""
    verify.clear(config.own_workdir / "proof")
    shutil.rmtree(config.own_workdir / "proof-fetched", ignore_errors=True)


def prove(
    config: keeper_files.Config,
    catalog: Catalog,
    manifest: Manifest,
    started: worker.Started | None = None,
) -> Manifest:
    """Restore a backup into an etcd of its own, and write down that it was right.

    Args:
        config: what the charm told the keeper.
        catalog: the cluster's.
        manifest: the backup.
        started: told of the child that does it.

    Raises:
        errors.EtcdError: it is not right, or could not be proven.
        rclone_errors.RemoteError: that cannot be written down.
    """
    began, folder = time.monotonic(), config.own_workdir
    try:
        found = worker.prove(config, manifest, folder / "proof-fetched", folder / "proof", started)
    finally:
        clear(config)
    hashed = (found.hash, found.compacted)
    proven = catalog.mark_proven(manifest, time.time(), found.keys, hashed)
    log.info("%s proven in %.1f s", manifest.id, time.monotonic() - began)
    return proven


def prove_archive(
    config: keeper_files.Config,
    remote: rclone.Remote,
    catalog: Catalog,
    listing: Listing,
    manifest: Manifest,
    started: worker.Started | None = None,
) -> Manifest:
    """Roll the backup before forward to a proven one: both must hold the same.

    Args:
        config: what the charm told the keeper.
        remote: the root that several clusters share.
        catalog: the cluster's.
        listing: what is in it.
        manifest: the proven one.
        started: as for `prove`.

    Returns:
        The manifest, which tells of that proof where it could be made.

    Raises:
        errors.EtcdError: the process for it was ended.
        rclone_errors.RemoteError: the archive does not lead to the same, or cannot be had.
        OSError: there is no room for it.
    """
    ours = [m for m in listing.manifests if m.id in listing.authentic or not config.keys]
    if _is_led_to(ours, manifest):
        return _led_to(catalog, manifest)
    recorded = archive.Archive(remote, config.folder, keys=config.seals())
    found = Moments(listing, recorded.read(manifest.cluster_id))
    way = found.forward(manifest.revision, manifest.cluster_id)
    if way is None or not manifest.hash:
        log.info("the archive does not lead to %s from a backup before", manifest.id)
        return manifest
    began, place = time.monotonic(), config.own_workdir / "proof-fetched"
    try:
        digest = archive.digest(way.segments)
        worker.prove_archive(config, way.base, digest, manifest, place, way.cost, started)
    except ProofError as error:
        if set(way.segments) <= set(recorded.read(manifest.cluster_id)):
            raise
        gone = "changes were removed by archive-retention while the archive was proven"
        raise HinderedError(gone) from error
    finally:
        clear(config)
    log.info("archive proven up to %s in %.1f s", manifest.id, time.monotonic() - began)
    return _led_to(catalog, manifest)


def _is_led_to(ours: Sequence[Manifest], manifest: Manifest) -> bool:
    """Whether the archive led to another backup of the same revision: nothing was written since.

    What led there may be older by now than the archive reaches back.
    """
    here = (manifest.cluster_id, manifest.revision)
    same = (m for m in ours if (m.cluster_id, m.revision) == here and m.id != manifest.id)
    return any(m.archive_proven_at is not None for m in same)


def _led_to(catalog: Catalog, manifest: Manifest) -> Manifest:
    proven = dataclasses.replace(manifest, archive_proven_at=float(int(time.time())))
    catalog.describe_proven(proven)
    return proven


def blames(error: Exception) -> bool:
    """Says something of what the remote holds, and not of the way to it or of this machine."""
    if isinstance(error, RemoteError):
        return error.kind is error_map.Kind.CORRUPT
    return not isinstance(error, (HinderedError, OSError))
