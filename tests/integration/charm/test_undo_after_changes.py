"""A revert is undone after a refresh from 2.0, a compaction, a restore and a downgrade.

Authentication is on, and the archive is encrypted and copied. The tests continue each other.
"""

import json
import shlex

import bucket
import pytest
import release
import released_charms
import releases as builds
from cluster_under_test import Cluster, eventually
from etcd_versions import BUNDLED
from stored_backups import COPIES, STORE, assert_encrypted, read_revision, restore

pytestmark = pytest.mark.slow

RELEASE_2_0 = "1ae645d2"
LATEST = builds.pinned(builds.BUNDLED[-1])
GOOD = {"overwritten": "good", "deleted": "good"}
BAD = {"overwritten": "bad"}


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """One unit of 2.0, whose archiver would upload only once an hour."""
    address = bucket.serve(juju)[1]
    secret = juju.add_secret("passphrase", {"passphrase": "staple-horse-battery-correct"})
    config = {"authentication": True, "archive-interval": "1h", "backup-passphrase": str(secret)}
    juju.deploy(released_charms.pack(RELEASE_2_0, etcd_charm), "etcd", config=config)
    juju.grant_secret(secret, "etcd")
    cluster = Cluster(juju)
    bucket.use(juju, address)
    juju.config("etcd", {"backup-copy-remote": "vault:copies"})
    cluster.wait_healthy(1)
    eventually(lambda: cluster.shell(STORE, f"find {COPIES} -type f").strip(), 60, 3)
    return cluster


def follow(cluster: Cluster, command: str) -> dict:
    """Run a `juju run` command from a result, and return its results."""
    output = cluster.juju.cli(*shlex.split(command)[1:], "--format=json")
    (task,) = json.loads(output).values()
    return task["results"]


def read(cluster: Cluster, prefix: str) -> dict[str, str]:
    words = cluster.etcdctl("etcd/0", f"get --prefix {prefix}").replace(prefix, "").split()
    return dict(zip(words[::2], words[1::2], strict=True))


def revert_mistake(cluster: Cluster, prefix: str) -> str:
    """Take the keys from `GOOD` to `BAD`, and revert that. Return the command that undoes it."""
    for name, value in GOOD.items():
        cluster.put(prefix + name, value)
    good = read_revision(cluster)
    cluster.put(f"{prefix}overwritten", "bad")
    cluster.etcdctl("etcd/0", f"del {prefix}deleted")
    preview = cluster.run("undelete", prefix=prefix, revision=good, overwrite=True).results
    undo = follow(cluster, preview["run"])["undo"]
    assert read(cluster, prefix) == GOOD
    return undo


def undo_revert(cluster: Cluster, command: str) -> str:
    """Preview and confirm an undo, and return its message."""
    return follow(cluster, follow(cluster, command)["run"])["message"]


def change_version(cluster: Cluster, action: str, version: str, **params: str) -> None:
    cluster.run(action, confirm=True, **params)
    eventually(lambda: release.versions(cluster) == {version}, 60, 3)
    cluster.wait_healthy(1)


def test_command_that_2_0_printed_works_after_the_refresh(cluster: Cluster, etcd_charm):
    undo = revert_mistake(cluster, "/old/")
    released_charms.refresh(cluster, etcd_charm)
    undo_revert(cluster, undo)
    assert read(cluster, "/old/") == GOOD | BAD  # That command never deleted a key.


def test_undo_reads_the_encrypted_archive_after_a_compaction(cluster: Cluster):
    undo = revert_mistake(cluster, "/compacted/")
    cluster.put("/compacted/later", "kept")
    cluster.run("compact")
    assert "come from backup" in undo_revert(cluster, undo)
    assert read(cluster, "/compacted/") == BAD | {"later": "kept"}
    assert_encrypted(cluster, bucket.ROOT)


def test_undo_after_a_restore_covers_only_the_restored_revert(cluster: Cluster):
    restored = revert_mistake(cluster, "/restored/")
    revision = read_revision(cluster)
    discarded = revert_mistake(cluster, "/discarded/")
    cluster.run("compact")
    restore(cluster, revision=revision)
    cluster.wait_healthy(1)
    undo_revert(cluster, restored)
    assert read(cluster, "/restored/") == BAD
    words = (word.partition("=") for word in shlex.split(discarded)[4:] if word[0] != "-")
    params = {name: value if name == "prefix" else json.loads(value) for name, _, value in words}
    assert "Found no revert" in cluster.refusal("undelete", **params)


def test_undo_reads_the_history_from_before_an_upgrade(cluster: Cluster):
    on_default = revert_mistake(cluster, "/default/")
    change_version(cluster, "upgrade", LATEST, to=LATEST)
    cluster.run("create-backup")
    cluster.run("compact")
    undo_revert(cluster, on_default)
    assert read(cluster, "/default/") == BAD


def test_downgrade_takes_a_backup_that_its_etcd_can_read(cluster: Cluster):
    def count_backups() -> int:
        return len(json.loads(cluster.run("list-backups", format="json").results["backups"]))

    before = count_backups()
    change_version(cluster, "downgrade", BUNDLED)
    eventually(lambda: count_backups() > before, 40, 3)
    undo = revert_mistake(cluster, "/downgraded/")
    cluster.run("compact")
    undo_revert(cluster, undo)
    assert read(cluster, "/downgraded/") == BAD


def test_traces_of_reverts_and_restores_do_not_pass_for_data(cluster: Cluster):
    # Each Kubernetes object gets its own record, so a revert can leave this many.
    records = "".join(f'put /etcd-charm/reverts/0/{number} ""\n' for number in range(120))
    cluster.etcdctl("etcd/0", f"txn <<'END'\n\n{records}\n\nEND")
    cluster.etcdctl("etcd/0", "del /a /etcd-charm/")
    cluster.etcdctl("etcd/0", "del /etcd-charm0 /z")
    backup = cluster.run("create-backup").results["backup"]["id"]
    cluster.run("verify-backup", backup_id=backup)
    cluster.put("/new", "data")
    assert "allow-empty" in cluster.refusal("restore", backup_id=backup)
    assert cluster.failed_hooks() == []
