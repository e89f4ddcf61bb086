"""`undelete overwrite=true` with a real etcd."""

import json
import shlex
import time

import archive_site
import pytest

import errors
from backup import verify
from backup.admin.undelete import journal, writer
from backup.admin.undelete.procedure import Site
from commands import etcd_admin
from commands.backups import undelete
from errors import BackupError
from etcd.client import bulk


class Cluster:
    """One member with a remote, and the command under test."""

    def __init__(self, site) -> None:
        self.site, self.client = site, site.online

    def run(self, **parameters):
        site = Site(self.site.member.client, lambda: self.site.operations, self.site.folder / "w")
        request = undelete.UndeleteRequest(**{"prefix": "/app/", "overwrite": True, **parameters})
        return undelete.run(site, request)

    def follow(self, command):
        """Run a command from the output, as `etcd-admin` parses it."""
        given = vars(etcd_admin.build_parser().parse_args(shlex.split(command)[2:]))
        del given["command"], given["output"]
        return self.run(**{"overwrite": False, **given, "prefix": given["prefix"] or ""})

    def follow_preview(self, command):
        return self.follow(self.follow(command).data["run"])

    def revert(self, revision, **parameters):
        return self.follow(self.run(revision=revision, **parameters).data["run"])

    def state(self) -> dict[str, tuple[str, int]]:
        """Return each key's value and lease."""
        entries = self.client.iter_prefix("/app/")
        return {e.key.decode()[5:]: (e.value.decode(), e.lease) for e in entries}

    def put(self, lease=0, **values) -> int:
        return max(self.client.put(f"/app/{name}", text, lease) for name, text in values.items())

    def values(self) -> dict[str, str]:
        return {e.key.decode()[5:]: e.value.decode() for e in self.client.iter_prefix("/app/")}


@pytest.fixture
def cluster(tmp_path, authority, local):
    site = archive_site.Site(tmp_path, authority, local)
    yield Cluster(site)
    site.close()


def skipped(result) -> dict[str, str]:
    return {each["key"][5:]: each["reason"] for each in result.data["skipped"]}


def test_revert_replaces_only_what_the_preview_listed(cluster):
    good = cluster.put(**dict.fromkeys(["bad", "gone", "fixed", "dropped", "late", "same"], "1"))
    cluster.put(bad="2", fixed="2", dropped="2", new="2")
    cluster.client.delete("/app/gone")
    cluster.client.put("/other", "2")
    before = cluster.values()
    preview = cluster.run(revision=good)
    assert preview.data["keys"] == ["/app/bad", "/app/dropped", "/app/fixed", "/app/gone"]
    assert preview.data["overwritten"] == preview.data["keys"][:3]
    assert skipped(preview) == {"new": "created"} and cluster.values() == before
    assert preview.text.endswith(f"`{preview.data['run']}`")

    cluster.put(fixed="3", late="3")
    cluster.client.delete("/app/dropped")
    done = cluster.follow(preview.data["run"])
    reverted = {"bad": "1", "gone": "1", "fixed": "3", "late": "3", "same": "1", "new": "2"}
    assert cluster.values() == reverted and cluster.client.get("/other").value == b"2"
    later = dict.fromkeys(["fixed", "late", "dropped"], "written-later")
    assert skipped(done) == {**later, "new": "created"}
    assert cluster.follow(preview.data["run"]).data["restored"] == 0

    cluster.put(same="4")
    undone = cluster.follow_preview(done.data["undo"])
    assert (undone.data["overwritten"], undone.data["undeleted"]) == (["/app/bad"], ["/app/gone"])
    assert cluster.values() == {"bad": "2", "fixed": "3", "late": "3", "same": "4", "new": "2"}
    assert cluster.follow_preview(done.data["undo"]).data["restored"] == 0


