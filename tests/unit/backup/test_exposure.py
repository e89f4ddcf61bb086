"""The seconds of writes that are lost with every machine."""

from __future__ import annotations

import math

import pytest

from backup import archiver_status
from backup.archiver_status import ArchiverStatus
from support import keeper_config

NOW = 1e9
BEHIND = {"at": NOW - 1, "head": 100, "stored": 95}


@pytest.mark.parametrize(
    ("keeper", "archiver", "listed", "seconds"),
    [
        ({}, {}, 0, 600),
        ({"unchanged_at": NOW - 30}, {}, 0, 30),
        ({}, {}, NOW - 12, 12),
        ({}, {**BEHIND, "stored": 100}, 0, 1),
        ({}, {**BEHIND, "waiting_since": NOW - 7}, 0, 7),
        ({"error": "no store"}, {**BEHIND, "waiting_since": NOW - 90, "error": "x"}, 0, 90),
        ({}, BEHIND, 0, 600),  # The watch has delivered nothing.
        ({}, {**BEHIND, "stored": 100, "error": "no quorum"}, 0, 600),
        ({}, {**BEHIND, "stored": 100, "at": NOW - 100}, 0, 600),
        ({}, {**BEHIND, "stored": 100, "gap_end": 93}, 0, 600),
        ({"verification_error": "x"}, {**BEHIND, "stored": 100}, NOW, 7200),
        ({"newest": ""}, {**BEHIND, "stored": 100}, 0, math.inf),
        ({"newest_at": NOW + 9000}, {}, 0, math.inf),
    ],
)
def test_only_restorable_writes_count_as_safe(keeper, archiver, listed, seconds):
    status = keeper_config.healthy_status(NOW, **keeper)
    assert (
        archiver_status.seconds_at_risk(status, ArchiverStatus(**archiver), NOW, listed) == seconds
    )
