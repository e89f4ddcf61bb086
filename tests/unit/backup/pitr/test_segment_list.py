"""Every unit finds the segments that the leader chose, whatever is uploaded later."""

from __future__ import annotations

import hashlib

from hypothesis import given, settings
from hypothesis import strategies as st

from backup.pitr import segment_list
from backup.pitr.archive import Segment


def record(sizes, first: int = 1, began: float = 0.0, unit: str = "a") -> list[Segment]:
    """Return what one archiver uploads. Each size is the number of revisions in a segment."""
    made = []
    for number, size in enumerate(sizes):
        digest = hashlib.sha256(f"{unit} {number}".encode()).hexdigest()[:32]
        made.append(Segment(7, first, first + size - 1, began, began + 10, digest))
        first, began = first + size, began + 10
    return made


def with_changes(segments) -> list[Segment]:
    return [each for each in segments if each.first <= each.last]


def test_longest_chain_is_one_run():
    listed = record([1, 0, 2] * 10_000)
    text = segment_list.encode(with_changes(listed), listed)
    assert text == f"{listed[-1].digest[:12]}:30000"
    assert segment_list.decode(text, listed) == tuple(listed)


@settings(deadline=None, derandomize=True, database=None)
@given(st.lists(st.integers(0, 3), min_size=1, max_size=30), st.data())
def test_late_uploads_of_another_unit_change_nothing(sizes, data):
    listed = record(sizes)
    chosen = [each for each in listed if data.draw(st.booleans())]
    fork = data.draw(st.sampled_from(listed))
    late = record([2, 0, 1, 3], fork.first, fork.began + 0.001, unit="b")
    found = segment_list.decode(segment_list.encode(chosen, listed), [*late, *listed])
    assert set(chosen) <= set(found) and with_changes(found) == with_changes(chosen)


def test_missing_segment_is_noticed():
    listed = record([1, 2, 3])
    text = segment_list.encode(listed, listed)
    for gone in listed:
        assert segment_list.decode(text, [each for each in listed if each != gone]) is None


def test_checksum_of_release_1_2_is_no_list():
    assert segment_list.decode("1f" * 256, record([1])) is None


def test_list_that_would_not_fit_a_databag_is_left_out():
    listed = record([1] * 1000)
    assert segment_list.encode(listed[::2], listed) == ""
