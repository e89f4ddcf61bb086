"""Gives a folder the week of backups and segments that precedes its first real backup.

The manifests and the names of the segments are signed. The last day's segments hold changes. The
older segments and the snapshots have one byte of content, because no measured command reads them.

As a program, this runs on a unit with that unit's Python. It serves an S3 bucket on loopback, and
fills it whenever the file `REQUEST` appears with the number of changes for each segment.
"""

from __future__ import annotations

import pathlib
import tempfile
import time
from typing import TYPE_CHECKING

from msgspec import structs

from backup import keeper_files
from backup.catalog import listing, manifest
from backup.pitr import archive
from benchmarks.support import counted_store
from etcd.changelog import segment
from support import watch_messages

if TYPE_CHECKING:
    from collections.abc import Iterator

    from backup.catalog.manifest import Manifest
    from backup.catalog.signing import Keys

SEGMENTS = 60_000
BACKUPS = 450
PORT = 9000
REQUEST = pathlib.Path("/run/fill-store")
_INTERVAL = 10  # seconds between segments
_DAY = 86400 // _INTERVAL  # segments
_FILLER = b"x"

type Objects = dict[str, tuple[bytes, float]]
"""The content and the Unix time of each object, by its name."""


def build(first: Manifest, keys: Keys, changes: int) -> Objects:
    """Return the objects that lead up to the backup `first`, with `changes` in each segment."""
    return dict([*_build_segments(first, keys, changes), *_build_backups(first, keys, changes)])


def _build_segments(
    first: Manifest, keys: Keys, changes: int
) -> Iterator[tuple[str, tuple[bytes, float]]]:
    with tempfile.TemporaryDirectory() as folder:
        for age in reversed(range(SEGMENTS)):
            last = first.revision - age * changes
            ended = int(first.taken_at) - age * _INTERVAL
            name = archive.Segment(
                first.cluster_id, last - changes + 1, last, ended - _INTERVAL, ended, f"{age:032x}"
            )
            content = _FILLER
            if age < _DAY:
                content, sha256 = _write_segment(pathlib.Path(folder, "segment"), name, first)
                name = structs.replace(name, digest=sha256[:32])
            yield f"{archive.FOLDER}/{name.signed(keys, ended).name}", (content, ended)


def _write_segment(path: pathlib.Path, name: archive.Segment, of: Manifest) -> tuple[bytes, str]:
    writer = segment.SegmentWriter(path, name.cluster_id, name.first - 1)
    for revision in range(name.first, name.last + 1):
        event = watch_messages.put(revision, b"/filler/%d" % (revision % 1000), b"v" * 100)
        writer.add(int(name.ended * 1e9), watch_messages.response(event, cluster_id=of.cluster_id))
    header = segment.Header(of.cluster_id, 1, of.etcd_version, of.generation, of.token)
    _, sha256 = writer.finish(header)
    return path.read_bytes(), sha256


def _build_backups(
    first: Manifest, keys: Keys, changes: int
) -> Iterator[tuple[str, tuple[bytes, float]]]:
    for number in range(1, BACKUPS):
        age = number * SEGMENTS // (BACKUPS - 1)
        at = first.taken_at - age * _INTERVAL
        revision = first.revision - age * changes
        backup_id = manifest.new_id(at, first.generation, revision)
        backup = structs.replace(
            first,
            id=backup_id,
            file=backup_id + manifest.SUFFIXES[first.compression],
            stored_size=len(_FILLER),
            revision=revision,
            highest_revision=revision,
            compacted=revision,
            taken_at=at,
            verified_at=at,
        )
        yield f"{listing.SNAPSHOTS}/{backup.file}", (_FILLER, at)
        yield f"{listing.SNAPSHOTS}/{backup_id}.json", (backup.to_json(keys, at).encode(), at)


def main() -> None:
    """Serve the bucket, and replace the added objects at each request."""
    added: Objects = {}
    with counted_store.serve(PORT) as store:
        while True:
            time.sleep(0.2)
            if not REQUEST.exists():
                continue
            for name in added:
                del store.objects[name]
            config = keeper_files.INPUTS.read().config
            first = config.storage.catalog(store.remote).read().manifests[-1]
            week = build(first, config.storage.signing_keys(), int(REQUEST.read_text()))
            added = {f"{config.storage.folder}/{name}": each for name, each in week.items()}
            store.objects.update(added)
            REQUEST.unlink()


if __name__ == "__main__":
    main()
