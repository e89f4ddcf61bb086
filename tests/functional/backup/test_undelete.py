"""`undelete` with a real etcd, and with the real archiver where the test needs it."""

import itertools
import json
import os
import time
import types

import archive_site
import backup_parts as parts
import pytest

import errors
from backup.admin.undelete import writer
from backup.admin.undelete.procedure import Site
from commands.backups import undelete
from errors import BackupError
from etcd import proto
from etcd.client import bulk
from etcd.client.bulk import NewKey


def no_remote():
    raise BackupError("no remote is configured")


class Cluster:
    """One member, and the command under test."""

    def __init__(self, member, folder, open_backups=no_remote):
        self.client = member.client(timeout=120.0)
        self._parts = (member.client, open_backups, folder / "work")

    def undelete(self, prefix="/app/", quota=0, **parameters):
        return undelete.run(
            Site(*self._parts, quota), undelete.UndeleteRequest(prefix, **parameters)
        ).data

    def fill(self, count, value=b"v", name=b"/app/%06d", batch=100):
        for first in range(0, count, batch):
            numbers = range(first, min(first + batch, count))
            bulk.write_all(self.client.transport, [NewKey(name % n, value, 0) for n in numbers])

    def delete_all(self):
        """Delete every key in one request, and return the revision before that."""
        before = self.client.revision()
        request = proto.DeleteRangeRequest(key=b"\0", range_end=b"\0")
        self.client.transport.call("KV/DeleteRange", request)
        return before

    def values(self):
        return {entry.key: entry.value for entry in self.client.iter_prefix("")}


def started(folder, authority, **options):
    (member,) = parts.cluster(folder, authority, heartbeat_ms=50, election_ms=500, **options)
    cluster = Cluster(member, folder)
    yield cluster
    cluster.client.close()
    member.stop()


@pytest.fixture(scope="module")
def shared(tmp_path_factory, authority):
    yield from started(tmp_path_factory.mktemp("undelete"), authority)


@pytest.fixture
def cluster(shared):
    shared.delete_all()
    return shared


@pytest.fixture
def configured(request, tmp_path, authority):
    yield from started(tmp_path, authority, **request.param)


@pytest.fixture
def archived(tmp_path, authority, local):
    site = archive_site.Site(tmp_path, authority, local)
    cluster = Cluster(site.member, tmp_path, lambda: site.operations)
    yield site, cluster
    cluster.client.close()
    site.close()


def test_preview_writes_nothing(cluster):
    cluster.fill(30)
    found = cluster.undelete(revision=cluster.delete_all())
    assert (found["restored"], len(found["keys"]), cluster.values()) == (30, 20, {})


def test_skipped_keys_are_listed_with_reasons(cluster, tmp_path):
    client = cluster.client
    alive, expired = client.grant(600), client.grant(600)
    for name, lease in {
        "plain": 0,
        "again": 0,
        "a.tmp": 0,
        "alive": alive,
        "dead": expired,
    }.items():
        client.put(f"/app/{name}", "then", lease)
    client.put("/other", "then")
    before = cluster.delete_all()
    client.revoke(expired)
    client.put("/app/again", "now")
    file = tmp_path / "list"
    done = cluster.undelete(revision=before, exclude=["*.tmp"], save_to=str(file), confirm=True)
    assert cluster.values() == {
        b"/app/plain": b"then",
        b"/app/alive": b"then",
        b"/app/again": b"now",
    }
    assert client.get("/app/alive").lease == alive
    skipped = {"/app/again": "exists", "/app/dead": "lease-expired", "/app/a.tmp": "excluded"}
    assert {each["key"]: each["reason"] for each in done["skipped"]} == skipped
    saved = {
        each["key"]: each["skipped"] for each in map(json.loads, file.read_text().splitlines())
    }
    assert saved == {"/app/plain": None, "/app/alive": None, **skipped}


def test_undelete_attaches_lease_with_negative_id(cluster):
    grant = proto.LeaseGrantRequest(ID=-5, TTL=600)
    cluster.client.transport.call("Lease/LeaseGrant", grant)
    cluster.client.put("/app/key", "v", -5)
    cluster.undelete(revision=cluster.delete_all(), confirm=True)
    assert cluster.client.get("/app/key").lease == -5


def test_undelete_skips_keys_changed_after_planning(cluster, monkeypatch):
    client, write = cluster.client, writer.PlanWriter.run
    lease = client.grant(600)
    cluster.fill(5)
    client.put("/app/leased", "v", lease)

    def interfere(self):
        client.put("/app/000002", "theirs")
        client.revoke(lease)
        write(self)

    monkeypatch.setattr(writer.PlanWriter, "run", interfere)
    done = cluster.undelete(revision=cluster.delete_all(), confirm=True)
    assert (done["restored"], done["skipped-counts"]) == (4, {"exists": 1, "lease-expired": 1})
    assert len(cluster.values()) == 5 and client.get("/app/000002").value == b"theirs"