def test_undo_takes_back_every_run_of_a_killed_revert_and_no_write_of_a_client(
    cluster, monkeypatch
):
    names = [f"{number:02}" for number in range(40)]
    good = cluster.put(**dict.fromkeys(names, "good"))
    cluster.put(**dict.fromkeys(names[::2], "bad"))
    for name in names[1::2]:
        cluster.client.delete(f"/app/{name}")
    expected = cluster.values()
    command = cluster.run(revision=good).data["run"]
    write_all, revisions = bulk.write_all, []

    def write_as_client(name, value):
        cluster.put(**{name: value})
        expected[name] = value

    def write_beside_clients(*arguments):
        revisions.append(write_all(*arguments))
        write_as_client(f"busy-{len(revisions) % 3}", str(len(revisions)))
        if len(revisions) == 2:
            raise KeyboardInterrupt
        if len(revisions) == 4:
            raise errors.UnreachableError("the response is lost", sent=True)
        return revisions[-1]

    with monkeypatch.context() as patch:
        patch.setattr(writer, "_MAX_KEYS", 5)
        patch.setattr(bulk, "write_all", write_beside_clients)
        with pytest.raises(KeyboardInterrupt):
            cluster.follow(command)
        for name in ("00", "01", "38", "39"):  # The revert has reached only the first two.
            write_as_client(name, "good")
        with pytest.raises(BackupError, match="undo"):
            cluster.follow(command)
        done = cluster.follow(command)
    assert {cluster.values()[name] for name in names} == {"good"}
    write_as_client("02", "theirs")
    cluster.client.delete("/app/04")
    del expected["04"]

    undone = cluster.follow_preview(done.data["undo"])
    assert cluster.values() == expected and undone.data["restored"] == 34
    assert skipped(undone)["02"] == skipped(undone)["04"] == "written-later"


def test_undo_needs_only_the_command_of_its_revert(cluster, monkeypatch):
    monkeypatch.setattr(journal, "MAX_JOURNALS", 2)
    good = cluster.put(a="1", b="1", c="1")
    bad = cluster.put(a="2", b="2", c="2")
    first, second, third = (
        cluster.run(revision=good, until=bad, include=[pattern]).data["run"]
        for pattern in ("/app/a", "/app/b", "/app/")
    )
    with pytest.raises(BackupError, match="no revert"):
        cluster.follow(f"{first} --undo")
    for command in (first, second, third):
        cluster.follow(command)
    cluster.follow(f"{third} --undo")
    assert cluster.values() == {"a": "1", "b": "1", "c": "2"}
    cluster.follow(f"{second} --undo")
    with pytest.raises(BackupError, match="no revert"):
        cluster.follow(f"{first} --undo")
    with pytest.raises(BackupError, match="revision and until"):
        cluster.run(revision=good, undo=True, confirm=True)
    assert cluster.values() == {"a": "1", "b": "2", "c": "2"}


def test_revert_and_undo_bring_back_leases(cluster):
    alive, ending = cluster.client.grant(600), cluster.client.grant(600)
    cluster.put(attached="v", doomed="v")
    cluster.put(ending, orphan="v")
    good = cluster.put(alive, detached="v")
    cluster.put(alive, attached="v")
    cluster.put(ending, doomed="v")
    cluster.put(detached="v", orphan="v")
    done = cluster.revert(good)
    leases = {"attached": 0, "doomed": 0, "detached": alive, "orphan": ending}
    assert cluster.state() == {name: ("v", lease) for name, lease in leases.items()}

    cluster.client.revoke(ending)
    undone = cluster.follow_preview(done.data["undo"])
    assert cluster.state() == {"attached": ("v", alive), "doomed": ("v", 0), "detached": ("v", 0)}
    assert skipped(undone)["doomed"] == "lease-expired"


@pytest.mark.parametrize("is_patroni", [True, False])
def test_revert_leaves_the_state_of_a_running_client_unless_it_is_named(cluster, is_patroni):
    lease = cluster.client.grant(600)
    cluster.put(lease, member="1")
    cluster.put(initialize="7312345678901234567" if is_patroni else "yes")
    good = cluster.put(config="1", status="1", sync="1")
    cluster.put(lease, member="2")
    cluster.put(config="2", status="2")
    cluster.client.delete("/app/sync")
    left = ["member", "status", "sync"] if is_patroni else ["member"]
    assert skipped(cluster.revert(good)) == dict.fromkeys(left, "in-use")
    assert cluster.values()["config"] == "1" and cluster.values()["member"] == "2"

    assert skipped(cluster.run(revision=good, include=["/app/mem*"])) == {"member": "in-use"}
    cluster.revert(good, prefix="/app/member")
    cluster.revert(good, prefix="", include=["/app/status,/app/sync"])
    assert {cluster.values()[name] for name in left} == {"1"}


