"""`undelete` without a point in time: real etcd, archiver, backups and local snapshots."""

import random
import select
import shlex
import signal
import subprocess
import time

import archive_site
import pytest

from backup import create
from backup.admin.undelete import grouping, scans
from backup.admin.undelete.procedure import Site
from backup.local.catalog import LocalCatalog
from backup.local.store import LocalStore
from backup.pitr.archive import Archive
from commands.backups import undelete
from errors import BackupError
from etcd import proto
from etcd.client import bulk
from etcd.server import service
from etcd.usage import trend
from support.any_record import replace


class Cluster:
    """One member. It has no remote unless `use_remote` is called."""

    def __init__(self, site) -> None:
        self.site, self.client = site, site.online
        self.local = LocalCatalog("etcd/0", site.folder / "etcd-0")
        self.backups = replace(site.operations, remote=None, local=self.local)

    def use_remote(self) -> None:
        self.backups = self.site.operations

    def undelete(self, prefix="/app/", **parameters):
        site = Site(self.site.member.client, lambda: self.backups, self.site.folder / "work")
        site = replace(site, trend_file=self.site.folder / "sizes")
        return undelete.run(site, undelete.UndeleteRequest(prefix, **parameters)).data

    def follow(self, command):
        """Run an `etcd-admin` command from the output."""
        _, _, _, prefix, *flags = shlex.split(command)
        given = (flag.removeprefix("--").partition("=") for flag in flags)
        return self.undelete(
            prefix, **{name: int(value) if value else True for name, _, value in given}
        )

    def start_etcdctl(self, *words):
        tls = self.site.member.config.server_tls
        flags = [f"--cacert={tls.ca}", f"--cert={tls.cert}", f"--key={tls.key}"]
        command = [service.binary("etcdctl"), *flags, f"--endpoints={self.site.member.endpoint}"]
        return subprocess.Popen([*command, *words], stdout=subprocess.PIPE, text=True)

    def put(self, names, value="v") -> int:
        return max(self.client.put(f"/app/{name}", value) for name in names)

    def delete(self, names, others=0) -> None:
        for name in names:
            self.client.delete(f"/app/{name}")
            self.write_others(others)

    def delete_prefix(self) -> None:
        self.client.transport.call(
            "KV/DeleteRange", proto.DeleteRangeRequest(key=b"/app/", range_end=b"/app0")
        )

    def write_others(self, count) -> None:
        for _ in range(count):
            self.client.put("/other", "v")

    def compact(self) -> None:
        self.client.compact(self.client.revision(), physical=True)

    def take_snapshot(self, unit="etcd/0") -> None:
        root = self.site.folder / unit.replace("/", "-")
        where = (self.backups.cluster, root / "backup", create.Origin(unit, root))
        with create.stage_snapshot(self.client, *where, 0.0, print, root / "lock", 0.0) as staged:
            LocalStore(root).add(*create.compress_snapshot(*staged), 3600.0)
        if unit != self.local.unit:
            self.local.others[unit] = LocalCatalog(unit, root).to_json()

    def values(self) -> dict[str, str]:
        return {e.key.decode()[5:]: e.value.decode() for e in self.client.iter_prefix("/app/")}


@pytest.fixture
def cluster(tmp_path, authority, local):
    site = archive_site.Site(tmp_path, authority, local)
    yield Cluster(site)
    site.close()


