"""What a standby concludes from its primary's folder."""

from __future__ import annotations

import pytest

from backup.pitr.recovery_points import RebuildPlan
from backup.standby.survey import PrimarySurvey
from support import memory_store
from support.any_record import replace
from support.scheduled_unit import KEYS, Owner


@pytest.mark.parametrize("is_newer", [True, False])
def test_only_a_newer_unsigned_backup_needs_an_export(tmp_path, monkeypatch, is_newer):
    """An older one is from an application whose folder the primary has taken over."""
    unit = Owner(tmp_path, monkeypatch)
    unit.configure()
    unit.reach(100)
    listing = memory_store.folder(unit.store, KEYS).read()
    (own,) = listing.manifests
    other = replace(own, id="other", cluster_id=own.cluster_id + 1, revision=10**9)
    survey = PrimarySurvey(replace(listing, manifests=(other, own) if is_newer else (own, other)))
    assert ("Export again" in survey.shortfall(RebuildPlan(own.revision, own))) is is_newer
