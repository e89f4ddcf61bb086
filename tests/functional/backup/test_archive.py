"""The change archive, with a real etcd and a real S3 server."""

import datetime
import gzip
import hashlib
import json
import os
import random
import re
import time
from typing import TYPE_CHECKING, Any

import backup_parts as parts
import pytest

import errors
from backup import archiver_status, create, verify, worker
from backup.admin import operations, restore_target
from backup.admin.undelete.procedure import Site
from backup.catalog.repository import Catalog
from backup.continuity.assessment import Stored, assess
from backup.pitr import archive
from backup.pitr.recovery_points import RebuildPlan, RecoveryPointError
from backup.remote.error_map import RemoteError
from backup.remote.rclone import Remote
from backup.restore import fetch
from backup.verify import VerificationError
from commands.backups import diff_backup, history, undelete
from etcd import proto
from etcd.changelog import segment
from etcd.offline import snapshot
from etcd.server import temporary
from etcd.server.temporary import TemporaryMember
from etcd.storage import bbolt
from keeper.archiver.start import Base
from keeper.backups import verifier
from keeper.backups.archiver_supervisor import ArchiverSupervisor
from keeper.backups.retention import ArchivePruner
from support import fake_host, keeper_config, targets, waiting
from support.any_record import replace

pytestmark = pytest.mark.slow

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Iterator

    from backup.catalog.listing import Listing
    from backup.catalog.manifest import Manifest
    from etcd.client.api import Client

FOLDER = "here"
State = dict[bytes, tuple[bytes, int, int, int, int]]


def source_for(plan: RebuildPlan) -> fetch.Source:
    backup, segments = fetch.source_of(FOLDER, plan.base), archive.chain_digest(plan.segments)
    return backup.to_point_in_time(revision=plan.revision, segments=segments)


class Unit:
    """The parts of one unit's keeper that deal with the archive."""

    def __init__(self, members: list[TemporaryMember], folder: pathlib.Path, number: int) -> None:
        self.status = folder / f"unit-{number}" / "archive.json"
        self.status.parent.mkdir()
        self.archiving = ArchiverSupervisor(self.status)
        here = members[number % len(members)]
        self.cluster = worker.Cluster(
            tuple(member.endpoint for member in members), here.endpoint, here.config.server_tls
        )
        self._config = keeper_config.build(
            f"etcd/{number}",
            here.endpoint,
            tls=here.config.server_tls,
            folder=folder,
            endpoints=self.cluster.endpoints,
            interval=60.0,
            archive_interval=1.0,
        )

    def begin(self, base: Manifest) -> None:
        self.archiving.ensure(self._config, Base.from_manifest(base))

    def prune(self, listing: Listing, since: float) -> frozenset[str]:
        config = replace(self._config, archive_retention=since)
        found = assess(Stored(config.storage.folder, listing, has_keys=False), config.claimant)
        pruner = ArchivePruner(self.status.with_name("uploads"))
        return pruner.prune(config.storage, found, config.storage.root()).bases

    def prove(self, manifest: Manifest) -> Manifest:
        root = self._config.storage.root()
        catalog = self._config.storage.catalog(root)
        proven = verifier.verify_backup(self._config, catalog, manifest)
        return verifier.verify_archive(self._config, root, catalog, catalog.read(), proven)

    def kill(self) -> None:
        process = self.archiving._process._process
        assert process
        process.kill()
        process.wait()

    def until(
        self, what: Callable[[archiver_status.ArchiverStatus], bool]
    ) -> archiver_status.ArchiverStatus:
        deadline = time.monotonic() + waiting.TIMEOUT
        while not what(status := archiver_status.FILE.at(self.status).read()):
            assert time.monotonic() < deadline, status
            time.sleep(0.1)
        return status