def test_keys_are_written_in_order_of_creation(cluster, monkeypatch):
    monkeypatch.setattr(writer, "_MAX_KEYS", 1)
    for name in "cabc":
        cluster.client.put(f"/app/{name}", name)
    cluster.undelete(revision=cluster.delete_all(), confirm=True)
    entries = sorted(cluster.client.iter_prefix(""), key=lambda entry: entry.create_revision)
    assert [entry.value for entry in entries] == [b"c", b"a", b"b"]


def test_interrupted_undelete_can_be_repeated(cluster, monkeypatch, tmp_path):
    cluster.fill(1000)
    expected, write_all, calls = cluster.values(), bulk.write_all, []
    request = {
        "revision": cluster.delete_all(),
        "confirm": True,
        "save_to": str(tmp_path / "list"),
    }

    def lose_third_response(*arguments):
        calls.append(write_all(*arguments))
        if len(calls) == 3:
            raise errors.UnreachableError("the member is gone", sent=True)
        return calls[-1]

    monkeypatch.setattr(bulk, "write_all", lose_third_response)
    with pytest.raises(BackupError, match="256 of 1000"):
        cluster.undelete(**request)
    done = cluster.undelete(**request)
    assert (done["restored"], done["skipped"], len(calls)) == (1000 - 3 * 128, [], 8)
    assert cluster.values() == expected


def test_undelete_into_full_database_is_rejected_before_writing(cluster):
    cluster.fill(10, b"v" * 10_000)
    request = {"revision": cluster.delete_all(), "quota": 50_000}
    assert "quota-backend-bytes" in cluster.undelete(**request)["warning"]
    with pytest.raises(BackupError, match="quota-backend-bytes"):
        cluster.undelete(**request, confirm=True)
    assert cluster.values() == {}


def test_existing_save_to_file_is_rejected_before_writing(cluster, tmp_path):
    cluster.fill(1)
    (file := tmp_path / "list").write_text("mine")
    with pytest.raises(BackupError):
        cluster.undelete(revision=cluster.delete_all(), save_to=str(file), confirm=True)
    assert (cluster.values(), file.read_text()) == ({}, "mine")


def test_undelete_warns_if_recovery_point_is_after_the_delete(cluster):
    cluster.fill(1)
    assert "earlier point" in cluster.undelete(revision=cluster.delete_all() + 1)["warning"]


def test_undelete_from_compacted_revision_needs_a_remote(cluster):
    cluster.fill(1)
    before = cluster.delete_all()
    cluster.client.compact(before + 1)
    with pytest.raises(BackupError, match="no remote"):
        cluster.undelete(revision=before)


def kubernetes_object(uid, deleting=False):
    stamp = {"deletionTimestamp": "2026-12-18T19:00:00Z"} if deleting else {}
    return json.dumps({"apiVersion": "v1", "metadata": {"uid": uid, **stamp}}).encode()


def test_namespace_selects_only_its_keys(cluster):
    inside = ["namespaces/shop", "pods/shop/a", "services/specs/shop/a", "example.com/w/shop/a"]
    outside = ["namespaces/shop2", "pods/shop2/a", "pods/a/shop", "example.com/shop/a", "health"]
    for name in (*inside, *outside, "events/shop/a", "leases/shop/a"):
        cluster.client.put(f"/registry/{name}", "v")
    before = cluster.delete_all()
    for _ in range(300):
        cluster.client.put("/later", "v")
    done = cluster.undelete("", namespace="shop", confirm=True)
    assert (done["revision"], done["skipped-counts"]) == (str(before), {"transient": 2})
    assert cluster.values().keys() == {b"/later", *(f"/registry/{n}".encode() for n in inside)}


def test_unknown_namespace_is_an_error(cluster):
    with pytest.raises(BackupError, match="no deletion of the namespace typo"):
        cluster.undelete("", namespace="typo", confirm=True)


@pytest.mark.parametrize("compacted", [False, True])
def test_terminating_object_is_restored_from_earlier_revision_or_skipped(cluster, compacted):
    key = "/registry/example.com/widgets/a"
    intact = cluster.client.put(key, kubernetes_object("a"))
    for _ in range(2):
        marked = cluster.client.put(key, kubernetes_object("a", deleting=True))
    cluster.delete_all()
    if compacted:
        cluster.client.compact(marked)
    done = cluster.undelete("/registry/", revision=marked, confirm=True)
    if compacted:
        assert done["skipped-counts"] == {"terminating": 1}
        assert "2026-12-18T18:59:59Z" in done["warning"]
    else:
        assert cluster.values() == {key.encode(): kubernetes_object("a")}
        assert done["better-revision"] == str(intact)


