"""Finding the planned segments among later uploads."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from backup.pitr import segment_set
from backup.pitr.archive import Segment


def segment(first: int, length: int, unit: int = 0) -> Segment:
    return Segment(7, first, first + length - 1, 1.0, 2.0, f"{unit:032x}")


SEGMENTS = st.builds(segment, st.integers(1, 30), st.integers(0, 5), st.integers(0, 2))


@given(st.dictionaries(SEGMENTS, st.booleans()))
def test_any_subset_is_found(listed):
    planned = tuple(each for each, chosen in listed.items() if chosen)
    wanted = segment_set.checksum(planned)
    assert segment_set.find([*listed], wanted) == planned
    for gone in planned[:1]:
        assert segment_set.find([each for each in listed if each != gone], wanted) is None


@pytest.mark.parametrize("wanted", ["", "-1", "xyz"])
def test_malformed_checksum_finds_nothing(wanted):
    assert segment_set.find([segment(1, 1)], wanted) is None


@pytest.mark.slow
def test_long_chain_is_found_after_two_hours_of_double_archiving():
    planned = tuple(segment(10 * number + 1, 10) for number in range(20_000))
    late = [segment(10 * number + 5, 10, unit=1) for number in range(9000, 9720)]
    assert segment_set.find([*planned, *late], segment_set.checksum(planned)) == planned