class Scene:
    """A cluster with its archive, its backups, and one or two keepers."""

    def __init__(
        self, members: list[TemporaryMember], remote: Remote, folder: pathlib.Path
    ) -> None:
        keeper_config.write_secrets(folder, remote=remote.settings)
        self.units = [Unit(members, folder, number) for number in range(2)]
        self._remote = remote
        self._folder = folder
        self.online = members[0].client()
        self.own = operations.Operations(
            remote, FOLDER, None, folder / "work", self.units[0].cluster
        )

    def close(self) -> None:
        self.online.close()
        for unit in self.units:
            unit.archiving.close()

    def back_up(self) -> Manifest:
        return create.create_backup(
            self.online,
            self.units[0].cluster,
            Catalog(self._remote, FOLDER),
            self._folder / "backup",
            create.Origin("etcd/0", self._folder),
            lock=self._folder / "lock",
        )

    def undelete(self, **parameters: Any) -> undelete.CommandResult:
        site = Site(self.own.cluster.client, lambda: self.own, self.own.workdir)
        return undelete.run(site, undelete.UndeleteRequest("/app/", **parameters))

    def write(self, count: int) -> int:
        """Make this many writes, and return the newest revision."""
        return [self.online.put(f"/{number}", "x" * 100) for number in range(count)][-1]

    def write_until_hashed(self, unit: Unit) -> int:
        """Write until a stored segment holds the archiver's first hash. Return the revision."""
        folder, deadline = self._folder / "hashed", time.monotonic() + waiting.TIMEOUT
        folder.mkdir()
        while time.monotonic() < deadline:
            last = self.write(5)
            unit.until(lambda status, last=last: status.stored >= last)
            paths = self.own.archive().download(self.own.recovery_points().segments, folder)
            if any(segment.read_header_at(path).hashes for path in paths):
                return last
        raise AssertionError("the archiver stored no hash")

    def restored(self, plan: RebuildPlan, ask: Callable[[Client], Any] | None = None) -> Any:
        """Rebuild a snapshot as a restoring unit does, and return its data or a query's result."""
        place = self._folder / f"restored-{random.randrange(1 << 60):x}"
        place.mkdir()
        fetched = fetch.fetch(source_for(plan), place / "fetched", self._remote)
        assert snapshot.verify(fetched.path).revision == plan.revision
        config = temporary.make_config("restored", place, token="restored")
        peer = config.advertise_peer_urls[0]
        snapshot.restore(
            fetched.path, config.data_dir, "restored", f"restored={peer}", "restored", peer
        )
        member = temporary.start(config)
        try:
            with member.client() as online:
                member.await_healthy(online, lambda: None)
                assert online.revision() == plan.revision
                return (ask or state)(online)
        finally:
            member.stop()


def state(online: Client) -> State:
    return {
        k.key: (k.value, k.create_revision, k.mod_revision, k.version, k.lease)
        for k in online.get_prefix("")
    }


@pytest.fixture
def scene(three: list[TemporaryMember], s3: Remote, tmp_path: pathlib.Path) -> Iterator[Scene]:
    made = Scene(three, s3, tmp_path)
    made.write(1)
    yield made
    made.close()


def test_truncating_and_rolling_forward_restore_the_same_data(
    scene,
):
    (keeper, _), online = scene.units, scene.online
    keeper.begin(scene.back_up())
    keeper.until(lambda s: s.received)
    lease, known = online.grant(600), {}
    for number in range(40):
        key = f"/moment/{number % 7}"
        if number % 5 == 4:
            online.delete(key)
        else:
            online.put(key, os.urandom(50), lease if number % 3 else 0)
        known[online.revision()] = (state(online), time.time())
        time.sleep(0.05)
    keeper.until(lambda s: s.stored >= max(known))
    rolled = scene.own.recovery_points()
    scene.write(3)
    later = scene.back_up()
    # Skip the first two revisions, so that earlier changes exist.
    revision = random.choice(sorted(known)[2:])
    expected, at = known[revision]
    plan = rolled.plan_rebuild(revision)
    assert plan.segments and scene.restored(plan) == expected
    assert scene.restored(RebuildPlan(revision, later)) == expected
    named = datetime.datetime.fromtimestamp(at, datetime.UTC).isoformat()
    found = targets.choose(scene.own, 0, named)
    assert abs(known[found.plan.revision][1] - at) <= found.uncertainty < 60
    assert found.later_revisions == later.revision - found.plan.revision
    middle, changes = restore_target.preview(scene.own, revision, "", 3)
    assert middle == revision and [c.revision for c in changes[:3]][-1] == revision
    assert changes[2].key.startswith(b"/moment/") and len(changes) <= 6


def test_truncation_keeps_ttl_of_expired_lease(
    scene,
):
    """The backup no longer has the lease, but an earlier segment recorded its TTL."""
    (keeper, _), online = scene.units, scene.online
    keeper.begin(scene.back_up())
    lease = online.grant(7200)
    first = online.put("/session", "begun", lease)
    keeper.until(lambda s: s.stored >= first)
    revision = online.put("/session", "goes on", lease)
    keeper.until(lambda s: s.stored >= revision)
    online.revoke(lease)
    plan = RebuildPlan(revision, scene.back_up())
    assert scene.restored(plan, lambda restored: restored.granted_ttl(lease)) == 7200