def test_search_goes_back_to_where_kubernetes_began_a_deletion(cluster):
    client, namespace = cluster.client, "/registry/namespaces/shop"
    client.put(namespace, kubernetes_object("ns"))
    client.put("/registry/configmaps/shop/a", kubernetes_object("a"))
    expected = cluster.values()
    client.put(namespace, kubernetes_object("ns", deleting=True))
    client.delete("/registry/configmaps/shop/a")
    client.put(namespace, kubernetes_object("ns", deleting=True))
    client.delete(namespace)
    assert "warning" not in cluster.undelete("/registry/", confirm=True)
    assert cluster.values() == expected


@pytest.mark.parametrize("distance", [-1, 1000])
def test_until_outside_the_history_is_rejected(cluster, distance):
    cluster.fill(1)
    before = cluster.delete_all()
    with pytest.raises(BackupError, match="until is"):
        cluster.undelete(revision=before, until=before + distance, confirm=True)


@pytest.mark.parametrize(
    "configured", [{"max_txn_ops": 5, "max_request_bytes": 64 << 10}], indirect=True
)
def test_batches_shrink_to_fit_etcd_request_limits(configured):
    configured.fill(40, batch=5)
    configured.fill(70, b"v" * 30_000, b"/app/large/%d", batch=1)
    expected = configured.values()
    configured.client.put(
        "/app/" + "k" * 30_000, "v" * 30_000
    )  # each key appears twice in a transaction
    done = configured.undelete(revision=configured.delete_all(), confirm=True)
    assert done["skipped-counts"] == {"too-large": 1} and configured.values() == expected


@pytest.mark.slow
@pytest.mark.parametrize("configured", [{"max_request_bytes": 10 << 20}], indirect=True)
def test_undelete_restores_values_of_ten_megabytes(configured):
    configured.fill(6, os.urandom(10_000_000), batch=1)
    expected = configured.values()
    configured.undelete(revision=configured.delete_all(), confirm=True)
    assert configured.values() == expected


@pytest.mark.slow
def test_undelete_uses_archive_if_etcd_compacts_during_the_read(archived, monkeypatch):
    site, cluster = archived
    site.start_archiver(site.back_up(), interval=3.0)
    # Store a first segment, because undelete does not wait for an archive that has none.
    site.wait_archived(cluster.client.put("/other", "v"))
    cluster.delete_all()
    cluster.fill(300)
    expected, before, read = cluster.values(), cluster.delete_all(), bulk._read_page
    site.wait_for(lambda status: status.received > before)

    def compact_after_a_page(transport, start, *arguments, **options):
        if start != b"/app/" and cluster.client.has_revision(before):
            cluster.client.compact(before + 1)
        return read(transport, start, *arguments, **options)

    monkeypatch.setattr(bulk, "_read_page", compact_after_a_page)
    assert cluster.undelete(revision=before, confirm=True)["restored"] == 300
    assert not cluster.client.has_revision(before) and cluster.values() == expected


@pytest.mark.slow
def test_undelete_by_time_works_inside_an_archive_gap(archived):
    """The delete is one revision of 70 MB, which is more than the archiver accepts."""
    site, cluster = archived
    cluster.fill(700, name=b"/app/%06d" + b"k" * 100_000, batch=5)
    site.start_archiver(site.back_up())
    site.wait_archived(cluster.client.put("/other", "v"))
    time.sleep(2)  # the archiver polls the revision every second
    then = time.time()
    cluster.delete_all()
    assert cluster.undelete(time_text=str(then), confirm=True)["restored"] == 700
    assert site.wait_for(lambda status: status.gap)
    assert site.operations.recovery_points().summary.endswith("1 gap")


def test_undelete_pauses_between_encrypted_objects_of_different_resources(cluster, monkeypatch):
    """Without a pause, the garbage collector may see a Pod first and delete its ReplicaSet."""
    groups = [
        ["deployments/shop/a"],
        ["replicasets/shop/a"],
        ["pods/shop/a", "pods/shop/b"],
        ["example.com/widgets/shop/a"],
        ["example.com/gadgets/shop/a"],
        ["secrets/shop/a", "secrets/shop/b"],
    ]
    for name in ["namespaces/shop", *itertools.chain(*groups)]:
        cluster.client.put(f"/registry/{name}", "k8s:enc:aescbc:v1:key:secret")
    written = []

    def record_new_keys(_seconds):
        names = {key.decode().removeprefix("/registry/") for key in cluster.values()}
        written.append(sorted(names.difference(*written)))

    monkeypatch.setattr(writer, "time", types.SimpleNamespace(sleep=record_new_keys))
    cluster.undelete("", namespace="shop", revision=cluster.delete_all(), confirm=True)
    assert written == groups