def test_revert_needs_a_point_in_time_and_a_preview(cluster):
    good = cluster.put(a="1")
    cluster.put(a="2")
    with pytest.raises(BackupError, match="time or a revision"):
        cluster.run()
    with pytest.raises(BackupError, match="without confirm"):
        cluster.run(revision=good, confirm=True)
    assert cluster.values() == {"a": "2"}


def test_revert_skips_keys_that_change_while_it_writes(cluster, monkeypatch):
    good = cluster.put(a="1", b="1", c="1")
    bad = cluster.put(a="2", b="2", c="2")
    write = writer.PlanWriter.run

    def interfere(self):
        cluster.put(a="2")
        cluster.client.delete("/app/b")
        write(self)

    monkeypatch.setattr(writer.PlanWriter, "run", interfere)
    done = cluster.run(revision=good, until=bad, confirm=True)
    assert cluster.values() == {"a": "2", "c": "1"}
    assert skipped(done) == {"a": "written-later", "b": "written-later"}


def test_revert_leaves_elections_and_dead_or_replaced_objects(cluster):
    def kubernetes_object(uid, spec, **metadata):
        return json.dumps({"apiVersion": "v1", "metadata": {"uid": uid, **metadata}, "spec": spec})

    first, second, expired = (cluster.client.grant(600) for _ in range(3))
    cluster.put(first, leader="a", member="a")
    cluster.put(expired, session="a")
    good = cluster.put(replaced=kubernetes_object("x", 1), dying=kubernetes_object("y", 1))
    cluster.put(second, leader="b", member="b", session="b")
    cluster.client.revoke(expired)
    dying = kubernetes_object("y", 2, deletionTimestamp="2026-12-18T19:00:00Z")
    bad = cluster.put(replaced=kubernetes_object("z", 2), dying=dying)
    expected = cluster.state()
    assert skipped(cluster.run(revision=good, until=bad, confirm=True)) == {
        "leader": "lock",
        "member": "in-use",
        "session": "lease-expired",
        "replaced": "created",
        "dying": "terminating",
    }
    assert cluster.state() == expected


def test_preview_lists_every_key_that_an_action_result_can_hold(cluster):
    names = [b"/app/%04d" % number for number in range(2000)]
    revisions = dict.fromkeys(range(0, len(names), 100), 0)
    for value in (b"1", b"2"):
        good = cluster.client.revision()
        for first, replaces in revisions.items():
            batch = [bulk.NewKey(name, value, 0, replaces) for name in names[first : first + 100]]
            revisions[first] = bulk.write_all(cluster.client.transport, batch)
    preview = cluster.run(revision=good)
    assert preview.text.count("overwritten") == len(preview.data["keys"]) == len(names)
    shown = preview.results["keys"].count("overwritten")
    assert shown > 500 and f"{len(names) - shown} more" in preview.results["keys"]


@pytest.mark.slow
def test_revert_and_its_undo_survive_compactions_with_the_archive(cluster):
    def compact():
        cluster.site.wait_archived(revision := cluster.client.put("/other", "v"))
        cluster.client.compact(revision)

    cluster.site.start_archiver(cluster.site.back_up())
    cluster.site.wait_archived(cluster.put(a="1", b="1"))
    time.sleep(2)  # The archiver polls the revision every second.
    then = time.time()
    time.sleep(1)  # A write within a moment of that time may count as before it.
    cluster.put(a="2", b="2")
    compact()
    preview = cluster.run(time_text=str(then))
    assert preview.data["overwritten"] == ["/app/a", "/app/b"], preview.text
    cluster.put(b="3")
    compact()
    done = cluster.follow(preview.data["run"])
    assert cluster.values() == {"a": "1", "b": "3"}
    compact()
    cluster.follow_preview(done.data["undo"])
    assert cluster.values() == {"a": "2", "b": "3"}


def test_journal_does_not_count_as_data_of_a_backup(cluster, tmp_path):
    good = cluster.put(config="1")
    cluster.put(config="2")
    cluster.revert(good)
    cluster.client.delete("/app/config")
    assert cluster.client.count() == 1
    taken = cluster.client.snapshot(tmp_path / "taken.db", cluster.client.endpoints[0]).path
    assert verify.verify_snapshot(taken, tmp_path / "verify").keys == 0