def test_archive_loses_no_change_after_archiver_kill_and_remote_outage(
    three, s3_server, bucket, proxy, tmp_path
):
    settings = parts.s3_settings(bucket, proxy.port, s3_server.ca)
    scene = Scene(three, Remote(settings), tmp_path)
    first, second = scene.units
    try:
        scene.write(1)
        base = scene.back_up()
        first.begin(base)
        last = scene.write(20)
        first.until(lambda s: s.stored >= last)
        first.kill()
        scene.write(20)
        second.begin(base)
        second.until(lambda s: s.received)
        proxy.fault = "refuse"
        last = scene.write(20)
        away = second.until(lambda s: s.error and s.received >= last)
        assert away.stored < last and away.waiting_since and away.lag(time.time()) > 0
        proxy.fault = ""
        back = second.until(lambda s: s.stored >= last and not s.waiting_since)
        assert back.gap == "" and back.error == ""
        found = scene.own.recovery_points()
        (window,) = found.windows
        assert window.last >= last and found.gaps == ()
    finally:
        scene.close()


def test_archiver_starts_on_idle_cluster(scene):
    unit, base = scene.units[0], scene.back_up()
    unit.begin(base)
    first = unit.until(lambda s: s.received)
    later = unit.until(lambda s: s.at > first.at + 2)
    assert (later.error, later.received) == ("", base.revision)


def test_archive_gap_caused_by_compaction_is_reported(scene, monkeypatch):
    unit, online = scene.units[0], scene.online
    base = scene.back_up()
    unit.begin(base)
    last = scene.write(5)
    unit.until(lambda s: s.stored >= last)
    unit.kill()
    lost = scene.write(20)
    online.compact(lost, physical=True)
    unit.begin(base)
    result = unit.until(lambda s: s.gap)
    assert f"revisions {last + 1} to {lost} were not archived" in result.gap
    assert result.gap_end == lost
    unit.until(lambda s: s.stored >= lost and not s.pending and scene.own.recovery_points().gaps)
    unit.archiving.close()
    unit = scene.units[1]
    unit.begin(base)
    assert unit.until(lambda s: s.gap).gap_end == lost, "a successor finds the gap on the remote"
    after = scene.write(5)
    unit.until(lambda s: s.stored >= after)
    later = scene.back_up()
    found = scene.own.recovery_points()
    before, now = found.windows
    assert (before.last, now.first) == (last, lost) and now.last >= later.revision
    with pytest.raises(RecoveryPointError, match=f"revision {lost - 1} cannot be restored"):
        found.plan_rebuild(lost - 1)
    assert scene.restored(found.plan_rebuild(last))[b"/4"][2] == last


def test_restored_data_has_user_only_from_its_creation_on(scene, tmp_path):
    unit, online = scene.units[0], scene.online
    unit.begin(scene.back_up())
    without = scene.write(5)
    unit.until(lambda s: s.stored >= without)
    online.transport.call(
        "Auth/UserAdd", proto.AuthUserAddRequest(name=b"somebody", password=b"x")
    )
    unit.until(lambda s: s.wanted)
    scene.back_up()
    added = scene.write(5)
    unit.until(lambda s: s.stored >= added)
    scene.back_up()
    for revision, users in ((without, []), (added - 1, [b"somebody"])):
        plan = targets.choose(scene.own, revision, "").plan
        assert plan.revision == revision
        fetched = fetch.fetch(source_for(plan), tmp_path / f"{revision}", scene.own.remote)
        with bbolt.File(fetched.path) as file:
            assert [key for key, _ in file.items(file.bucket(b"authUsers"))] == users


