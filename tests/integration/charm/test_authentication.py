"""Authentication that the charm manages, with a real Patroni as a client.

The tests are the steps of one scenario on one cluster, and must run in this order.
"""

import dataclasses
import json
import pathlib
from typing import Any

import archives
import bucket
import patroni_cluster
import pytest
from cluster_under_test import Cluster, eventually
from patroni_cluster import PRIMARY, Patroni

import errors
from etcd.client.api import Client
from tls.pem_files import TLSFiles

pytestmark = pytest.mark.slow

UNITS = 3


@dataclasses.dataclass
class Site(Cluster):
    """The cluster, and what the scenario has produced so far.

    Attributes:
        folder: holds a directory of credentials for each user.
        urls: the members' client URLs.
        output: the results and logs of all actions, and the output of `etcd-admin`.
        early_backup: the ID of a backup that was taken before authentication was on.
    """

    folder: pathlib.Path = pathlib.Path()
    urls: list[str] = dataclasses.field(default_factory=list)
    output: list[str] = dataclasses.field(default_factory=list)
    early_backup: str = ""

    def run(self, action: str, unit: str = "", wait: float = 180, **params: Any) -> Any:
        task = super().run(action, unit, wait, **params)
        self.output.append(f"{task.results} {task.log} {task.stdout} {task.stderr}")
        return task

    def admin(self, words: str) -> str:
        """Run `etcd-admin` on a unit that is not the leader, and return its output."""
        self.output.append(self.shell(self.follower(), f"etcd-admin {words} 2>&1"))
        return self.output[-1]

    def follower(self) -> str:
        return next(name for name, unit in self.units().items() if not unit.leader)

    def issue(self, user: str, **params: object) -> pathlib.Path:
        """Issue a certificate, and return the directory with its unpacked archive."""
        (self.folder / user).mkdir()
        return self.credentials(self.folder / user, user, **params)

    def connect(self, user: str) -> Client:
        files = (self.folder / user / name for name in ("ca.crt", "client.crt", "client.key"))
        return Client(self.urls, TLSFiles(*files), 10.0)

    def access(self, user: str, key: str) -> str:
        """Return what a new connection may do with a key: `rw`, `r`, `denied` or `unreachable`."""
        allowed = ""
        with self.connect(user) as client:
            try:
                client.get(key)
                allowed = "r"
                client.put(key, user)
            except errors.RefusedError:
                return allowed or "denied"
            except errors.UnfinishedError:
                return allowed or "unreachable"
        return "rw"

    def users(self) -> set[str]:
        return set(self.etcdctl(self.leader(), "user list").split())

    def etcd_processes(self) -> dict[str, str]:
        return self.everywhere("systemctl show --property=InvocationID --value etcd")

    def backups(self) -> list[dict[str, Any]]:
        return json.loads(self.run("list-backups", format="json").results["backups"])


@pytest.fixture(scope="module")
def site(juju, etcd_charm, tmp_path_factory) -> Site:
    """Three units with scheduled backups and the archive. Authentication is off."""
    patroni_cluster.install()
    juju.model_config({"logging-config": "<root>=INFO;unit=DEBUG"})
    store = bucket.serve(juju)[1]
    config = {"archive": True, "archive-interval": "1s"}
    juju.deploy(etcd_charm, "etcd", num_units=UNITS, config=config)
    bucket.use(juju, store)
    made = Site(juju, folder=tmp_path_factory.mktemp("credentials"))
    made.urls = made.wait_healthy(UNITS).endpoints()
    return made


@pytest.fixture(scope="module")
def patroni(site: Site):
    """Patroni, which starts with an ordinary certificate."""
    with patroni_cluster.running(site.urls, site.issue("postgres")) as running:
        yield running


@pytest.fixture
def primary_is_kept(site: Site, patroni: Patroni):
    """Return a check that Patroni's primary and its leader key have lasted through the test."""

    def state() -> tuple[str, int]:
        found = site.etcdctl(site.leader(), f"get -w json {patroni_cluster.LEADER_KEY}")
        return patroni.primary_identity(), json.loads(found)["kvs"][0]["create_revision"]

    before = state()
    assert before[0].endswith("|00000001")

    def check() -> None:
        patroni.await_renewals(3)
        assert "demot" not in patroni.log(PRIMARY).lower(), patroni.log(PRIMARY)
        assert state() == before
        patroni.assert_replicates()

    return check


def test_check_action_lists_affected_clients(site: Site, patroni: Patroni):
    site.issue("alice", unit=site.follower())
    site.refusal("generate-client-certificates", common_name="auditor", prefix="/app/")
    results = site.run("check-authentication").results
    assert results["authentication"] == "off"
    assert results["affected"] == "alice, postgres"


def test_patroni_switches_credentials(site: Site, patroni: Patroni):
    primary = patroni.primary_identity()
    patroni.switch_credentials(site.issue("patroni", json_gateway=True, prefix="/service/"))
    site.revoke("postgres")
    assert site.run("check-authentication").results["affected"] == "alice"
    patroni.await_renewals(3)
    assert patroni.primary_identity() == primary


