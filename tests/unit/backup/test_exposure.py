"""The seconds of writes that are lost with every machine."""

from __future__ import annotations

import math

import pytest

from backup import archiver_status
from backup.archiver_status import ArchiverStatus
from support import keeper_config

NOW = 1e9
CHECKED = {"checked_at": NOW - 100}
ARCHIVING = {"at": NOW - 1, "head": 100, "stored": 95, "stored_until": NOW - 7}


@pytest.mark.parametrize(
    ("keeper", "archiver", "seconds"),
    [
        ({}, {}, 600),
        ({"unchanged_at": NOW - 30}, {}, 30),
        (CHECKED, ARCHIVING, 7),
        ({}, ARCHIVING, 600),  # The remote has not been checked.
        ({**CHECKED, "hole_end": 91}, ARCHIVING, 600),
        ({**CHECKED, "hole_end": 90}, ARCHIVING, 7),  # A backup has closed it.
        ({**CHECKED, "error": "no store"}, {**ARCHIVING, "error": "x"}, 7),
        (CHECKED, {**ARCHIVING, "stored_until": 0}, 600),
        (CHECKED, {**ARCHIVING, "at": NOW - 100}, 600),
        (CHECKED, {**ARCHIVING, "gap_end": 93}, 600),
        ({**CHECKED, "verification_error": "x"}, ARCHIVING, 7200),
        ({**CHECKED, "newest": ""}, ARCHIVING, math.inf),
        ({"newest_at": NOW + 9000}, {}, math.inf),
    ],
)
def test_only_restorable_writes_count_as_safe(keeper, archiver, seconds):
    status = keeper_config.healthy_status(NOW, **keeper)
    assert archiver_status.seconds_at_risk(status, ArchiverStatus(**archiver), NOW) == seconds
