"""When the keeper reports a slow disk."""

from __future__ import annotations

import pytest

from keeper import disk_watch

NAME = "etcd_disk_wal_fsync_duration_seconds"


def page(count: int, slow: int) -> str:
    buckets = {"0.064": 0, "0.128": count - slow, "+Inf": count}
    lines = [f'{NAME}_bucket{{le="{limit}"}} {value}' for limit, value in buckets.items()]
    return "\n".join([*lines, f"{NAME}_count {count}"])


@pytest.mark.parametrize(
    ("samples", "percent", "hooks"),
    [
        ([(1000, 500), (2000, 500)], "", 0),  # slow before the keeper started
        ([(0, 0), (20, 9)], "", 0),
        ([(0, 0), (10_000, 50)], "", 0),
        ([(0, 0), (500, 20), (1000, 40)], "4%", 1),
        ([(0, 0), *[(500, 20)] * 11], "", 2),  # the slow syncs have left the window
        ([(0, 0), (500, 20), (30, 0)], "", 2),  # etcd has restarted
    ],
)
def test_slow_syncs_within_the_window_are_reported(tmp_path, samples, percent, hooks):
    triggered, report = [], tmp_path / "slow"
    watch = disk_watch.DiskWatch(lambda: triggered.append(1), report=report)
    for sample in samples:
        watch.record(page(*sample))
    note = disk_watch.status_note("etcd/0", tmp_path, report)
    assert f": {percent} of" in note if percent else note == ""
    assert len(triggered) == hooks
