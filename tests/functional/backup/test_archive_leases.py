"""Restored leases have their real TTL, or a guess that the operator is warned of."""

import collections
import concurrent.futures
import gzip
import hashlib
import json
import time

import archive_site
import pytest

from backup.pitr import tail
from backup.standby import follower as followers
from cluster.model.generation import Generation, Source
from commands.roles import promote
from etcd import proto, protowire
from etcd.datadir.stamp import Stamp
from etcd.storage import bbolt
from hook.backups.sources import RestoreSources
from relations.peer import schema
from support import fake_unit
from support.any_record import replace

pytestmark = pytest.mark.slow

DAY = 86400


@pytest.fixture
def site(tmp_path, authority, local):
    made = archive_site.Site(tmp_path, authority, local)
    made.online.put("/first", "x")
    yield made
    made.close()


def write_leased(site, leases: range, rate: float) -> int:
    """Write `rate` keys a second, each with its own lease of a day. Return the last revision."""
    began = time.monotonic()

    def write(lease: int) -> None:
        time.sleep(max(began + (lease - leases.start) / rate - time.monotonic(), 0))
        channel.call("Lease/LeaseGrant", protowire.encode_ints(DAY, lease), 60, True)
        put = protowire.bytes_field(1, b"/key/%d" % lease) + protowire.int_field(3, lease)
        channel.call("KV/Put", put, 60, True)

    with (
        site.online.transport.channel(site.member.endpoint) as channel,
        concurrent.futures.ThreadPoolExecutor(32) as pool,
    ):
        list(pool.map(write, leases))
    return site.online.revision()


def count_ttls(snapshot) -> dict[int, int]:
    with bbolt.File(snapshot) as file:
        records = file.rows(b"lease").values()
    return collections.Counter(proto.parse(proto.Lease, each).TTL for each in records)


def restore(site, revision: int = 0) -> tuple[dict[int, int], str]:
    """Return how many leases a restore gives each TTL, and its warnings."""
    when = "" if revision else "latest"
    detail, _, warnings, _ = RestoreSources(site.backups).select(revision=revision, time=when)
    return count_ttls(site.snapshot_of(detail)), "".join(warnings)


def promote_standby(site, base) -> tuple[dict[int, int], str]:
    """Return the same as `restore`, for a standby."""
    primary = followers.Primary(archive_site.FOLDER, site.keys, 1.0, "export")
    follower = followers.Follower(site.remote, primary, site.folder / "standby")
    follower.fetch_backup(base)
    preview = promote._preview(follower, fake_unit.Peers(), rehearsal=True)
    _, warning = follower.mirror.build(site.folder / "promoted")
    assert follower.mirror.check_leases(preview.point) == warning
    return count_ttls(site.folder / "promoted"), warning


def remove_ttls(site) -> dict[str, bytes]:
    """Rewrite the archive as release 1.1 wrote it when overloaded. Return the original objects."""
    archive, originals = site.operations.archive(), {}
    for each in archive.list_segments():
        originals[each.name] = archive.remote.get_bytes(each.name)
        line, _, records = gzip.decompress(originals[each.name]).partition(b"\n")
        dropped = ("leases", "ended_leases", "has_all_ttls")
        header = {key: value for key, value in json.loads(line).items() if key not in dropped}
        data = gzip.compress(json.dumps(header).encode() + b"\n" + records)
        # The later time makes a new plan prefer the original, if both are there.
        digest = hashlib.sha256(data).hexdigest()[:32]
        copy = replace(each, digest=digest, ended=each.ended + 0.01)
        archive.remote.put_bytes(copy.signed(site.keys, time.time()).name, data)
        archive.delete([each])
    return originals


def archive_without_ttls(site, base) -> dict[str, bytes]:
    site.start_archiver(base)
    site.wait_archived(site.online.revision())
    site.archiving.close()
    return remove_ttls(site)


def test_400_new_leases_a_second_keep_their_ttl(site):
    site.start_archiver(base := site.back_up(), interval=10.0)
    site.wait_archived(last := write_leased(site, range(1, 20_001), rate=400))
    assert restore(site) == ({DAY: 20_000}, "")
    assert restore(site, last - 10_000) == ({DAY: 10_000}, "")
    assert promote_standby(site, base) == ({DAY: 20_000}, "")


def test_leases_keep_their_ttl_across_a_restart(site):
    site.start_archiver(base := site.back_up(), interval=3600.0)
    write_leased(site, range(1, 1001), rate=2000)
    site.archiving.close()
    last = write_leased(site, range(1001, 6001), rate=2000)
    site.start_archiver(base)
    site.wait_archived(last)
    assert restore(site) == ({DAY: 6000}, "")