def test_patroni_keeps_primary_when_auth_is_enabled(site: Site, patroni: Patroni, primary_is_kept):
    site.early_backup = site.run("create-backup").results["backup"]["id"]
    processes = site.etcd_processes()
    site.juju.config("etcd", {"authentication": True})
    site.issue("auditor", prefix="/app/", read_only=True)
    site.issue("retired", prefix="/retired/")
    assert [site.access(user, "/other") for user in ("alice", "auditor")] == ["rw", "denied"]
    site.wait_healthy(UNITS)
    primary_is_kept()
    assert site.etcd_processes() == processes
    assert site.users() == {"root", "alice", "auditor", "retired", "patroni"}


def test_certificate_access_limits_are_enforced(site: Site):
    assert site.access("alice", "/app/a") == "rw"
    assert [site.access("auditor", key) for key in ("/app/a", "/apple")] == ["r", "denied"]
    site.issue("late", unit=site.follower(), prefix="/late/")
    assert [site.access("late", key) for key in ("/late/a", "/app/a")] == ["rw", "denied"]
    site.revoke("retired")
    eventually(lambda: site.users() == {"root", "alice", "auditor", "late", "patroni"}, 30)


def test_patroni_keeps_primary_through_restarts(site: Site, patroni: Patroni, primary_is_kept):
    before = set(site.etcd_processes().values())
    site.juju.config("etcd", {"heartbeat-interval": 120})
    eventually(lambda: not before & set(site.etcd_processes().values()), every=3)
    site.wait_healthy(UNITS)
    primary_is_kept()


def test_backups_and_archive_work_with_auth(site: Site):
    site.put("/app/archived", "yes")
    revision = site.status(site.leader())["header"]["revision"]
    unit = archives.goes_on(site)
    eventually(lambda: archives.writers(site)[unit].stored >= revision, 30)

    # The keeper takes a backup by itself after users have changed.
    def verified() -> list[str]:
        return [
            each["id"]
            for each in site.backups()
            if each["proven-at"] and each["id"] > site.early_backup
        ]

    newest = eventually(verified, every=5)[0]
    results = site.run("restore", backup_id=newest, dry_run=True).results
    assert results["authentication"] == "on" and "keeps it on" not in results["message"]


def test_actions_and_etcd_admin_work_with_auth(site: Site, primary_is_kept):
    assert site.run("health").results["reason"] == "healthy"
    assert "cluster is healthy" in site.admin("health")
    assert site.admin("member list").count(":2379") == UNITS
    assert "/service/shop/" in site.run("usage", sample="1s").results["usage"]
    assert "/service/shop/" in site.admin("usage --sample 0")
    assert len(json.loads(site.run("defrag", format="json").results["members"])) == UNITS
    site.admin("backup create")
    primary_is_kept()


def test_undelete_reads_history_and_archive(site: Site):
    for key in ("/app/first", "/app/second"):
        site.put(key, "kept")
    revision = site.status(site.leader())["header"]["revision"]
    site.etcdctl(site.leader(), "del --prefix /app/")
    site.run("undelete", prefix="/app/first", revision=revision, confirm=True)
    assert (site.get("/app/first"), site.get("/app/second")) == ("kept", "")
    site.run("compact")
    site.admin(f"undelete /app/second --revision {revision} --confirm")
    assert site.get("/app/second") == "kept"


def test_backup_from_before_auth_is_restored_with_current_users(site: Site, patroni: Patroni):
    primary = patroni.primary_identity()
    patroni.control("pause", "--wait")
    results = site.run("restore", backup_id=site.early_backup).results
    assert results["authentication"] == "on" and "warning" not in results

    def restored() -> bool:
        assert site.access("auditor", "/other") in ("denied", "unreachable")
        try:
            with site.connect("alice") as client:
                return client.get("/app/first") is None
        except errors.EtcdError:
            return False

    eventually(restored, every=0.2)
    site.wait_healthy(UNITS)
    assert site.users() == {"root", "alice", "auditor", "late", "patroni"}
    assert [site.access("late", key) for key in ("/late/a", "/app/a")] == ["rw", "denied"]
    assert site.access("auditor", "/app/a") == "r"
    assert len(site.hashes()) == 1

    # In the restored data Patroni is not paused, and its auth token dates from before the restore.
    patroni.control("edit-config", "--force", "--set", "pause=true")
    patroni.restart_and_resume()
    patroni.await_renewals(3)
    patroni.assert_replicates()
    assert patroni.primary_identity() == primary


def test_password_is_in_no_log_or_result(site: Site):
    password = (site.folder / "patroni" / "password").read_text().strip()
    # The search runs here, because sudo would log a command that contains the password.
    texts = {
        "actions": "\n".join(site.output),
        "debug-log": site.juju.debug_log(),
        "databags": site.juju.cli("show-unit", *site.units()),
        **site.everywhere("journalctl --no-pager --output=cat; cat /var/log/juju/*.log"),
    }
    assert "add user with password (user=patroni)" in texts["debug-log"]
    assert [name for name, text in texts.items() if password in text] == []
    assert site.failed_hooks() == []
