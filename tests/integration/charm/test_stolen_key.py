"""One kept file brings a cluster back, with the manual's own commands.

The same file serves a drill and the recovery from an attack. Its successor serves a total loss.
The first has been through mail by then, and the second through an editor on Windows.
"""

import contextlib
import datetime
import re
import shutil
import time

import prometheus
import pytest
from cluster_under_test import Cluster, eventually
from reader import DOCS, Shell, follow, read_blocks

from support import kept_text, minio, monitoring

pytestmark = [pytest.mark.slow, pytest.mark.minijuju, pytest.mark.timeout(3000)]

BACKUPS = "how-to/backups.md"
ENCRYPT = "how-to/encrypt-backups.md"
PROTECT = "how-to/protect-backups.md"
TOTAL_LOSS = "how-to/recover-total-loss.md"
RECOVERY = ("1. Deploy", "2. Preview", "3. Promote")
KEPT = "etcd-export.txt"
PLANTED = "planted-secret-value"
QUOTA = 3 << 30
MAX_LOSS = 15  # seconds: `archive-interval`, and the time for an upload
FILLER = "for n in $(seq 34); do head -c 1048576 /dev/urandom | etcdctl put /large/$n; done"
WRITER = f"""
for n in $(seq 1000 1020); do
  etcdctl put /app/$n {PLANTED} > /dev/null; echo "$n $(date +%s)"; sleep 1
done
"""


@contextlib.contextmanager
def site(juju_model, store: minio.MinIO, home, etcd_charm):
    """Yield a new model and a reader's shell. The host serves the store on its gateway."""
    with contextlib.ExitStack() as outside, juju_model() as juju:
        juju.cli("add-machine")  # A model has no network without a machine.
        interfaces = eventually(lambda: juju.status().machines["0"].network_interfaces)
        outside.enter_context(store.serving(next(iter(interfaces.values())).gateway))
        shell = Shell(juju, home, etcd_charm)
        shell.run(" ".join(f"{name}={value}" for name, value in store.environment.items()))
        shell.run(f"PATH=$HOME/bin:{store.programs}:{minio.RCLONE.parent}:$PATH")
        shell.run("unset AWS_CA_BUNDLE AWS_PROFILE HTTPS_PROXY https_proxy")
        yield Cluster(juju), shell


def repeat_section(page: str, shell: Shell, section: str) -> None:
    for _, _, commands in read_blocks(page, section):
        shell.run_again(commands)


def run_as_client(shell: Shell, client, commands: str) -> str:
    """Run etcdctl with an old certificate, on the endpoints that the last promotion returned."""
    endpoints = re.findall(r"endpoints: (https\S+)", shell.output)[-1]
    return shell.run(f"(cd {client}; . ./env; ETCDCTL_ENDPOINTS={endpoints}; {commands})")


def set_up_backups(store: minio.MinIO, cluster: Cluster, shell: Shell) -> None:
    follow(PROTECT, shell, cluster, "Lock the bucket")
    (shell.home / "rclone.conf").write_text(store.create_key("first"))
    shutil.copy(store.authority.pem, shell.home / "ca.pem")
    cluster.juju.deploy(shell.charm, "etcd", to="0", config={"quota-backend-bytes": QUOTA})
    cluster.wait_healthy(1).put("/app/config", PLANTED)
    follow(BACKUPS, shell, cluster, "2. Set the remote")
    options = cluster.juju.config("etcd")
    repeat_section(BACKUPS, shell, "2. Set the remote")
    assert cluster.juju.config("etcd") == options
    follow(BACKUPS, shell, cluster, "4. Verify a backup")
    cluster.says("etcd/0", "no export has the passphrase")
    follow(BACKUPS, shell, cluster, "5. Save the export")


def is_current(cluster: Cluster, shell: Shell) -> bool:
    """Compare the head of the kept file with `health`, as an operator does by eye."""
    shown = cluster.run("health").results["export-fingerprint"]
    assert f"export-fingerprint: {shown}" in cluster.shell(cluster.leader(), "etcd-admin health")
    return f"\nFingerprint: {shown}\n" in (shell.home / KEPT).read_text()


def change_passphrase(store: minio.MinIO, cluster: Cluster, shell: Shell) -> None:
    follow(ENCRYPT, shell, cluster, "Change the passphrase")
    cluster.says("etcd/0", "the export lacks the new passphrase")
    eventually(lambda: any(each["size"] > 32 << 20 for each in store.versions()), 240, every=5)
    assert not is_current(cluster, shell)
    cluster.run("export-credentials")
    cluster.says("etcd/0", "the new export is not saved yet")
    follow(BACKUPS, shell, cluster, "5. Save the export")
    eventually(lambda: "export" not in cluster.units()["etcd/0"].workload_status.message)
    assert is_current(cluster, shell)


def run_drill(store: minio.MinIO, cluster: Cluster, shell: Shell, client) -> None:
    follow(BACKUPS, shell, cluster, "6. Run a restore drill")
    assert PLANTED in run_as_client(shell, client, "etcdctl get /app/config")
    assert Cluster(cluster.juju, "drill").wait_healthy(1).failed_hooks() == []
    follow(BACKUPS, shell, cluster, "End the drill")
    written = {each["key"] for each in store.versions()}
    assert not [key for key in written if re.search("promoted|write-test|production-", key)]
    assert cluster.serves("etcd/0")


