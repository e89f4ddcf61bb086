"""The guide to encryption works as it is written. The tests continue each other, in order."""

import bucket
import pytest
from cluster_under_test import Cluster, eventually
from reader import Shell, follow, provide_bucket, read_blocks
from stored_backups import assert_encrypted

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

GUIDE = "how-to/encrypt-backups.md"
STORE = "0"  # the machine that serves the bucket
FOLDER = f"{bucket.ROOT}/my-bucket/etcd/production"
ENCRYPTED_SINCE = "/root/encrypted-since"
LIST = "juju run etcd/leader list-backups"
REMOTE = 'rclone-config="$secret" backup-remote=store:my-bucket/etcd cluster-name=production'


@pytest.fixture(scope="module")
def shell(juju, etcd_charm, tmp_path_factory) -> Shell:
    home = tmp_path_factory.mktemp("reader")
    provide_bucket(juju, "how-to/backups.md", home)
    return Shell(juju, home, etcd_charm)


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, shell) -> Cluster:
    """One unit with a backup and an archive in clear text."""
    juju.deploy(etcd_charm, "etcd")
    shell.run("secret=$(juju add-secret etcd-remote rclone-conf#file=rclone.conf)")
    shell.run(f"juju grant-secret etcd-remote etcd; juju config etcd {REMOTE}")
    made = Cluster(juju).wait_healthy(1)
    shell.repeat(LIST, r"(?s)(?=.*\| verified )(?=.*not\s+encrypted)")
    return made


def test_passphrase_leaves_only_earlier_backups_in_clear_text(cluster: Cluster, shell: Shell):
    shell.run(read_blocks("how-to/backups.md", "2. Set the remote")[0][2])
    follow(GUIDE, shell, cluster, "Set the passphrase")
    shell.repeat("juju run etcd/leader health", r"encrypted\s+with\s+backup-passphrase")
    cluster.put("/app/first", "planted-value")
    shell.repeat("juju run etcd/leader health", r"clear\s+text:\s+1")
    cluster.run("create-backup")
    clear = f"find {FOLDER} -type f ! -name '*.bin' ! -name '20*' ! -name '*.seg'"
    eventually(lambda: not cluster.shell(STORE, clear).strip(), 120)
    cluster.shell(STORE, f"touch {ENCRYPTED_SINCE}")


def test_changed_passphrase_needs_the_previous_one(cluster: Cluster, shell: Shell):
    shell.run("juju update-secret etcd-passphrase passphrase=another-passphrase")
    cluster.says(cluster.leader(), "passphrase is wrong", 120)
    assert cluster.run("list-backups").results["backups"]
    follow(GUIDE, shell, cluster, "Change the passphrase")
    cluster.wait_healthy(1)
    folders = f"find {FOLDER}/snapshots -name '*.db*.bin' -printf '%h\\n' | sort -u"
    eventually(lambda: len(cluster.shell(STORE, folders).split()) == 2, 120, every=3)
    shell.repeat(LIST, r"previous\s+passphrase:\s+[1-9]")
    report = cluster.run("report").results["path"]
    text = cluster.shell(cluster.leader(), f"tar -xOf {report}")
    for name in ("passphrase.txt", "previous.txt"):
        assert (shell.home / name).read_text().strip() not in text


def test_plain_rclone_decrypts_the_newest_backup(cluster: Cluster, shell: Shell):
    follow(GUIDE, shell, cluster, "Decrypt a backup without the charm")
    assert "planted-value" in shell.run("zstd -dcf decrypted/* | grep -ao planted-value")


def test_export_shows_its_passphrases(cluster: Cluster, shell: Shell):
    follow("how-to/backups.md", shell, cluster, "5. Save the export")
    follow(GUIDE, shell, cluster, "If the passphrase is wrong or missing")
    assert (shell.home / "passphrase.txt").read_text().strip() in shell.output


def test_empty_option_keeps_the_encryption(cluster: Cluster, shell: Shell):
    secret = cluster.juju.config("etcd")["backup-passphrase"]
    cluster.juju.config("etcd", reset="backup-passphrase")
    cluster.says(cluster.leader(), "became empty", 120)
    taken = cluster.run("create-backup").results["backup"]["id"]
    assert cluster.shell(STORE, f"find {FOLDER} -name '{taken}.db*'").strip().endswith(".bin")
    cluster.juju.config("etcd", {"backup-passphrase": secret})
    cluster.wait_healthy(1)


def test_downloaded_object_is_restored(cluster: Cluster, shell: Shell):
    newest = cluster.shell(STORE, f"ls -t {FOLDER}/snapshots/*/*.db*.bin").split()[0]
    shell.run(f"juju ssh {STORE} sudo install -m 644 {newest} /tmp/object.bin")
    shell.run(f"juju scp {STORE}:/tmp/object.bin object.bin; juju scp object.bin etcd/0:")
    cluster.put("/app/first", "overwritten")
    cluster.run("restore", path="/home/ubuntu/object.bin")
    eventually(lambda: cluster.wait_healthy(1).get("/app/first") == "planted-value")


def test_new_application_needs_the_passphrase(cluster: Cluster, shell: Shell, etcd_charm):
    juju = cluster.juju
    options = {"cluster-name": "production", "recover-total-loss": True, "backup-interval": "off"}
    juju.deploy(etcd_charm, "drill", config=options)
    drill = Cluster(juju, "drill")
    shell.run(f"juju grant-secret etcd-remote drill; juju config drill {REMOTE}")
    drill.says("drill/0", "passphrase is missing", 300)
    shell.run("typo=$(juju add-secret typo passphrase=mistyped-passphrase)")
    shell.run('juju grant-secret typo drill; juju config drill backup-passphrase="$typo"')
    drill.says("drill/0", "passphrase is wrong", 120)
    shell.run("juju update-secret typo passphrase#file=passphrase.txt")
    drill.says("drill/0", "none verified by this application", 120)
    assert_encrypted(cluster, FOLDER, newer=ENCRYPTED_SINCE)
