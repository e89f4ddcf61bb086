"""Where a new archiver finds the archive's end, and whether it can continue there."""

from __future__ import annotations

import pytest

from keeper.archiver import start
from keeper.archiver.start import MAX_LAG_REVISIONS, ArchivePosition, Base
from unit.backup.pitr.sample_archive import segment

BASE = Base(10, 1.0, 1, 8, False)


def test_archive_without_a_gap_ends_with_its_last_segment():
    assert start.find_end([segment(11, 20), segment(21, 30)], BASE) == ArchivePosition(30, 30.0)


def test_first_archiver_starts_at_the_backup():
    assert start.choose_start(ArchivePosition(), BASE, 30, lambda _: True, 99.0).last == 10


@pytest.mark.parametrize(
    ("behind", "continues"),
    [(MAX_LAG_REVISIONS, True), (MAX_LAG_REVISIONS + 1, False), (-1, False)],
)
def test_archive_is_continued_unless_it_is_far_behind_or_ahead(behind, continues):
    end = ArchivePosition(10**6, 50.0)
    assert (
        start.choose_start(end, BASE, end.last + behind, lambda _: True, 99.0) == end
    ) == continues