def test_undelete_restores_only_deleted_keys(scene, tmp_path):
    unit, online = scene.units[0], scene.online
    unit.begin(scene.back_up())
    last = [online.put(f"/app/{number:03}", f"then {number}") for number in range(250)][-1]
    online.put("/app/leased", "x", lease := online.grant(600))
    before = online.put("/other", "x")
    for number in range(0, 250, 2):
        online.delete(f"/app/{number:03}")
    online.revoke(lease)
    online.put("/app/001", "now")
    newest = online.put("/app/new", "now")
    unit.until(lambda s: s.stored >= newest)
    host = fake_host.create(backups=scene.own)
    result = history.history(host, "/app/000", "1h", 10, "")
    assert [each["what"] for each in result.data] == ["put", "delete"]
    assert result.data[0]["revision"] == str(last - 249)
    file = tmp_path / "differences"
    differs = diff_backup.diff_backup(host, "/app/", 3, "", str(file), before)
    counts = {what: differs.results[what] for what in ("added", "changed", "deleted")}
    assert counts == {"added": "1", "changed": "1", "deleted": "126"}
    lines = [json.loads(line) for line in file.read_text().splitlines()]
    assert len(lines) == 128 and len(differs.data) == 3 and file.stat().st_mode & 0o077 == 0
    held = state(online)
    asked = scene.undelete(revision=before)
    assert "125 deleted keys would be restored" in asked.text and state(online) == held
    done = scene.undelete(revision=before, confirm=True)
    assert "125 deleted keys were restored" in done.text
    assert done.data["skipped-counts"]["lease-expired"] == 1
    now = {key: found[0] for key, found in state(online).items() if key.startswith(b"/app/")}
    then = {f"/app/{number:03}".encode(): f"then {number}".encode() for number in range(250)}
    assert now == then | {b"/app/001": b"now", b"/app/new": b"now"}
    with pytest.raises(errors.BackupError, match="differences: File exists"):
        diff_backup.diff_backup(host, "/app/", 3, "", str(file), before)


def test_diff_includes_key_of_expiring_lease(scene, leased):
    scene.online.put(leased, "x", scene.online.grant(2))
    then = scene.back_up()
    while scene.online.get(leased):
        time.sleep(0.1)
    scene.online.compact(scene.online.revision())
    host = fake_host.create(backups=scene.own)
    differs = diff_backup.diff_backup(host, leased, 3, "", "", then.revision)
    assert differs.results["deleted"] == "1"


def test_undelete_by_time_without_archive_suggests_revision_of_backup(
    scene,
):
    online = scene.online
    online.put("/app/key", "then")
    scene.back_up()
    online.delete("/app/key")
    with pytest.raises(errors.BackupError) as refused:
        scene.undelete(time_text="0s", confirm=True)
    (named,) = re.findall(r"pass revision ([0-9]+)", str(refused.value))
    scene.undelete(revision=int(named), confirm=True)
    assert state(online)[b"/app/key"][0] == b"then"


def test_hash_check_rejects_tampered_segment(scene, tmp_path):
    unit, value = scene.units[0], b"an honest value"
    base = scene.back_up()
    scene.online.put("/written", value.decode())
    unit.begin(base)
    last = scene.write_until_hashed(unit)
    proven = unit.prove(scene.back_up())
    assert proven.archive_verified_at and scene.own.assess().archive_verified == proven
    plan = scene.own.recovery_points().plan_roll_forward(last, base.cluster_id)
    assert plan and scene.restored(plan)[b"/written"][0] == value
    recorded = scene.own.archive()
    (tmp_path / "seen").mkdir()
    found = recorded.download(plan.segments, tmp_path / "seen")
    for held, path in zip(plan.segments, found, strict=True):
        forged = gzip.compress(
            gzip.decompress(path.read_bytes()).replace(value, b"another value..")
        )
        path.write_bytes(forged)
        recorded.delete([held])
        changed = replace(held, digest=hashlib.sha256(forged).hexdigest()[:32])
        recorded.remote.put(path, changed.name)
    with pytest.raises(RemoteError, match="does not match the hash"):
        scene.restored(scene.own.recovery_points().plan_roll_forward(last, base.cluster_id))
    with pytest.raises(VerificationError, match="does not match the hash") as refused:
        unit.prove(proven)
    assert verify.is_damage(refused.value)


def test_pruning_keeps_recent_recovery_points(scene):
    unit, online = scene.units[0], scene.online
    unit.begin(scene.back_up())
    first = scene.write(5)
    unit.until(lambda s: s.stored >= first)
    middle = scene.back_up()
    time.sleep(5.0)  # ages are measured from the store's time of the newest segment
    old = time.time()
    time.sleep(1.5)
    last = scene.write(5)
    unit.until(lambda s: s.stored >= last)
    found = scene.own.recovery_points()
    needed = unit.prune(found.listing, since=time.time() - old)
    left = scene.own.recovery_points()
    assert needed == {middle.id}
    assert 0 < len(left.segments) < len(found.segments)
    assert scene.restored(left.plan_rebuild(last)) == state(online)
