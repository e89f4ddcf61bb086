"""Copies of verified backups on a secondary remote, while either remote fails."""

import time

import backup_parts as parts
import pytest
import store_proxy
from keeper_unit import Unit, write
from proxied_store import reach
from single_backup import reach as reach_etcd

import errors
from backup import schedule
from backup.admin import diff, operations
from backup.catalog.repository import Catalog
from backup.remote import rclone, selection
from backup.remote.selection import Choice
from backup.restore import fetch
from hook.backups.manager import Backups
from keeper import host
from keeper.backups import copy_policy, policy
from support import keeper_config
from support.any_record import replace
from support.ports import closed_port

pytestmark = pytest.mark.slow


@pytest.fixture
def copy(odd, bucket) -> rclone.Remote:
    return reach(odd, bucket, path="copy")


@pytest.fixture
def unit(etcd, s3, copy, tmp_path, monkeypatch):
    monkeypatch.setattr(policy, "_MIN_LISTING_INTERVAL", 0.0)
    monkeypatch.setattr(policy, "_MAX_LISTING_INTERVAL", 1.0)
    monkeypatch.setattr(schedule, "_RETRY", (0.1, 0.1))
    monkeypatch.setattr(copy_policy, "LIST_INTERVAL", 0.5)
    keeper_config.write_secrets(tmp_path, remote=s3.settings, copy=copy.settings)
    made = Unit(etcd, tmp_path, interval=3600.0, copy="copy")
    yield made
    made.keeper.close()


@pytest.fixture
def own(etcd, s3, copy, tmp_path, monkeypatch) -> operations.Operations:
    monkeypatch.setattr(operations, "_PRUNING_TIME", -1.0)
    cluster = reach_etcd(etcd, etcd.endpoint)
    return operations.Operations(s3, "here", None, tmp_path / "own", cluster, copy=copy)


def take(unit: Unit, etcd, s3, text: str) -> str:
    """Take an unscheduled backup, as `create-backup` does."""
    write(etcd, text)
    with etcd.client() as client:
        made = host.EtcdAccess(unit.folder / "lock").back_up(unit.config, client, s3).id
    unit.list_again()
    return made


def ids(remote: rclone.Remote) -> list[str]:
    return [manifest.id for manifest in Catalog(remote, "here").read().manifests]


def test_failures_of_secondary_remote_do_not_affect_backups(unit, etcd, s3, copy, odd, own):
    status = unit.until(lambda s: s.secondary.copies == 1)
    assert status.backups.newest == status.verification.verified_id and ids(copy) == [
        status.backups.newest
    ]
    assert Catalog(copy, "here").read().manifests == Catalog(s3, "here").read().manifests

    odd.refusals = [store_proxy.Refusal("PUT", 507, "InsufficientStorage", "no space left")]
    second = take(unit, etcd, s3, "while the second remote is full")
    failed = unit.until(lambda s: s.secondary.copy_error and s.verification.verified_id == second)
    assert (
        failed.scheduler.error,
        failed.scheduler.failures,
        failed.problem_message(time.time()),
    ) == ("", 0, "")
    assert "backups are not being copied" in failed.summary(time.time())
    assert own.recovery_points().listing.copy_state(second) == "no"

    odd.refusals = []
    healthy = unit.until(lambda s: s.secondary.copies == 2)
    assert healthy.secondary.copy_error == "" and healthy.secondary.uncopied == 0

    own.pin(status.backups.newest, "before the upgrade", "etcd/0")
    odd.refusals = [store_proxy.Refusal("DELETE", 403, "AccessDenied", "object lock")]
    config = replace(unit.config, retention="last=1", interval=3601.0)
    unit.write(config)
    third = take(unit, etcd, s3, "the only one that is to stay")
    locked = unit.until(lambda s: s.secondary.copies == 3)
    assert locked.secondary.copy_error == ""
    listing = replace(own, claimant=config.claimant).recovery_points().listing
    assert {m.id: listing.copy_state(m.id) for m in listing.manifests} == {
        third: "yes",
        second: "locked",
        status.backups.newest: "yes",
    }
    odd.refusals = []
    unit.until(lambda s: s.secondary.copies == 2)
    assert ids(copy) == [third, status.backups.newest], (
        "a pinned backup must be kept on the secondary remote too"
    )


def test_backups_only_on_secondary_remote_are_found_by_id(
    unit, s3, copy, own, s3_server, bucket, tmp_path
):
    made = unit.until(lambda s: s.secondary.copies == 1).backups.newest
    first = s3.child("here/snapshots")
    for entry in first.list():
        first.delete(entry.name)
    assert own.recovery_points().listing.copy_state(made) == "only"
    manifest, found = own.verify(made[-6:])
    assert manifest.id == made and found.matched is True

    ready = selection.RemoteState.READY
    chosen = [Choice(ready, each.settings) for each in (s3, copy)]
    asked = Backups(None, chosen[0], "here", chosen[1])
    stored = fetch.source_of("here", manifest)
    holding, other = asked.remotes_for(stored)
    assert (holding.settings, other.settings) == (copy.settings, s3.settings)
    assert fetch.fetch(stored, tmp_path / "got", holding).manifest.id == made

    lost = rclone.Remote(parts.s3_settings(bucket, closed_port(), s3_server.ca))
    alone = replace(own, remote=lost)
    listing = alone.recovery_points().listing
    assert [m.id for m in listing.manifests] == [made]
    assert "only copies on the secondary remote" in listing.problems[0]
    with pytest.raises(errors.BackupError, match="list-backups"):
        alone.verify("latest")
    with pytest.raises(errors.BackupError, match="was not deleted"):
        alone.delete(made)


def test_archive_on_secondary_remote_is_used_when_primary_is_lost(
    unit, etcd, s3, own, s3_server, bucket
):
    unit.write(replace(unit.config, archive_interval=1.0))
    unit.until(lambda s: s.secondary.copies == 1)
    revision = write(etcd, "wanted")
    write(etcd, "a mistake")
    written = time.time()
    status = unit.until(lambda s: s.secondary.changes_copied_at > written)
    assert status.secondary.copy_error == ""
    unit.keeper.close()
    silent = rclone.Remote(parts.s3_settings(bucket, closed_port(), s3_server.ca))
    folder = s3.child("here")
    folder.delete_all([entry.name for entry in folder.list()])
    for asked in (own, replace(own, remote=silent)):
        with diff.serve_point(asked, revision, None) as (past, moment):
            assert moment.plan.segments and moment.later_revisions >= 1
            then = past.iter_prefix("/key", revision)
            assert [(k.value, k.mod_revision) for k in then] == [(b"wanted" * 100, revision)]