def assert_nothing_leaked(store: minio.MinIO, cluster: Cluster, shell: Shell) -> None:
    """Check every version that the charm has ever stored, and what Juju shows."""
    store.run("rclone --config stolen.conf copy --s3-versions store:my-bucket all")
    paths = [each for each in (store.folder / "all").rglob("*") if each.is_file()]
    stored = {each.name: data for each in paths if (data := each.read_bytes()) != b"junk\n"}
    assert all(any(kind in name for name in stored) for kind in (".db", ".seg", "owner"))
    for name, data in stored.items():
        assert data.startswith(b"RCLONE\0\0") and PLANTED.encode() not in data, name
    report = cluster.shell("etcd/0", f"tar -xOf {cluster.run('report').results['path']}")
    shown = report + cluster.juju.debug_log() + shell.output
    passphrase = (shell.home / "passphrase.txt").read_text().strip()
    assert passphrase not in shown and "secret-of-first" not in shown


def test_one_file_survives_a_drill_an_attack_and_a_total_loss(juju_model, etcd_charm, tmp_path):
    for name in ("store", "first", "second", "third", "client", "monitor"):
        (tmp_path / name).mkdir()
    store = minio.MinIO(tmp_path / "store")

    with site(juju_model, store, tmp_path / "first", etcd_charm) as (cluster, shell):
        set_up_backups(store, cluster, shell)
        client = cluster.credentials(tmp_path / "client", "alice")
        shell.run(f"(cd {client}; . ./env; {FILLER})")
        change_passphrase(store, cluster, shell)
        run_drill(store, cluster, shell, client)
        with monitoring.running(prometheus.configure(tmp_path / "monitor", cluster)) as monitor:
            vanished = 'ALERTS{alertname="EtcdBackupsVanished"}'
            stolen = cluster.keeper_remote("etcd/0")["config"]
            written = shell.run(f"(cd {client}; . ./env; {WRITER})")
            assert monitor.query(vanished) == []
            before = datetime.datetime.now(datetime.UTC)
            store.attack(stolen)
            firing = vanished.replace("}", ',alertstate="firing"}')
            eventually(lambda: monitor.query(firing), 420, every=5)
        assert_nothing_leaked(store, cluster, shell)
        (disable,) = re.findall(r"`(mc admin user disable .*)`", (DOCS / PROTECT).read_text())
        store.run(disable, stolen="first")

    mailed = kept_text.mail((tmp_path / "first" / KEPT).read_text(), "quoted-printable")
    (tmp_path / "second" / KEPT).write_text(kept_text.CHANGES["quoted twice"](mailed))
    with site(juju_model, store, tmp_path / "second", etcd_charm) as (cluster, shell):
        (shell.home / "rclone.conf").write_text(store.create_key("second"))
        follow(PROTECT, shell, cluster, "2. Find the last good time")
        shell.run(f"before={before:%Y-%m-%dT%H:%M:%SZ}")
        follow(PROTECT, shell, cluster, "3. Recover")
        for section in RECOVERY[1:]:
            follow(TOTAL_LOSS, shell, cluster, section)
        cluster.says(cluster.leader(), "Backups are not running", 420)
        follow(PROTECT, shell, cluster, "4. Resume backups")
        cluster.wait_healthy(3)

        keys = run_as_client(shell, client, "etcdctl get --prefix --keys-only /app/").split()
        times = dict(re.findall(r"(?m)^(\d+) (\d+)$", written))
        lost = [int(at) for n, at in times.items() if f"/app/{n}" not in keys]
        loss = before.timestamp() - min(lost, default=before.timestamp())
        print(f"Lost {len(lost)} of {len(times)} writes, from the last {loss:.0f} s")
        assert "/app/config" in keys and len(lost) < len(times) and loss <= MAX_LOSS
        run_as_client(shell, client, "etcdctl put /app/after recovery")
        follow(PROTECT, shell, cluster, "Put the backups back")
        assert "-g1-" in cluster.run("list-backups", cluster_name="production").results["backups"]
        follow(BACKUPS, shell, cluster, "4. Verify a backup")
        follow(BACKUPS, shell, cluster, "5. Save the export")
        assert cluster.wait_healthy(3).failed_hooks() == []

        # The model stays, because the store is on its network. Nothing in it does.
        cluster.kill(*cluster.units())
        cluster.juju.remove_application("etcd", destroy_storage=True, force=True)
        eventually(lambda: not cluster.juju.status().apps, 300)
        shell.run("for each in remote passphrase export; do juju remove-secret etcd-$each; done")
        saved = (tmp_path / "second" / KEPT).read_text()
        (tmp_path / "third" / KEPT).write_text(saved, encoding="utf-8-sig", newline="\r\n")
        recover_total_loss(cluster, Shell(cluster.juju, tmp_path / "third", etcd_charm), client)


def recover_total_loss(cluster: Cluster, shell: Shell, client) -> None:
    """Recover with nothing but the kept file. The client's read is the sixth command."""
    blocks = [block for section in RECOVERY for _, _, block in read_blocks(TOTAL_LOSS, section)]
    assert len("".join(blocks).splitlines()) == 5
    began = time.monotonic()
    for section in RECOVERY:
        follow(TOTAL_LOSS, shell, cluster, section)
    cluster.wait_healthy(3, timeout=420)
    assert "recovery" in run_as_client(shell, client, "etcdctl get /app/after")
    print(f"The recovery took {time.monotonic() - began:.0f} s")

    shell.run_again("".join(blocks))
    leader = cluster.wait_healthy(3).leader()
    assert f"quota-backend-bytes: {QUOTA}" in cluster.shell(leader, "cat /etc/etcd/etcd.conf.yaml")
    shell.repeat("juju run etcd/leader list-backups", r"(?s)verified.*encrypted\s+with")
    assert "needs an export of its own" in cluster.run("health").results["advisories"]
    assert cluster.failed_hooks() == []
