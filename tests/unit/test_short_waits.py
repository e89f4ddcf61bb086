"""The copy of the charm with which tests shorten the planner's waits."""

from __future__ import annotations

import runpy
import zipfile

import pytest
from msgspec import structs

from cluster.model import view
from support import short_waits


def test_copy_changes_only_the_named_waits(tmp_path):
    charm = tmp_path / "etcd.charm"
    with zipfile.ZipFile(charm, "w", zipfile.ZIP_DEFLATED) as packed:
        packed.write(view.__file__, short_waits.POLICY)
        packed.writestr("dispatch", "unchanged")
    waits = {"quorum_wait": 20, "confirm_deadline": 60}
    with zipfile.ZipFile(short_waits.pack(charm, **waits)) as copy:
        policy = runpy.run_path(copy.extract(short_waits.POLICY, tmp_path))["Policy"]()
        assert copy.read("dispatch") == b"unchanged"
    assert structs.asdict(policy) == structs.asdict(view.Policy(**waits))
    with pytest.raises(ValueError, match="quorum_timeout"):
        short_waits.pack(charm, quorum_timeout=1)
