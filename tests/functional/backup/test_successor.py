"""`reinstate` judges from a real remote whether the promoted application still runs."""

import time

import pytest

from backup.catalog.owner import Heartbeat
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.catalog.write_access import Claimant
from backup.remote import rclone, settings
from backup.standby.documents import Documents
from cluster.model.role_record import Order
from commands.roles import reinstate

PRIMARY, PROMOTED = Claimant("etcd", "prod", "uuid-1"), Claimant("etcd", "prod", "uuid-2")


def write(remote, claimant, *, heartbeat=True):
    catalog = Catalog(remote, "any/cluster/name")
    catalog.write_owner(claimant.to_owner(7))
    if heartbeat:
        catalog.write_heartbeat(Heartbeat(time.time(), 120.0))


def check(*remotes, later=0, promoted_ago=86400):
    order = Order("etcd", "prod", time.time() - promoted_ago)
    found = reinstate.check_successors(remotes, [order], PRIMARY, time.time() + later)
    if any("cannot be checked" in each for each in found.obstacles):
        return "unreadable"
    return "refused" if found.obstacles else "unknown" if found.warnings else "stopped"


def test_successor_counts_as_running_until_it_misses_two_heartbeats(local):
    write(local, PROMOTED)
    assert (check(local, later=120), check(local, later=300)) == ("refused", "stopped")


@pytest.mark.slow
def test_successor_is_found_on_the_second_remote(local):
    first, second = local.child("first"), local.child("second")
    write(second, PROMOTED, heartbeat=False)
    assert (check(first, second), check(first, second, later=300)) == ("refused", "unknown")


@pytest.mark.parametrize("writer", [PRIMARY, Claimant("other", "prod", "uuid-2")])
@pytest.mark.slow
def test_other_writers_are_no_obstacle(local, writer):
    write(local, writer)
    assert check(local) == "unknown"


def test_recent_promotion_is_an_obstacle_before_its_first_write(local):
    assert check(local, promoted_ago=30) == "refused"


@pytest.mark.slow
def test_unreadable_remote_is_an_obstacle():
    config = "[disk]\ntype = undefined\n"
    assert check(rclone.Remote(settings.from_config("disk:backups", config))) == "unreadable"


@pytest.mark.slow
def test_standby_of_the_stopped_successor_is_checked_too(local):
    write(local, PROMOTED)
    order = Order("third", "prod", time.time() - 3600)
    Documents(local, "any/cluster/name", Keys().rotated(1.0)).write_promotion(order)
    third = Catalog(local, "third")
    third.write_owner(Claimant("third", "prod", "uuid-3").to_owner(8))
    third.write_heartbeat(Heartbeat(time.time(), 600.0))
    assert (check(local, later=1000), check(local, later=2000)) == ("refused", "stopped")
