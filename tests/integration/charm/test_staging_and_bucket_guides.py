"""The guides to a staging copy and to another bucket work as they are written.

The tests continue each other, in order.
"""

import json
import re

import bucket
import pytest
from cluster_under_test import Cluster, eventually
from reader import DOCS, Shell, follow, provide_bucket

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

BACKUPS, STAGING, MOVE = (f"how-to/{n}.md" for n in ("backups", "staging-copy", "move-backups"))
STORE = "0"  # the machine that serves the buckets
READ_ONLY_PORT = bucket.PORT + 1
LIST = "juju run etcd/leader list-backups"


@pytest.fixture(scope="module")
def shell(juju, etcd_charm, tmp_path_factory) -> Shell:
    """A shell with `rclone.conf`, and `read-only.conf` for a server that refuses every write."""
    home = tmp_path_factory.mktemp("reader")
    provide_bucket(juju, BACKUPS, home)
    juju.ssh(
        STORE,
        f"sudo mkdir {bucket.ROOT}/other-bucket && sudo systemd-run --quiet --unit=s3-read-only "
        "/tmp/rclone serve s3 --read-only --dir-cache-time 1s --auth-key READER,READERKEY "
        f"--addr :{READ_ONLY_PORT} {bucket.ROOT}",
    )
    config = (home / "rclone.conf").read_text().replace(f":{bucket.PORT}", f":{READ_ONLY_PORT}")
    config = config.replace("ACCESSKEY", "READER").replace("SECRETKEY", "READERKEY")
    (home / "read-only.conf").write_text(config)
    return Shell(juju, home, etcd_charm)


@pytest.fixture(scope="module")
def production(juju, etcd_charm, shell) -> Cluster:
    juju.deploy(etcd_charm, "etcd")
    cluster = Cluster(juju).wait_healthy(1)
    cluster.put("/app/config", "first")
    follow(BACKUPS, shell, cluster, "2. Set the remote")
    shell.repeat(LIST, r"\| verified ")
    return cluster


def put(cluster: Cluster, value: str) -> int:
    """Write a value, and return its revision."""
    response = cluster.etcdctl(cluster.leader(), f"put /app/config {value} -w json")
    return json.loads(response)["header"]["revision"]


def await_archive(cluster: Cluster, revision: int) -> None:
    def has_reached() -> bool:
        found = re.findall(r"revision (\d+)", read_range(cluster))
        return bool(found) and int(found[-1]) >= revision

    eventually(has_reached, every=5)


def read_range(cluster: Cluster) -> str:
    return cluster.run("list-backups").results.get("recoverable", "")


def test_staging_copy_is_fresh_after_each_night(juju, production: Cluster, shell: Shell):
    staging = Cluster(juju, "staging")
    follow(STAGING, shell, staging)
    assert staging.wait_healthy(1).get("/app/config") == "first"

    staging.put("/app/experiment", "only in staging")
    await_archive(production, put(production, "second"))
    (nightly,) = re.findall(r"(?m)^30 3 \* \* \* (.*)", (DOCS / STAGING).read_text())
    shell.run(nightly.replace("MODEL", juju.model))
    assert staging.wait_healthy(1).get("/app/config") == "second"
    assert staging.get("/app/experiment") == ""
    eventually(lambda: not staging.shell("staging/0", "find /var/lib/etcd -path '*/kept/*'"))
    shell.run("juju status; juju run staging/leader health")
    log = production.shell(STORE, "journalctl -u s3-read-only")
    assert "read only file system" not in log.lower()


def test_moved_backups_have_no_gap(production: Cluster, shell: Shell):
    config = shell.home / "rclone.conf"
    config.write_text(config.read_text() + config.read_text().replace("[store]", "[new]"))
    pinned = production.run("create-backup").results["backup"]["id"]
    production.run("verify-backup", backup_id=pinned)
    production.run("pin-backup", backup_id=pinned, label="keep")
    revisions = [put(production, "before")]
    start = read_range(production).partition(" to ")[0]

    follow(MOVE, shell, production, "1. Copy to the new bucket")
    # Only the old bucket has these changes, because etcd compacts them.
    revisions += [put(production, value) for value in ("overwritten", "compacted", "last")]
    await_archive(production, revisions[-1])
    production.etcdctl("etcd/0", f"compact {revisions[-1]}")
    follow(MOVE, shell, production, "2. Bring the copy up to date")
    revisions += [put(production, value) for value in ("during", "the-switch")]
    follow(MOVE, shell, production, "3. Switch")
    revisions.append(put(production, "after"))
    await_archive(production, revisions[-1])

    production.shell(STORE, f"rm -r {bucket.ROOT}/my-bucket")
    listed = production.run("list-backups").results
    assert listed["recoverable"].startswith(start) and listed["recoverable"].endswith("no gap")
    assert f"{pinned} is pinned" in listed["backups"]
    for revision in revisions:
        result = production.run("restore", revision=revision, dry_run=True).results
        assert int(result["revision"]) == revision
    production.run("restore", revision=revisions[1])
    eventually(lambda: production.get("/app/config") == "overwritten", 240)
