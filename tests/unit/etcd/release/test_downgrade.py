"""Detecting that a storage downgrade has finished."""

from __future__ import annotations

import types
from typing import Any

import pytest

from etcd.release import downgrade


@pytest.mark.parametrize(
    ("cluster", "store", "free"),
    [("3.7.0", "3.6.0", False), ("3.6.0", "3.7.0", False), ("3.6.0", "3.6.0", True)],
)
def test_downgrade_needs_low_cluster_version(cluster: str, store: str, free: bool):
    seen = types.SimpleNamespace(members=[types.SimpleNamespace(storage_version=store)])
    online: Any = types.SimpleNamespace(cluster_version=lambda: cluster, observe=lambda: seen)
    assert downgrade._is_downgraded(online, "3.6.0") is free
