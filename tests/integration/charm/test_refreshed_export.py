"""A primary and a standby of release 2.0 stay recoverable through a refresh and later changes.

The primary has a passphrase, a second remote and authentication. The tests continue each other.
"""

import dataclasses

import bucket
import protection
import pytest
import released_charms
import stored_backups
from cluster_under_test import Cluster, eventually
from protection import await_advisory, save_export, write_and_await_promise
from stored_backups import COPIES, STORE

import errors
from etcd.client.api import Client
from tls.pem_files import TLSFiles

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

RELEASE_2_0 = "1ae645d2"
FIRST, SECOND = "the first passphrase", "the second passphrase"
FOLDERS = f"{bucket.FOLDER}/production", f"{COPIES}/production"
OPTIONS = {
    "cluster-name": "production",
    "backup-interval": "30min",
    "archive-interval": "2s",
    "authentication": True,
}


@dataclasses.dataclass
class Sites:
    """Two applications, and the secrets that the operator has given them."""

    primary: Cluster
    standby: Cluster
    passphrase: str
    export: str

    def renew_export(self) -> None:
        self.primary.juju.update_secret(self.export, save_export(self.primary))

    def await_standby(self, key: str) -> None:
        """Write a key, and wait until a promotion would include it."""
        revision = write_and_await_promise(self.primary, key)

        def has_key() -> bool:
            print(found := self.standby.run("promote", rehearsal=True).results)
            return found["obstacles"] == "none" and int(found["revision"]) >= revision

        eventually(has_key, 30, every=5)
        eventually(lambda: self.standby.units()["standby/0"].is_active, 30)


@pytest.fixture(scope="module")
def sites(juju, etcd_charm) -> Sites:
    """Set up both as the manual of 2.0 did, where the standby has secrets of its own."""
    released = released_charms.pack(RELEASE_2_0, etcd_charm)
    _, address = bucket.serve(juju)
    juju.deploy(released, "etcd", config=OPTIONS | {"log-level": "warn"})
    juju.cli("add-machine")  # It boots while the primary starts.
    passphrase = juju.add_secret("passphrase", {"passphrase": FIRST})
    juju.grant_secret(passphrase, "etcd")
    juju.config("etcd", {"backup-passphrase": passphrase})
    bucket.use(juju, address)
    juju.config("etcd", {"backup-copy-remote": "vault:copies"})
    primary = Cluster(juju).wait_healthy(1)
    primary.put("/shop/kept", "from 2.0")

    export = juju.add_secret("export", save_export(primary))
    own = juju.add_secret("standby-passphrase", {"passphrase": FIRST})
    config = {"standby-of": export, "backup-passphrase": own}
    juju.deploy(released, "standby", to="2", config=config)
    for secret in (export, own):
        juju.grant_secret(secret, "standby")
    bucket.use(juju, address, "standby")
    standby = Cluster(juju, "standby")
    standby.says("standby/0", "proven at", 100)
    return Sites(primary, standby, passphrase, export)


def test_standby_follows_through_the_refresh(sites: Sites, etcd_charm):
    released_charms.refresh(sites.primary, etcd_charm)
    sites.await_standby("/primary-refreshed")
    await_advisory(sites.primary, "the export is from an earlier release")
    released_charms.start_refresh(sites.standby, etcd_charm)  # Only then can it read a new export.
    sites.await_standby("/standby-refreshed")
    sites.renew_export()
    await_advisory(sites.primary, "export-credentials", is_shown=False)
    sites.await_standby("/export-renewed")


def test_mistakes_in_a_pause_do_not_outdate_the_export(sites: Sites):
    primary, juju = sites.primary, sites.primary.juju
    juju.config("etcd", {"paused": True, "backup-retention": "forever and ever"})
    await_advisory(primary, "no backup expires")
    juju.update_secret(sites.passphrase, {"passphrase": SECOND})  # This lacks `previous`.
    await_advisory(primary, "passphrase is")
    assert "export-credentials" not in protection.read_advisories(primary)
    sites.renew_export()
    sites.await_standby("/beside-mistakes")


def test_new_passphrase_reaches_the_standby_in_the_export(sites: Sites):
    primary, juju = sites.primary, sites.primary.juju
    juju.update_secret(sites.passphrase, {"passphrase": SECOND, "previous": FIRST})
    await_advisory(primary, "the export lacks the new passphrase")
    keys = f"find {FOLDERS[0]} -name '*.db*.bin' -printf '%h\\n' | sort -u"
    eventually(lambda: len(primary.shell(STORE, keys).split()) == 2, 30, every=3)
    write_and_await_promise(primary, "/new-passphrase")
    assert "passphrase" in sites.standby.run("promote", rehearsal=True).results["obstacles"]

    sites.renew_export()
    sites.standby.says("standby/0", "a passphrase that the primary has replaced", 40)
    juju.config("standby", reset="backup-passphrase")
    eventually(
        lambda: "passphrase" not in sites.standby.units()["standby/0"].workload_status.message
    )
    sites.await_standby("/passphrase-inherited")