def test_search_finds_deletions_in_the_history_of_etcd(cluster):
    cluster.put("abc", "old")
    with pytest.raises(BackupError, match=r"no deletion.*add overwrite"):
        cluster.undelete(confirm=True)
    cluster.put(["retired"])
    before_retiring = cluster.client.revision()
    cluster.delete(["retired"])
    before = cluster.put("abc", "last")
    cluster.delete("ab", others=3)
    cluster.put(["heartbeat"])
    cluster.delete("c")
    cluster.write_others(30)

    preview = cluster.undelete()
    assert (preview["revision"], preview["restored"]) == (str(before), 3)
    assert f"--revision={before_retiring} " in preview["earlier"][0]["preview"]
    assert cluster.values().keys() == {"heartbeat"}
    for restored in (3, 0):  # A repeated command must not go on to the earlier deletion.
        assert cluster.undelete(confirm=True)["restored"] == restored
    assert cluster.values() == {"heartbeat": "v", **dict.fromkeys("abc", "last")}

    cluster.delete("a")
    cluster.put(["queue"])
    cluster.delete(["queue"])
    assert cluster.undelete()["keys"] == ["/app/queue"]
    assert cluster.undelete(exclude=["/app/queue"])["keys"] == ["/app/a"]


@pytest.mark.slow
@pytest.mark.parametrize("large", [False, True])
def test_search_finds_the_start_of_a_long_deletion(cluster, monkeypatch, large):
    if large:
        monkeypatch.setattr(scans, "_DOUBLING_SIZE", 1000)
    names = [f"{number:03}" for number in range(300)]
    cluster.put(names)
    random.Random(1).shuffle(names)
    cluster.delete([names.pop(names.index("000"))], others=200)
    before = cluster.client.revision()
    cluster.delete(names[:280], others=2)
    cluster.write_others(200)
    found = cluster.undelete()
    assert (found["revision"], found["restored"]) == (str(before), 280)
    assert "warning" not in found and len(found["earlier"]) == 1


def test_each_earlier_deletion_has_a_command_that_restores_only_it(cluster):
    cluster.put(["cert", "token", "config", "later"])
    cluster.delete(["cert", "token", "config"], others=200)
    preview = cluster.undelete()
    assert preview["keys"] == ["/app/config"] and "warning" not in preview
    cluster.delete(["later"])  # between the preview and its confirmation
    cluster.follow(preview["run"])
    assert cluster.values().keys() == {"config"}
    token, cert = preview["earlier"]
    assert "/app/token" in token["deletion"] and "/app/cert" in cert["deletion"]
    cluster.follow(cluster.follow(cert["preview"])["run"])
    assert cluster.values().keys() == {"config", "cert"}


def test_readings_of_the_keeper_separate_deletions_without_an_archive(cluster):
    def record(age):
        at = time.time() - age
        path = cluster.site.folder / "sizes"
        trend.record(
            cluster.client.status().cluster_id, 1, at, path, revision=cluster.client.revision()
        )

    cluster.put(["token", "a", "b"])
    cluster.delete(["token"])
    record(120)
    record(60)
    cluster.delete("a")
    record(0)
    cluster.delete("b")
    assert cluster.undelete()["keys"] == ["/app/a", "/app/b"]


@pytest.mark.slow
@pytest.mark.parametrize("compacted", [False, True])
def test_archive_separates_deletions_by_time(cluster, compacted):
    """By revisions, the token belongs to the mistake, and `a` does not."""
    cluster.use_remote()
    cluster.put(["token", *"abc"])
    cluster.site.start_archiver(cluster.site.back_up())
    cluster.site.wait_archived(cluster.client.put("/other", "v"))
    cluster.delete(["token"])
    time.sleep(12)
    cluster.delete("a", others=60)
    cluster.delete("bc")
    if compacted:
        cluster.site.wait_archived(cluster.client.revision())
        cluster.compact()
    preview = cluster.undelete()
    assert preview["keys"] == ["/app/a", "/app/b", "/app/c"]
    (earlier,) = preview["earlier"]
    assert earlier["deletion"].startswith("/app/token, deleted at 20")
    cluster.follow(cluster.follow(earlier["preview"])["run"])
    assert cluster.values().keys() == {"token"}


@pytest.mark.slow
def test_slow_loop_on_a_busy_cluster_comes_back_whole(cluster):
    cluster.put("abcdefgh")
    cluster.delete("abcdefgh", others=120)
    assert cluster.undelete(confirm=True)["restored"] == 8


