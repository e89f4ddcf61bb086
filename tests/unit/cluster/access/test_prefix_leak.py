"""No new prefix is granted on a release of etcd that cannot limit reads to it."""

from __future__ import annotations

import pytest

from cluster.model import versions


@pytest.mark.parametrize("version", ["3.4.30", "3.4.45", "3.5.36", "3.6.17", "3.7.4"])
def test_one_old_member_leaks(version):
    assert version in versions.describe_prefix_leak(["3.6.18", version])


def test_fixed_and_unknown_releases_do_not_leak():
    assert versions.describe_prefix_leak(["3.5.37", "3.6.18", "3.7.5", "3.8.0", ""]) == ""
