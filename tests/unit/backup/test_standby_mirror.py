"""Which history a standby's mirror keeps after the primary has gone back in time."""

from __future__ import annotations

import copy
import time

import pytest
from msgspec import structs

from backup.catalog.signing import Keys
from backup.standby.mirror import Mirror
from support import memory_store
from support.stored_segments import Line

KEYS = Keys().rotated(1.0)


@pytest.fixture
def mirror(tmp_path) -> Mirror:
    made = Mirror(tmp_path)
    (path := tmp_path / "verified").write_bytes(memory_store.SNAPSHOT)
    made.replace_backup(memory_store.manifest(time.time() - 2000, 10), path)
    return made


def follow(mirror: Mirror, end: int, value: bytes = b"other history") -> list:
    """Mirror one archiver up to revision 30, and then another from 21 to `end`."""
    line = Line(store := memory_store.Store(), KEYS, 10)
    shared = line.add(20)
    other = copy.copy(line)
    other.value = value
    uploaded = [shared, line.add(30), other.add(22, 500), other.add(end), other.add(end + 5)]
    for each in uploaded:
        (path := mirror.path / "download").write_bytes(store.objects[f"here/archive/{each.name}"])
        mirror.add_segment(each, path)
    return [structs.replace(each, stored=second) for second, each in enumerate(uploaded, 1)]


@pytest.mark.parametrize("end", [23, 30, 50])
def test_later_history_is_left_out(mirror, end):
    listed = follow(mirror, end)
    mirror.keep_first_history(listed)
    assert list(mirror.point().segments) == listed[:2]


def test_archiver_that_repeats_the_same_writes_is_followed(mirror):
    mirror.keep_first_history(follow(mirror, 50, b"v"))
    assert mirror.point().revision == 55


def test_segment_without_an_upload_time_does_not_count_as_earlier(mirror):
    listed = follow(mirror, 23)
    from_index = [structs.replace(each, stored=0.0) for each in listed[2:]]
    mirror.keep_first_history([*listed[:2], *from_index])
    assert list(mirror.point().segments) == listed[:2]


def test_damaged_file_is_left_to_the_rebuild(mirror):
    listed = follow(mirror, 50)
    (mirror.path / listed[2].name).write_bytes(b"cut")
    mirror.keep_first_history(listed)
    assert mirror.point().revision == 55