def test_option_that_returns_to_its_default_outdates_the_export(sites: Sites):
    sites.primary.juju.config("etcd", reset=["paused", "backup-retention", "log-level"])
    await_advisory(sites.primary, "the export lacks the new value of log-level")
    sites.primary.wait_healthy(1)


def test_drill_reads_the_copy_with_an_export_from_a_rotation(sites: Sites, etcd_charm, tmp_path):
    """The drill has a copy of production's options, which must not make it take backups."""
    primary, juju = sites.primary, sites.primary.juju
    primary.run("rotate-ca", domain="client", confirm=True)
    await_advisory(primary, "client CA and value of log-level")
    sites.renew_export()
    config = OPTIONS | {"standby-of": sites.export, "drill": True, "backup-remote": "vault:copies"}
    juju.deploy(etcd_charm, "drill", config=config)
    juju.grant_secret(sites.export, "drill")
    primary.says("etcd/0", "finish-rotation", 60)
    primary.run("finish-rotation")
    primary.await_rotation("client", 60)
    primary.wait_healthy(1)
    assert "export-credentials" not in protection.read_advisories(primary)
    ca = next(primary.credentials(tmp_path, "shop", prefix="/shop/").rglob("ca.crt"))
    shop = TLSFiles(ca, ca.with_name("client.crt"), ca.with_name("client.key"))
    primary.run("create-backup")
    primary.run("verify-backup")
    revision = write_and_await_promise(primary, "/shop/after-rotation")

    drill = Cluster(juju, "drill")
    drill.says("drill/0", "proven at", 60)

    def is_complete() -> bool:
        print(found := drill.run("promote").results)
        return int(found["revision"]) >= revision and "warning" not in found

    eventually(is_complete, 60, every=5)
    drill.run("promote", confirm=True)
    with Client(drill.wait_healthy(1).endpoints(), shop, timeout=20) as client:
        assert [each.value for each in client.get_prefix("/shop/")] == [b"written", b"from 2.0"]
        with pytest.raises(errors.RefusedError, match="lacks permission"):
            client.put("/other", "1")
    assert "scheduled backups are off" in protection.read_risk(drill, "drill/0")
    assert not stored_backups.list_files(primary, bucket.ROOT, "promoted*")
    assert drill.failed_hooks() == []
    juju.remove_application("drill", destroy_storage=True)


def test_passphrase_off_leaves_everything_readable(sites: Sites):
    primary = sites.primary
    for folder in FOLDERS:
        stored_backups.assert_encrypted(primary, folder)
    secret = {"passphrase": "off", "previous": f"{FIRST}\n{SECOND}"}
    primary.juju.update_secret(sites.passphrase, secret)
    clear = f"find {FOLDERS[0]} -name '*.db*' ! -name '*.bin'"
    eventually(lambda: primary.shell(STORE, clear), 30, every=3)
    sites.await_standby("/in-clear-text")
    assert "export-credentials" not in protection.read_advisories(primary)


def test_standby_follows_a_restore_of_the_newest_data(sites: Sites):
    primary = sites.primary
    primary.put("/last", "write")
    stored_backups.restore(primary, time="latest")
    primary.wait_healthy(1)
    assert [primary.get(key) for key in ("/shop/kept", "/last")] == ["from 2.0", "write"]
    eventually(lambda: "at most" in protection.read_risk(primary, "etcd/0"), 30, every=3)
    sites.await_standby("/restored")
    assert "vanished" not in protection.read_advisories(primary)
    assert primary.failed_hooks() == sites.standby.failed_hooks() == []


def test_promoted_standby_encrypts_its_backups_on_both_remotes(sites: Sites):
    """It has the export's passphrase, and must still stop a primary that stores clear text."""
    standby = sites.standby
    assert standby.run("promote", confirm=True, force=True).results["fenced"].startswith("yes")
    assert standby.wait_healthy(1).get("/restored") == "written"
    sites.primary.says("etcd/0", "was promoted", 40)
    for folder in (f"{each}-*" for each in FOLDERS):
        eventually(lambda at=folder: stored_backups.list_files(standby, at, "*.db*"), 40, every=3)
        stored_backups.assert_encrypted(standby, folder)
    write_and_await_promise(standby, "/promoted")
    await_advisory(standby, "this cluster needs an export of its own")
    assert standby.failed_hooks() == []
