"""Restore a snapshot by turning the file itself into the new member's database.

`etcdutl snapshot restore` copies the whole snapshot and then scans the copy several times. That
takes as long as a download, and competes for the disk with the member that is still serving. Yet
the tool changes only a few small buckets: the member list, the raft position and the revision.

So the tool is given an *extract* instead: a database with all of the snapshot's buckets, but only
the last row of the `key` bucket, from which the tool reads the revision. The tool restores the
extract and writes the WAL as usual. Its changes are then applied to the snapshot file, which takes
the place of the restored extract. The result holds the same rows as after a normal restore.
"""

from __future__ import annotations

import itertools
import shutil
from typing import TYPE_CHECKING

import errors
import progress
from etcd.offline import snapshot
from etcd.storage import bbolt, bbolt_writer
from etcd.storage.bbolt import FormatError
from machine import files

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable

_KEYS = b"key"  # the bucket with a row for each revision of each key


def restore(
    path: pathlib.Path,
    directory: pathlib.Path,
    run_restore: Callable[[pathlib.Path, pathlib.Path], object],
) -> None:
    """Restore a snapshot into a new data directory, which appears only when it is complete.

    A database with unknown buckets is restored in the normal way, by copying it.

    Args:
        path: a private, verified copy of a snapshot, on the same file system as `directory`. It
            may be changed or moved even if the restore fails, so it must not be used again.
        directory: the new `--data-dir`. It must not exist.
        run_restore: runs `snapshot.restore` for a file and a directory, without the hash check.

    Raises:
        errors.EtcdError: the snapshot is damaged, or `run_restore` failed.
        OSError: reading or writing failed.
    """
    workdir = directory.with_name(f"{directory.name}.work")
    extract, restored = workdir / "extract.db", workdir / "data"
    database = restored / "member" / "snap" / "db"
    files.remove(workdir)
    workdir.mkdir(mode=0o700)
    try:
        if _has_known_buckets(path):
            _write_extract(path, extract)
            run_restore(extract, restored)
        # A future version of the tool could add a bucket, so check its result too.
        if not (database.exists() and _has_known_buckets(database)):
            run_restore(path, directory)
            return
        _apply_changes(database, path)
        snapshot.check_pages(path)  # The tool has not read the keys yet.
        path.chmod(0o600)
        with progress.phase("Writing the database to disk"):
            files.fsync(path)
        files.rename(path, database)
        files.rename(restored, directory)
    except FormatError as error:
        raise errors.BadHashError(f"{path} is damaged: {error}") from error
    finally:
        shutil.rmtree(workdir, ignore_errors=True)


def _has_known_buckets(path: pathlib.Path) -> bool:
    with bbolt.File(path) as file:
        return {name for name, _ in file.items(file.page(file.meta.root))} == bbolt.ETCD_BUCKETS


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
            pairs = itertools.zip_longest(old.items(old.bucket(name)), new.items(new.bucket(name)))
            if any(before != after for before, after in pairs):
                editor.replace(name, new.items(new.bucket(name)))
        last = old.last(old.bucket(_KEYS))
        # Raising the revision adds a row at the end.
        if added := [row for row in new.items(new.bucket(_KEYS)) if row != last]:
            keys = editor.open_right_edge(_KEYS)
            for row in added:
                keys.append(*row)
