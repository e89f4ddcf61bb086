"""The guide to a standby works as it is written. The tests continue each other, in order."""

import contextlib
import pathlib
import re
import subprocess
import sys
import time

import bucket
import jubilant
import load
import pytest
from cluster_under_test import ETCDCTL, Cluster, eventually
from reader import Shell, find_preview, follow

import errors
from etcd.client.api import Client
from minijuju.testing import entering, hurting
from tls.pem_files import TLSFiles

GUIDE = "how-to/standby.md"
INTERVAL = 10  # the default of `archive-interval`, in seconds
READ_ONLY_PORT = 9001
OWN_FOLDER = r"/etcd-[0-9a-f]{8}/snapshots"  # of an application that was deployed with the export


def gateway(juju: jubilant.Juju) -> str:
    machine = juju.status().machines["0"]
    return next((each.gateway for each in machine.network_interfaces.values()), None) or ""


def can_connect(cluster: Cluster, tls: TLSFiles) -> bool:
    try:
        with Client(cluster.endpoints(), tls, timeout=20) as client:
            client.put("/connected", "1")
    except errors.RefusedError as error:
        return "lacks permission" in str(error)  # The handshake has succeeded.
    except errors.EtcdError:
        return False
    return True


class Sites:
    """A primary with authentication and a limited client, and a second model.

    The models cannot reach each other. The host serves one bucket to both, on their gateways.
    """

    def __init__(self, first, second, charm: pathlib.Path, home: pathlib.Path, stack):
        first.deploy(charm, "etcd", config={"authentication": True})
        second.cli("add-machine")  # A model has no network without a machine.
        self.first, self.second = (eventually(lambda j=j: gateway(j)) for j in (first, second))
        self.store = home / "s3"
        (self.store / "backups").mkdir(parents=True)
        stack.enter_context(self.serving(bucket.PORT))
        bucket.use(first, self.first)
        self.primary, self.standby = Cluster(first).wait_healthy(1), Cluster(second, "standby")
        self.shell = Shell(first, home, charm)
        self.shell.run(f"first={first.model} second={second.model}")
        self.home = home
        self.shop = self.certificate("shop", prefix="/shop/")
        self.admin = self.certificate("admin")
        self.revoked, self.late = self.certificate("revoked"), self.admin
        with Client(self.primary.endpoints(), self.shop) as client:
            self.first_revision = client.put("/shop/kept", "yes")

    @contextlib.contextmanager
    def serving(self, port: int, *flags: str):
        rclone = pathlib.Path(sys.executable).with_name("rclone")
        addresses = [f"--addr={address}:{port}" for address in (self.first, self.second)]
        argv = [rclone, "serve", "s3", "-q", "--auth-key=ACCESSKEY,SECRETKEY", *addresses, *flags]
        with subprocess.Popen([*argv, self.store]) as server:
            try:
                yield
            finally:
                server.terminate()

    def certificate(self, name: str, **params: object) -> TLSFiles:
        (self.home / name).mkdir()
        at = next(self.primary.credentials(self.home / name, name, **params).rglob("ca.crt"))
        return TLSFiles(at, at.with_name("client.crt"), at.with_name("client.key"))

    def follow(self, *sections: str) -> None:
        for section in sections:
            follow(GUIDE, self.shell, self.primary, section)

    def stored_files(self) -> str:
        return "\n".join(str(path.relative_to(self.store)) for path in self.store.rglob("*.*"))

    def last_archived(self) -> int:
        return max(map(int, re.findall(r"/\d+-(\d+)-[^/]*\.seg", self.stored_files())))

    def assert_serves_old_client(self, cluster: Cluster) -> None:
        with Client(cluster.endpoints(), self.shop, timeout=20) as client:
            assert [kv.value for kv in client.get_prefix("/shop/kept")] == [b"yes"]
            client.put("/shop/new", "1")
            with pytest.raises(errors.RefusedError, match="lacks permission"):
                client.put("/other", "1")


@pytest.fixture(scope="module")
def sites(juju, etcd_charm, tmp_path_factory):
    with jubilant.temp_model() as second, contextlib.ExitStack() as stack:
        second.wait_timeout = 300
        entering.admit(second, hurting.on_minijuju())
        yield Sites(juju, second, etcd_charm, tmp_path_factory.mktemp("reader"), stack)
        assert Cluster(second, "standby").failed_hooks() == []


def test_standby_proves_itself_and_serves_nobody(sites: Sites):
    sites.follow("Export the credentials", "Deploy the standby")
    bucket.use(sites.standby.juju, sites.second, "standby")
    sites.follow("Check the standby")
    assert set(sites.standby.everywhere("systemctl is-active etcd || true").values()) == {
        "inactive"
    }
    assert "promote" in sites.standby.refusal("restore", backup_id="latest")
    assert not re.search(OWN_FOLDER, sites.stored_files())
    for juju in (sites.primary.juju, sites.standby.juju):
        assert "D6FQQAAA" not in juju.debug_log()


def test_promote_preview_says_what_is_lost(sites: Sites):
    output = sites.shell.run(f"JUJU_MODEL=$second {find_preview('promote')}")
    assert "restorable-to" in output
    assert "nothing was changed" in output


