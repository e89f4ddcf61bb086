"""`undelete overwrite=true` with a real etcd."""

import json
import shlex
import time

import archive_site
import pytest

from backup.admin.undelete import writer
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
        return self.run(**{"overwrite": False, **given})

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
    cluster.follow(cluster.follow(done.data["undo"]).data["run"])
    assert cluster.values() == {**reverted, "bad": "2", "same": "4"}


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
    expected = {**cluster.values(), "member": "a"}
    assert skipped(cluster.run(revision=good, until=bad, confirm=True)) == {
        "leader": "lock",
        "session": "lease-expired",
        "replaced": "created",
        "dying": "terminating",
    }
    assert cluster.values() == expected and cluster.client.get("/app/member").lease == first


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
    cluster.follow(cluster.follow(done.data["undo"]).data["run"])
    assert cluster.values() == {"a": "2", "b": "3"}
