"""When a folder's owner counts as gone, if one of the three clocks is wrong."""

from __future__ import annotations

import pytest

from backup.catalog import write_access
from backup.catalog.listing import Listing
from backup.catalog.owner import Heartbeat
from unit.backup.sample_manifests import NOW

DAY = 86400.0


@pytest.mark.parametrize(
    ("owner", "store", "reader"),
    [(DAY, 0, 0), (0, DAY, 0), (0, -DAY, 0), (0, 0, DAY), (0, 0, -DAY)],
    ids=["fast owner", "fast store", "slow store", "fast reader", "slow reader"],
)
def test_owner_is_gone_after_two_heartbeats(owner, store, reader):
    beat = Heartbeat(NOW + owner, 120.0)
    listing = Listing((), heartbeat=beat, store_time=NOW + store, listed_at=NOW + reader)
    assert write_access.gone_at(listing) == NOW + 270