def test_deletion_of_a_leased_key_is_not_taken_for_the_one_before(cluster):
    lease = cluster.client.grant(600)
    cluster.put(["token"])
    cluster.client.put("/app/member", "v", lease)
    cluster.delete(["token"], others=200)
    cluster.delete(["member"])
    cluster.undelete(confirm=True)
    assert cluster.values().keys() == {"member"}

    cluster.client.revoke(lease)
    with pytest.raises(BackupError, match="lease has expired"):
        cluster.undelete(confirm=True)
    assert "/app/member" in cluster.undelete()["warning"] and cluster.values() == {}


@pytest.mark.parametrize("words", [["lock", "/app/job"], ["elect", "/app/job", "me"]])
def test_released_lock_or_election_is_never_revived(cluster, words):
    def acquire_and_release():
        with cluster.start_etcdctl(*words) as process:
            try:
                archive_site.wait_until(lambda: select.select([process.stdout], [], [], 0)[0])
                key = process.stdout.readline().strip()
                held = cluster.client.revision()
                process.send_signal(signal.SIGINT)
                process.wait(30)
            finally:
                process.kill()
        return key, held

    cluster.put(["config"])
    cluster.delete(["config"])
    key, held = acquire_and_release()
    assert int(key.rpartition("/")[2], 16) in bulk.lease_ids(cluster.client.transport)
    done = cluster.undelete(revision=held, confirm=True)
    assert cluster.values() == {} and done["skipped"] == [{"key": key, "reason": "lock"}]
    # The mistake may be the deletion of the lock, and the earlier deletion may be deliberate.
    with pytest.raises(BackupError, match="is a lock"):
        cluster.undelete(confirm=True)
    preview = cluster.undelete()
    assert key in preview["warning"] and cluster.values() == {}
    assert cluster.follow(preview["run"])["keys"] == ["/app/config"]
    acquire_and_release()


def test_search_warns_only_if_a_compaction_may_hide_the_start(cluster):
    cluster.put("abc")
    cluster.delete("a")
    cluster.compact()
    cluster.delete("bc")
    found = cluster.undelete()
    assert found["restored"] == 2 and "More keys may have been deleted" in found["warning"]
    cluster.put("de")
    cluster.compact()
    cluster.put("d")
    cluster.delete_prefix()
    assert "warning" not in cluster.undelete()


@pytest.mark.slow
def test_snapshot_is_used_only_after_a_compaction(cluster):
    cluster.put("ab", "stale")
    cluster.take_snapshot()
    before = cluster.put("ab", "last")
    cluster.take_snapshot("etcd/1")
    cluster.delete_prefix()
    found = cluster.undelete()
    assert found["revision"] == str(before) and "warning" not in found

    cluster.compact()
    with pytest.raises(BackupError, match="stale"):
        cluster.undelete(confirm=True)
    found = cluster.undelete()
    assert "stale" in found["warning"] and "etcd/1" in found["warning"]
    assert cluster.values() == {}
    cluster.undelete(revision=int(found["revision"]), confirm=True)
    assert cluster.values() == dict.fromkeys("ab", "stale")
    with pytest.raises(BackupError, match="no deletion"):
        cluster.undelete("/typo/")


@pytest.mark.slow
@pytest.mark.parametrize("others", [0, 5])
def test_history_inside_a_later_snapshot_gives_the_last_values(cluster, others):
    cluster.put("abc", "stale")
    cluster.take_snapshot()
    cluster.put("abc", "last")
    cluster.delete("abc")
    cluster.write_others(others)
    cluster.take_snapshot()
    cluster.compact()
    assert "warning" not in cluster.undelete(confirm=True)
    assert cluster.values() == dict.fromkeys("abc", "last")


@pytest.mark.slow
def test_backup_without_an_archive_is_used_with_a_warning(cluster):
    cluster.use_remote()
    cluster.put("ab", "stale")
    backup = cluster.site.back_up()
    cluster.put("ab", "last")
    cluster.delete_prefix()
    cluster.compact()
    cluster.site.back_up()
    found = cluster.undelete()
    assert found["revision"] == str(backup.revision) and "stale" in found["warning"]


