"""`undelete` and `usage since=` on a default deployment, as actions and through `etcd-admin`."""

import json
import re
import shlex

import patroni_cluster
import pytest
from cluster_under_test import Cluster, eventually
from patroni_cluster import PRIMARY, REPLICA
from reader import DOCS, Shell

from etcd.usage import trend

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    juju.deploy(etcd_charm, "etcd")
    return Cluster(juju).wait_healthy(1)


@pytest.fixture
def shell(juju, etcd_charm, tmp_path) -> Shell:
    return Shell(juju, tmp_path, etcd_charm)


def paste(shell: Shell, output: str, result: str) -> str:
    """Copy the line that a result has in Juju's output into a shell, and return what it prints."""
    (command,) = re.findall(rf"(?m)^{result}: (?:\|\n  )?(.*)", output)
    return shell.run(command)


def put(cluster: Cluster, key: str, value: str) -> int:
    response = cluster.etcdctl(cluster.leader(), f"put {shlex.quote(key)} {value} -w json")
    return json.loads(response)["header"]["revision"]


def follow(cluster: Cluster, command: str) -> dict:
    """Run a `juju run` command from a result, and return its results."""
    output = cluster.juju.cli(*shlex.split(command)[1:], "--format=json")
    (task,) = json.loads(output).values()
    return task["results"]


def admin(cluster: Cluster, command: str) -> dict:
    command = command.removeprefix("sudo ")
    return json.loads(cluster.shell(cluster.leader(), f"{command} -o json 2>/dev/null"))


def test_pasted_commands_revert_a_key_and_undo_the_revert(cluster: Cluster, shell: Shell):
    key = "/it's: a\t\U0001f511/config"
    good = put(cluster, key, "good")
    put(cluster, key, "bad")
    prefix = shlex.quote('prefix="/it\'s: a\\t\\U0001f511/"')
    preview = shell.run(f"juju run etcd/leader undelete {prefix} revision={good} overwrite=true")
    assert cluster.get(key) == "bad"
    done = paste(shell, preview, "run")
    assert cluster.get(key) == "good"
    paste(shell, paste(shell, done, "undo"), "run")
    assert cluster.get(key) == "bad"


def test_patroni_guide_reverts_only_the_config_after_a_failover(
    cluster: Cluster, shell: Shell, tmp_path_factory
):
    def read(name: str) -> str:
        return cluster.get(f"/service/shop/{name}")

    def await_standby(name: str) -> None:
        patroni.wait_for("sync", lambda: f'"sync_standby":"{name}"' in read("sync"))

    def await_work_mem(value: str) -> None:
        for node in (PRIMARY, REPLICA):
            patroni.wait_for(value, lambda at=node: patroni.query(at, "show work_mem") == value)

    patroni_cluster.install()
    credentials = cluster.credentials(tmp_path_factory.mktemp("credentials"), "patroni")
    with patroni_cluster.running(cluster.endpoints(), credentials) as patroni:
        patroni.control("edit-config", "--force", "-s", "synchronous_mode=true", "-pwork_mem=8MB")
        await_standby(REPLICA)
        good_config = read("config")
        patroni.control("edit-config", "--force", "-pwork_mem=64kB")
        await_work_mem("64kB")
        patroni.fail_over()
        await_standby(PRIMARY)
        before = (patroni.primary_identity(REPLICA), read("sync"), read("history"))

        fields = cluster.etcdctl(cluster.leader(), "get /service/shop/config -w fields")
        (bad,) = re.findall(r'"ModRevision" : (\d+)', fields)
        guide = (DOCS / "how-to/patroni.md").read_text()
        (command,) = re.findall(r"juju run .* overwrite=true .*", guide)
        preview = shell.run(re.sub(r"revision=\d+", f"revision={int(bad) - 1}", command))
        assert re.findall(r"\| (/\S+)", preview) == ["/service/shop/config"]
        assert all(line in preview for line in re.findall(r"in-use: /\S+", guide))
        paste(shell, preview, "run")

        await_work_mem("8MB")
        patroni.assert_replicates(REPLICA, PRIMARY)
        assert read("config") == good_config
        assert (patroni.primary_identity(REPLICA), read("sync"), read("history")) == before


def test_hook_that_repairs_an_offline_defrag_as_root_reports_health(cluster: Cluster):
    unit = cluster.leader()
    # Before its third restart, etcd counts as starting. No other hook runs during this command.
    has_failed = "[ $(systemctl show --property=NRestarts --value etcd) -ge 3 ]"
    output = cluster.juju.exec(
        "systemctl stop etcd && etcdutl defrag --data-dir /var/lib/etcd/current/etcd && "
        f"! systemctl start etcd && until {has_failed}; do sleep 1; done && "
        "JUJU_DISPATCH_PATH=hooks/update-status ./dispatch && status-get",
        unit=unit,
        wait=300,
    )
    assert output.stdout.split()[-1] == "active" and cluster.serves(unit)
    assert "cannot run" not in cluster.juju.cli("show-status-log", unit, "-n", "200")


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
