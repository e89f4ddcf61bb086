"""`undelete` and `usage since=` on a default deployment, as actions and through `etcd-admin`."""

import json
import shlex

import pytest
from cluster_under_test import Cluster, eventually

from etcd.usage import trend

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    juju.deploy(etcd_charm, "etcd")
    return Cluster(juju).wait_healthy(1)


def put(cluster: Cluster, key: str, value: str) -> int:
    response = cluster.etcdctl(cluster.leader(), f"put {key} {value} -w json")
    return json.loads(response)["header"]["revision"]


def follow(cluster: Cluster, command: str) -> dict:
    """Run a `juju run` command from a result, and return its results."""
    output = cluster.juju.cli(*shlex.split(command)[1:], "--format=json")
    (task,) = json.loads(output).values()
    return task["results"]


def admin(cluster: Cluster, command: str) -> dict:
    command = command.removeprefix("sudo ")
    return json.loads(cluster.shell(cluster.leader(), f"{command} -o json 2>/dev/null"))


def test_action_reverts_a_key_and_undoes_the_revert(cluster: Cluster):
    good = put(cluster, "/app/config", "good")
    put(cluster, "/app/config", "bad")
    preview = cluster.run("undelete", prefix="/app/", revision=good, overwrite=True).results
    assert "/app/config" in preview["keys"] and cluster.get("/app/config") == "bad"
    done = follow(cluster, preview["run"])
    assert cluster.get("/app/config") == "good"
    follow(cluster, follow(cluster, done["undo"])["run"])
    assert cluster.get("/app/config") == "bad"


def test_admin_command_reverts_a_key(cluster: Cluster):
    good = put(cluster, "/admin/config", "good")
    put(cluster, "/admin/config", "bad")
    preview = admin(cluster, f"etcd-admin undelete /admin/ --revision {good} --overwrite")
    assert "undo" in admin(cluster, preview["run"])
    assert cluster.get("/admin/config") == "good"


def test_action_lists_an_earlier_deletion(cluster: Cluster):
    for name in ("token", "config"):
        put(cluster, f"/two/{name}", name)
        cluster.etcdctl(cluster.leader(), f"del /two/{name}")
    preview = cluster.run("undelete", prefix="/two/").results
    follow(cluster, preview["run"])
    assert (cluster.get("/two/token"), cluster.get("/two/config")) == ("", "config")
    follow(cluster, follow(cluster, preview["earlier"].splitlines()[1])["run"])
    assert cluster.get("/two/token") == "token"


def test_usage_shows_what_grew_since_a_revision_or_a_time(cluster: Cluster):
    since = put(cluster, "/old/key", "x" * 20_000)
    # The keeper has recorded a revision once the file has a line.
    eventually(lambda: cluster.shell(cluster.leader(), f"cat {trend.FILE.path} || true"), every=5)
    put(cluster, "/new/key", "x" * 50_000)
    table = cluster.run("usage", since=since, sample=1).results["usage"]
    assert "/new/" in table and "+50 kB" in table and "/old/" not in table
    found = admin(cluster, "etcd-admin usage --since 1h --sample 0")
    assert found["prefixes"][0]["prefix"] == "/new/" and found["since-time"]