@pytest.mark.slow
@pytest.mark.parametrize("compacted", ["after", "during the deletion", "during the search"])
def test_search_continues_in_the_archive(cluster, monkeypatch, compacted):
    # The deletion waits for the archive halfway, which must not count as the end of it.
    patient = grouping._Scale(grouping.MAX_PAUSE, grouping.MAX_PAUSE, 3)
    monkeypatch.setattr(grouping, "_SECONDS", patient)
    cluster.use_remote()
    cluster.put("abcd", "stale")
    cluster.site.start_archiver(cluster.site.back_up())
    before = cluster.put("abcd", "last")
    cluster.delete("ab", others=2)
    cluster.site.wait_archived(cluster.client.revision())
    if compacted == "during the deletion":
        cluster.compact()
    cluster.delete("cd", others=2)
    lease = cluster.client.grant(60)
    cluster.client.put(f"/app/job/{lease:x}", "", lease)
    cluster.delete([f"job/{lease:x}"])
    newest = cluster.client.revision()
    cluster.site.wait_for(lambda status: status.received >= newest)
    if compacted == "after":
        cluster.compact()
    if compacted == "during the search":
        read = bulk.iter_prefix

        def compact_and_read(transport, prefix, revision=0, **options):
            if revision == before + 4 and cluster.client.has_revision(before):
                cluster.compact()
            return read(transport, prefix, revision, **options)

        monkeypatch.setattr(bulk, "iter_prefix", compact_and_read)
    preview = cluster.undelete()
    assert not cluster.client.has_revision(before)
    assert preview["revision"] == str(before)
    assert preview["warning"].startswith(f"/app/job/{lease:x} vanished")
    cluster.follow(preview["run"])
    assert cluster.values() == dict.fromkeys("abcd", "last")


@pytest.mark.slow
def test_preview_from_the_archive_lists_the_store_once(cluster, monkeypatch):
    cluster.use_remote()
    cluster.site.start_archiver(cluster.site.back_up())
    before = cluster.put("ab")
    cluster.site.wait_archived(before)
    time.sleep(2)  # The archiver polls the revision every second.
    then = time.time()
    time.sleep(1)
    cluster.delete("ab")
    cluster.site.wait_archived(cluster.client.put("/other", "v"))
    cluster.compact()
    list_segments, listings = Archive.list_segments, []

    def count_listing(*arguments):
        listings.append(arguments)
        return list_segments(*arguments)

    monkeypatch.setattr(Archive, "list_segments", count_listing)
    for point in ({}, {"revision": before}, {"time_text": str(then), "overwrite": True}):
        listings.clear()
        assert (cluster.undelete(**point)["restored"], len(listings)) == (2, 1)


@pytest.mark.slow
def test_deletion_after_the_end_of_the_archive_uses_its_last_revision(cluster):
    cluster.use_remote()
    cluster.put("ab", "stale")
    cluster.site.start_archiver(cluster.site.back_up())
    archived = cluster.put("ab", "archived")
    cluster.site.wait_archived(archived)
    cluster.site.archiving.close()
    cluster.write_others(3)
    cluster.delete_prefix()
    cluster.compact()
    cluster.site.start_archiver(cluster.site.back_up())
    cluster.site.wait_archived(cluster.client.put("/other", "v"))
    found = cluster.undelete()
    assert found["revision"] == str(archived) and "stale" in found["warning"]


@pytest.mark.slow
def test_namespace_deletion_is_found_in_the_archive(cluster):
    cluster.use_remote()
    cluster.site.start_archiver(cluster.site.back_up())
    before = cluster.client.put("/registry/namespaces/shop", "v")
    cluster.client.delete("/registry/namespaces/shop")
    cluster.site.wait_archived(cluster.client.put("/other", "v"))
    cluster.compact()
    assert cluster.undelete("", namespace="shop")["revision"] == str(before)