@pytest.mark.parametrize("successor", ["archiver", "tail"])
def test_ttl_that_the_last_segment_lacks_is_added_by_its_successor(site, successor, tmp_path):
    base = site.back_up()
    site.online.put("/earlier", "x", site.online.grant(DAY))
    archive_without_ttls(site, base)
    last = site.online.put("/later", "x", site.online.grant(7200))
    if successor == "archiver":
        site.start_archiver(base)
        site.wait_archived(last)
    else:
        site.member.stop()
        data, stamp = site.member.config.data_dir, Stamp(archive_site.TOKEN, 1, None)
        (folder := tmp_path / "tail").mkdir()
        archive = site.operations.archive()
        assert tail.archive_missing_revisions(
            data, stamp, lambda _: site.operations.recovery_points(), archive, site.keys, folder
        )
    assert restore(site) == ({DAY: 1, 7200: 1}, "")


def test_unknown_lease_gets_an_hour_and_only_its_live_keys_are_counted(site):
    in_backup = site.online.grant(7200)
    base, lease = site.back_up(), site.online.grant(DAY)
    for key in ("/a", "/b", "/detached", "/deleted"):
        site.online.put(key, "x", lease)
    site.online.put("/known", "x", in_backup)
    site.online.put("/detached", "x")
    site.etcdctl("del", "/deleted")
    archive_without_ttls(site, base)
    ttls, warning = restore(site)
    assert ttls == {7200: 1, 3600: 1}
    assert "2 keys expire 60 min after" in warning and "(/a, /b)" in warning
    assert promote_standby(site, base) == (ttls, warning)


def test_lock_released_before_it_was_archived_gets_a_minute(site):
    base, lease = site.back_up(), site.online.grant(30)
    held = site.online.put("/lock", "x", lease)
    site.online.revoke(lease)
    site.start_archiver(base)
    site.wait_archived(held + 1)
    ttls, warning = restore(site, held)
    assert ttls == {60: 1} and "1 key expires 1 min after" in warning
    assert restore(site) == ({}, "")


def test_failed_count_is_a_warning(site):
    revision = site.online.put("/a", "x")
    site.online.put("/b", "x")
    (stored,) = (site.folder / "disk").rglob(site.back_up().file)
    stored.write_bytes(bytes(stored.stat().st_size))
    assert (
        "cannot be checked" in RestoreSources(site.backups).select(revision=revision).warnings[0]
    )


@pytest.mark.parametrize("method", ["replay", "truncation", "total loss"])
def test_later_upload_does_not_change_a_planned_restore(site, method):
    base, lease = site.back_up(verified=True), site.online.grant(DAY)
    revision = site.online.put("/key", "x", lease)
    late = archive_without_ttls(site, base)
    if method == "truncation":
        site.online.revoke(lease)
        site.back_up()
        site.catalog.delete(base)

    def plan():
        if method == "total loss":
            return RestoreSources(site.backups).find_recovery_source()[0]
        return RestoreSources(site.backups).select(revision=revision).detail

    first_unit = site.snapshot_of(planned := plan())
    for name, data in late.items():
        site.operations.archive().remote.put_bytes(name, data)
    second_unit = site.snapshot_of(planned)
    assert count_ttls(second_unit) == count_ttls(first_unit) == {3600: 1}
    assert second_unit.read_bytes() == first_unit.read_bytes()
    assert count_ttls(site.snapshot_of(plan())) == {DAY: 1}


@pytest.mark.parametrize("method", ["replay", "truncation"])
def test_restore_planned_by_release_1_2_is_carried_out(site, method):
    """Its record has `segment_set` in place of `segment_list`."""
    site.start_archiver(base := site.back_up())
    site.wait_archived(revision := site.online.put("/key", "x", lease := site.online.grant(DAY)))
    if method == "truncation":
        site.online.revoke(lease)  # Only the archive then has its TTL.
        site.back_up()
        site.catalog.delete(base)
    detail = RestoreSources(site.backups).select(revision=revision).detail
    assert bool(detail.segments) == (method == "replay")
    record = json.loads(
        schema.encode_generation(Generation(2, "t", Source.BACKUP, (), detail=detail))
    )
    record["detail"].pop("segment_list")
    record["detail"]["segment_set"] = "1f" * 256

    stored = schema.decode_generation(json.dumps(record)).detail
    assert stored == replace(detail, segment_list="")
    assert site.snapshot_of(stored).read_bytes() == site.snapshot_of(detail).read_bytes()
    assert count_ttls(site.snapshot_of(stored)) == {DAY: 1}


@pytest.mark.parametrize("in_backup", [False, True])
def test_lease_id_that_is_granted_again_is_restored_with_its_new_ttl(site, in_backup):
    def grant_and_put(ttl: int) -> int:
        return site.online.put("/lock", "x", site.online.grant(ttl, 77))

    if in_backup:
        grant_and_put(600)
    site.start_archiver(site.back_up())
    if not in_backup:
        site.wait_archived(grant_and_put(600))
    site.online.revoke(77)
    site.wait_archived(grant_and_put(DAY))
    assert restore(site) == ({DAY: 1}, "")
