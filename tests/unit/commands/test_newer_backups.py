"""`recover` finds out how far the backups reach."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from backup.catalog.listing import Listing
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote.error_map import Kind, RemoteError
from commands.recovery import recover
from unit.backup.pitr.sample_archive import base, segment


def host(read_points, refusal=""):
    operations = SimpleNamespace(recovery_points=read_points)
    backups = SimpleNamespace(refusal=refusal, build_operations=lambda: operations)
    charm = SimpleNamespace(build_backups=lambda _: backups)
    return SimpleNamespace(application="etcd", node=None, charm=charm)


def unreachable():
    raise RemoteError(Kind.UNREACHABLE, "no route")


@pytest.mark.parametrize(("archived", "reach"), [((), 10), ((20, 30), 30)])
def test_backups_reach_the_end_of_the_archive(archived, reach):
    listing = Listing(()).with_backup(base(10))
    points = RecoveryPoints(listing, tuple(segment(last - 9, last) for last in archived))
    assert recover._find_newer_backup(host(lambda: points)) == reach


def test_unreadable_remote_differs_from_no_remote():
    assert recover._find_newer_backup(host(unreachable)) is None
    assert recover._find_newer_backup(host(unreachable, "no remote is configured")) == 0