def test_lag_stays_below_three_intervals(sites: Sites):
    metrics = (
        "python3 -c 'import ssl, urllib.request as u; print(u.urlopen("
        '"https://127.0.0.1:2381/metrics", context=ssl._create_unverified_context())'
        ".read().decode())'"
    )

    def lag() -> float:
        text = sites.standby.shell("standby/1", metrics)
        return float(re.findall(r"^etcd_standby_lag_seconds (\S+)", text, re.MULTILINE)[0])

    with load.Load(sites.primary.endpoints(), sites.admin):
        eventually(lambda: lag() < 2 * INTERVAL)
        lags = [time.sleep(1) or lag() for _ in range(4 * INTERVAL)]
    print(f"highest lag: {max(lags):.1f} s")
    assert max(lags) < 3 * INTERVAL


def test_standby_needs_no_export_for_new_certificates(sites: Sites):
    sites.follow("Export the credentials", "Keep the export current")
    assert can_connect(sites.primary, sites.revoked)
    sites.late = sites.certificate("late")
    sites.primary.revoke("revoked")
    eventually(lambda: not can_connect(sites.primary, sites.revoked))
    preview = sites.standby.run("promote", rehearsal=True).results
    assert "export" not in preview.get("warning", "")
    assert (
        "export-credentials" in sites.primary.run("rotate-ca", domain="client").results["standby"]
    )


def test_rehearsal_leaves_the_primary_alone(sites: Sites):
    rehearsal = Cluster(sites.standby.juju, "rehearsal")
    with sites.serving(READ_ONLY_PORT, "--read-only", "--dir-cache-time=1s"):
        sites.follow("Rehearse")
        bucket.use(rehearsal.juju, sites.second, "rehearsal", READ_ONLY_PORT)
        rehearsal.says("rehearsal/0", "proven at")
        sites.follow("Promote the rehearsal")
        sites.assert_serves_old_client(rehearsal.wait_healthy(1))
        sites.follow("End the rehearsal")
    assert not re.search(f"promoted|{OWN_FOLDER}", sites.stored_files())
    assert sites.primary.serves("etcd/0")


def test_promotion_keeps_clients_and_archived_writes(sites: Sites):
    primary, standby = sites.primary, sites.standby
    with load.Load(primary.endpoints(), sites.admin) as writes:
        eventually(lambda: writes.writes and sites.last_archived() > writes.writes[0].revision)
        assert "the primary may be running" in standby.refusal("promote", confirm=True)
        primary.kill("etcd/0")
    archived = sites.last_archived()
    sites.follow("Promote")
    standby.wait_healthy(3)
    assert writes.survived(archived, standby.endpoints()) == archived
    sites.assert_serves_old_client(standby)
    last = max(writes.writes).revision
    assert standby.status("standby/1")["header"]["revision"] > last
    watch = f"timeout 20 {ETCDCTL} watch --prefix / --rev={last + 1} 2>&1"
    assert "compacted" in standby.shell("standby/1", watch, ok=False)
    assert "runs its own cluster" in standby.refusal("promote", confirm=True)
    eventually(lambda: re.search(OWN_FOLDER, sites.stored_files()), every=5)


def test_promotion_keeps_changes_since_the_export(sites: Sites):
    standby = sites.standby
    assert can_connect(standby, sites.late) and not can_connect(standby, sites.revoked)
    standby.revoke("late")
    eventually(lambda: not can_connect(standby, sites.late))
    sites.assert_serves_old_client(standby)
    assert not any(b"PRIVATE KEY" in path.read_bytes() for path in sites.store.rglob("update.bin"))


def test_primary_stops_when_it_returns(sites: Sites):
    sites.primary.start("etcd/0")
    sites.primary.says("etcd/0", "was promoted")
    sites.primary.shell("etcd/0", "systemctl start etcd", ok=False)
    assert not sites.primary.serves("etcd/0")
    started = "systemctl show etcd --property=ExecMainStartTimestampMonotonic --value"
    assert sites.primary.shell("etcd/0", started).strip() == "0"


def test_going_back_stops_the_running_cluster(sites: Sites, etcd_charm: pathlib.Path):
    away, home = sites.standby, Cluster(sites.primary.juju, "home")
    secret = away.run("export-credentials").results["secret-id"]
    shown = away.juju.cli("show-secret", secret, "--reveal", "--format=json")
    export = home.juju.add_secret("export", {"export": shown})
    home.juju.deploy(etcd_charm, "home", config={"standby-of": str(export)})
    home.juju.grant_secret(export, "home")
    bucket.use(home.juju, sites.first, "home")
    home.says("home/0", "proven at")
    revision = away.status("standby/0")["header"]["revision"]
    assert home.run("promote", confirm=True, planned=True).results["fenced"].startswith("yes")
    sites.assert_serves_old_client(home.wait_healthy(1))
    assert home.status("home/0")["header"]["revision"] > revision
    for unit in away.units():
        away.says(unit, "was promoted")
        assert not away.serves(unit)
