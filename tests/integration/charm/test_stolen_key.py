"""A stolen key destroys the backups, the model is lost, and the manual brings everything back."""

import contextlib
import datetime
import re
import shutil
import time

import prometheus
import pytest
from cluster_under_test import Cluster, eventually
from reader import Shell, follow

from support import minio, monitoring

pytestmark = [pytest.mark.slow, pytest.mark.minijuju, pytest.mark.timeout(2400)]

BACKUPS = "how-to/backups.md"
PROTECT = "how-to/protect-backups.md"
TOTAL_LOSS = "how-to/recover-total-loss.md"
KEPT = ("passphrase.txt", "etcd-export.txt", "policy.json")
PLANTED = "planted-secret-value"
MAX_LOSS = 15  # seconds: `archive-interval`, and the time for an upload
WRITER = f"""
for n in $(seq 1000 1040); do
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
        shell.run(f"PATH={store.programs}:{minio.RCLONE.parent}:$PATH")
        shell.run("unset AWS_CA_BUNDLE")  # rclone 1.60 fails with it.
        yield Cluster(juju), shell


def add_key(store: minio.MinIO, shell: Shell, name: str) -> None:
    """Create a key with the guide's commands, and write rclone.conf."""
    shell.run(f"key_id={name} key_secret=secret-of-{name}")
    shell.run(minio.read_blocks(PROTECT, "bash")[1])
    (shell.home / "rclone.conf").write_text(store.rclone_config(name, f"secret-of-{name}"))


def set_up_backups(store: minio.MinIO, cluster: Cluster, shell: Shell) -> None:
    (shell.home / "policy.json").write_text(minio.read_blocks(BACKUPS, "json")[0])
    shell.run(minio.read_blocks(PROTECT, "bash")[0])
    add_key(store, shell, "first")
    cluster.juju.deploy(shell.charm, "etcd", to="0")
    cluster.wait_healthy(1).put("/app/config", PLANTED)
    follow(BACKUPS, shell, cluster, "2. Set the remote")
    follow(BACKUPS, shell, cluster, "4. Verify a backup")
    follow(BACKUPS, shell, cluster, "5. Save the export")


def assert_nothing_readable(store: minio.MinIO) -> None:
    """Check every version that the charm has ever stored."""
    store.run("rclone --config stolen.conf copy --s3-versions store:my-bucket all")
    paths = [each for each in (store.folder / "all").rglob("*") if each.is_file()]
    stored = {each.name: data for each in paths if (data := each.read_bytes()) != b"junk\n"}
    assert all(any(kind in name for name in stored) for kind in (".db", ".seg", "owner"))
    for name, data in stored.items():
        assert data.startswith(b"RCLONE\0\0") and PLANTED.encode() not in data, name


def test_cluster_and_client_survive_an_attack_and_the_loss_of_the_model(
    juju_model, etcd_charm, tmp_path
):
    for name in ("store", "first", "second", "client", "monitor"):
        (tmp_path / name).mkdir()
    store = minio.MinIO(tmp_path / "store")

    with site(juju_model, store, tmp_path / "first", etcd_charm) as (cluster, shell):
        set_up_backups(store, cluster, shell)
        client = cluster.credentials(tmp_path / "client", "alice")
        with monitoring.running(prometheus.configure(tmp_path / "monitor", cluster)) as monitor:
            vanished = 'ALERTS{alertname="EtcdBackupsVanished"}'
            stolen = cluster.keeper_remote("etcd/0")["config"]
            written = shell.run(f"(cd {client}; . ./env; {WRITER})")
            assert monitor.query(vanished) == []
            before = datetime.datetime.now(datetime.UTC)
            store.attack(stolen)
            firing = vanished.replace("}", ',alertstate="firing"}')
            eventually(lambda: monitor.query(firing), 420, every=5)
            print(f"The alert fired after {time.time() - before.timestamp():.0f} s")
        shell.repeat("juju run etcd/leader health", "vanished")
        assert_nothing_readable(store)

    for name in KEPT:
        shutil.copy(tmp_path / "first" / name, tmp_path / "second")
    with site(juju_model, store, tmp_path / "second", etcd_charm) as (cluster, shell):
        store.run("mc admin user disable admin first")
        add_key(store, shell, "second")
        follow(PROTECT, shell, cluster, "2. Find the last good time")
        shell.run(f"before={before:%Y-%m-%dT%H:%M:%SZ}")
        follow(PROTECT, shell, cluster, "3. Restore, if the cluster's data is lost too")
        follow(TOTAL_LOSS, shell, cluster, "If the application or the model is gone")
        follow(TOTAL_LOSS, shell, cluster, "With the export")
        cluster.says(cluster.leader(), "Backups are not running", 420)
        follow(PROTECT, shell, cluster, "4. Resume backups")
        cluster.wait_healthy(3)

        old_client = f"cd {client}; . ./env; ETCDCTL_ENDPOINTS={','.join(cluster.endpoints())}"
        keys = shell.run(f"({old_client}; etcdctl get --prefix --keys-only /app/)").split()
        times = dict(re.findall(r"(?m)^(\d+) (\d+)$", written))
        lost = [int(at) for n, at in times.items() if f"/app/{n}" not in keys]
        loss = before.timestamp() - min(lost, default=before.timestamp())
        print(f"Lost {len(lost)} of {len(times)} writes, from the last {loss:.0f} s")
        assert "/app/config" in keys and len(lost) < len(times) and loss <= MAX_LOSS
        shell.run(f"({old_client}; etcdctl put /app/after recovery)")
        follow(BACKUPS, shell, cluster, "4. Verify a backup")
        follow(BACKUPS, shell, cluster, "5. Save the export")
        assert cluster.wait_healthy(3).failed_hooks() == []
