"""The TTLs that the archiver records in a segment's header."""

from __future__ import annotations

import pytest

import errors
from etcd.changelog import segment
from keeper.archiver import lease_tracker
from keeper.archiver.lease_tracker import LeaseTracker

HEADER = segment.Header(7, 1, "3.5.16", 1, "t")


class Etcd:
    def __init__(self, leases: dict[int, int]) -> None:
        self.leases, self.down = leases, False

    def fetch(self, wanted):
        if self.down:
            raise errors.UnreachableError("no member responds")
        return [self.leases.get(lease, 0) for lease in wanted]


def test_each_segment_has_the_ttls_of_its_keys():
    tracker = LeaseTracker((etcd := Etcd({7: 60})).fetch)
    tracker.track((0, 7, 8, 7))
    tracker.fetch_batch()
    first = tracker.move_to(HEADER)
    assert (first.leases, first.ended_leases, first.has_all_ttls) == ({"7": 60}, ("8",), False)
    etcd.leases.clear()
    tracker.track([7])
    second = tracker.move_to(HEADER)
    assert (second.leases, second.has_all_ttls) == ({"7": 60}, True)
    assert tracker.move_to(HEADER).leases == {}


@pytest.mark.parametrize("same_segment", [False, True])
def test_id_that_is_granted_again_gets_its_new_ttl(monkeypatch, same_segment):
    monkeypatch.setattr(lease_tracker, "_WAIT", 0.0)
    tracker = LeaseTracker((etcd := Etcd({7: 60})).fetch)
    tracker.track([7])
    tracker.fetch_batch()
    if not same_segment:
        tracker.move_to(HEADER)
    etcd.leases[7] = 900
    tracker.track([7])
    tracker.wait()
    tracker.fetch_batch()
    assert tracker.move_to(HEADER).leases == {"7": 900}


def test_ttl_goes_into_next_segment_after_outage():
    tracker = LeaseTracker((etcd := Etcd({7: 60})).fetch)
    tracker.track([7])
    etcd.down = True
    tracker.fetch_batch()
    assert tracker.move_to(HEADER) == HEADER
    etcd.down = False
    tracker.fetch_batch()
    assert tracker.move_to(HEADER).leases == {"7": 60}


def test_header_admits_leases_that_overflowed_the_queue(monkeypatch):
    monkeypatch.setattr(lease_tracker, "_MAX_QUEUED", 1)
    tracker = LeaseTracker(Etcd({7: 60, 8: 60}).fetch)
    tracker.track([7, 8])
    tracker.fetch_batch()
    assert not tracker.move_to(HEADER).has_all_ttls


@pytest.mark.slow
def test_more_leases_than_fit_in_a_header_are_all_recorded(tmp_path):
    granted = dict.fromkeys(range(1 << 63, (1 << 63) + 150_000), 9_000_000_000)
    tracker, found = LeaseTracker(Etcd(granted).fetch), {}
    tracker.track(granted)
    for _ in range(0, len(granted), lease_tracker._BATCH):
        tracker.fetch_batch()
    assert tracker.is_full
    for name in ("first", "second"):
        segment.SegmentWriter(tmp_path / name, 7, 1).finish(tracker.move_to(HEADER))
        found |= segment.read_header_at(tmp_path / name).leases
    assert {int(lease, 16): ttl for lease, ttl in found.items()} == granted
