"""Rebuilding a revision from a backup and the archive."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING, NoReturn

import pytest

from backup.catalog.signing import Keys
from backup.pitr import archive, rebuild
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from cluster.model.generation import PointInTime
from support import memory_store

if TYPE_CHECKING:
    import pathlib


class Recorded(archive.Archive):
    """An archive that fails the test if a segment is downloaded."""

    def __init__(self, *segments: archive.Segment) -> None:
        self.segments = segments

    def list_segments(self, _: int | None = None) -> tuple[archive.Segment, ...]:
        return self.segments

    def download(self, *_: object) -> NoReturn:
        raise AssertionError("the disk would be full")


@pytest.mark.parametrize("known", [True, False])
def test_rebuild_uses_only_planned_segments(tmp_path: pathlib.Path, known: bool):
    """This also holds if the plan was made before the application had signing keys."""
    keys, size = Keys().rotated(1.0), shutil.disk_usage(tmp_path).free
    ours = archive.Segment(7, 11, 16, 1.0, 2.0, "0" * 32, size=size).signed(keys, 2.0)
    forged = archive.Segment(7, 11, 99, 1.0, 2.0, "0" * 32, size=size)
    base, digest = memory_store.add(memory_store.Store(), 3, 10), archive.chain_digest([ours])
    if not known:
        digest = archive.chain_digest([forged])
    point = PointInTime(revision=16, segments=digest)
    with pytest.raises(RemoteError, match="Free some space"):
        rebuild.rebuild(tmp_path / "db", base, point, Recorded(ours, forged), keys)


def test_full_disk_fails_before_download(
    tmp_path: pathlib.Path,
):
    free = shutil.disk_usage(tmp_path).free
    way = [archive.Segment(7, n, n, 1.0, 2.0, "0" * 32, size=free // 4) for n in range(11, 17)]
    base = memory_store.add(memory_store.Store(), 3, 10)
    point = PointInTime(revision=16, segments=archive.chain_digest(way))
    with pytest.raises(RemoteError, match="Free some space") as refused:
        rebuild.rebuild(tmp_path / "db", base, point, Recorded(*way))
    assert refused.value.kind is error_map.Kind.FULL
