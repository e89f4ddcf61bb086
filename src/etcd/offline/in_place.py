"""Restore a snapshot by turning the file itself into the new member's database.

`etcdutl snapshot restore` copies the whole snapshot and then scans the copy several times. That
takes as long as a download, and competes for the disk with the member that is still serving. Yet
the tool changes only a few small buckets: the member list, the raft position and the revision.

So the tool is given an *extract* instead: a database with all of the snapshot's buckets, but only
the last row of the `key` bucket, which gives the revision. The tool restores the
extract and writes the WAL as usual. Its changes are then applied to the snapshot file, which takes
the place of the restored extract. The result holds the same rows as after a normal restore.
"""

from __future__ import annotations

import concurrent.futures
import fcntl
import pathlib
import shutil
import signal
from collections.abc import Callable

import errors
import progress
from etcd.offline import compaction, snapshot
from etcd.storage import bbolt, bbolt_writer
from etcd.storage.bbolt import FormatError
from machine import files

_KEYS = b"key"  # the bucket with a row for each revision of each key
_COMPACTED = b"finishedCompactRev"


def restore(
    path: pathlib.Path,
    directory: pathlib.Path,
    run_restore: Callable[[pathlib.Path, pathlib.Path], object],
    *,
    compact: bool = False,
) -> None:
    """Restore a snapshot into a new data directory, which appears only when it is complete.

    The file is copied instead if its set of buckets is not the expected one, or if another process
    may have it open.

    Args:
        path: a private, verified copy of a snapshot, on the same file system as `directory`. It
            may be changed or moved even if the restore fails, so it must not be used again.
        directory: the new `--data-dir`. It must not exist.
        run_restore: runs `snapshot.restore` for a file and a directory, without the hash check.
        compact: also run `compaction.finish`, unless the file is copied.

    Raises:
        errors.EtcdError: the snapshot is damaged, or `run_restore` failed.
        OSError: reading or writing failed.
    """
    workdir = directory.with_name(f"{directory.name}.work")
    extract = workdir / "extract.db"
    restored = workdir / "data"
    database = restored / "member" / "snap" / "db"
    files.remove(workdir)
    workdir.mkdir(mode=0o700)
    try:
        path.chmod(0o600)
        in_place = not _may_be_open(path) and _has_known_buckets(path)
        if in_place:
            _write_extract(path, extract)
            run_restore(extract, restored)
            in_place = _has_known_buckets(database)  # A future `etcdutl` could add a bucket.
        if not in_place:
            run_restore(path, directory)
            return
        _apply_changes(database, path)
        if compact:
            compaction.finish(path)
        # The check needs the CPU and the flush needs the disk, so they run at the same time.
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            flush = pool.submit(files.fsync, path)
            snapshot.check_pages(path)  # So far, `etcdutl` has read only the extract.
            with progress.phase("Writing the database to disk"):
                flush.result()
        files.rename(path, database)
        files.rename(restored, directory)
    except FormatError as error:
        raise errors.BadHashError(f"{path} is damaged: {error}") from error
    finally:
        shutil.rmtree(workdir, ignore_errors=True)


def _may_be_open(path: pathlib.Path) -> bool:
    """Return False only if the kernel confirms that no process has the file open.

    An unprivileged process, such as rclone, wrote the file. If that process was compromised and
    kept its descriptor, it could change the live database. Linux grants a write lease only on a
    file that has no other descriptor. The lease ends when the file is closed.
    """
    with path.open("rb") as file:
        try:
            # Another `open` during the lease sends a signal. Choose one that is ignored.
            fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        except OSError:
            return True
    return False


def _has_known_buckets(path: pathlib.Path) -> bool:
    with bbolt.File(path) as file:
        return file.bucket_names() == bbolt.ETCD_BUCKETS


def _write_extract(path: pathlib.Path, extract: pathlib.Path) -> None:
    with bbolt.File(path) as file:
        rows = {name: file.items(file.bucket(name)) for name in sorted(bbolt.ETCD_BUCKETS)}
        last = file.last(file.bucket(_KEYS))
        bbolt_writer.create_like(file, extract, {**rows, _KEYS: [last] if last else []})


def _apply_changes(restored_extract: pathlib.Path, path: pathlib.Path) -> None:
    """Make the changes to the snapshot at `path` that the restore made to its extract."""
    with bbolt.File(restored_extract) as new, bbolt_writer.edit(path) as editor:
        old = editor.file
        for name in sorted(bbolt.ETCD_BUCKETS - {_KEYS}):
            before = old.rows(name)
            after = new.rows(name)
            if name == b"meta":
                # The tool of etcd 3.4 finishes an interrupted compaction, but only in the extract.
                after.pop(_COMPACTED, None)
                after |= {key: value for key, value in before.items() if key == _COMPACTED}
            if before != after:
                editor.replace(name, sorted(after.items()))
        last = old.last(old.bucket(_KEYS))
        # Raising the revision adds a row at the end.
        if added := [row for row in new.items(new.bucket(_KEYS)) if row != last]:
            keys = editor.open_right_edge(_KEYS)
            for row in added:
                keys.append(*row)
