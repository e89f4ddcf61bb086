"""The preview of `recover` compares the surviving disk with the backups."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from backup.catalog.listing import Listing
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote.error_map import Kind, RemoteError
from commands.recovery import newer_backups
from unit.backup.pitr.sample_archive import base, segment

RESTORE = "juju run etcd/leader restore time=latest dry-run=true"


def host(read_points, refusal=""):
    operations = SimpleNamespace(recovery_points=read_points)
    backups = SimpleNamespace(refusal=refusal, build_operations=lambda: operations)
    charm = SimpleNamespace(build_backups=lambda _: backups)
    return SimpleNamespace(application="etcd", node=None, charm=charm)


def unreachable():
    raise RemoteError(Kind.UNREACHABLE, "no route")


@pytest.mark.parametrize(
    ("archived", "disk", "better"), [((), 9, True), ((), 10, False), ((20, 30), 25, True)]
)
def test_restore_is_advised_only_if_it_keeps_more(archived, disk, better):
    listing = Listing(()).with_backup(base(10))
    points = RecoveryPoints(listing, tuple(segment(last - 9, last) for last in archived))
    warning = newer_backups.compare(host(lambda: points), disk)
    assert bool(warning) == (RESTORE in warning) == better


def test_unreadable_remote_only_adds_a_note():
    warning = newer_backups.compare(host(unreachable), 5)
    assert warning and RESTORE not in warning
    assert newer_backups.compare(host(unreachable, "no remote is configured"), 5) == ""
