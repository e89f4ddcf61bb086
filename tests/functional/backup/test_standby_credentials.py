"""What changes on a primary after the export reaches its standby through a real remote."""

import time

import archive_site
import backup_parts as parts
import pytest

import errors
from backup import keeper_files
from backup.catalog import signing
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.standby import credentials, updates
from backup.standby import follower as followers
from backup.standby.documents import Documents, Notice
from etcd.client.api import Client
from etcd.server import config as etcd_config
from etcd.server import temporary
from hook.standby import adoption, export_updates, publishing
from hook.standby import export as exports
from keeper.standby import tasks
from keeper.standby.primary import PrimaryLink, UpdatePublisher
from support import keeper_config, standby_app, state_files
from support.any_record import replace
from tls.ca import CA, Usage
from tls.pem_files import TLSFiles

pytestmark = pytest.mark.slow
DAY = 86400.0


class Sites:
    """A primary with a real member, and the keeper of its standby."""

    def __init__(self, site: archive_site.Site) -> None:
        self.site, self.far = site, site.folder / "far"
        self.primary = standby_app.Application(site.folder / "near")
        self.standby = standby_app.Application(self.far, "standby")
        self.inputs = keeper_config.inputs(site.config)
        keeper_config.write_secrets(self.far, remote=site.remote.settings)
        self.publisher = UpdatePublisher()

    def give(self, export: exports.Export) -> None:
        self.export = export
        keeper_config.write_secrets(self.far, primary=export.primary.to_json())

    def publish(self) -> None:
        """Do what a hook and the keeper do on the primary's leader."""
        site, current = self.site, self.primary.current()
        keeper_config.write_secrets(site.folder, keys=current.keys)
        site.catalog = Catalog(site.remote, current.folder, keys=current.keys)
        publishing.write_update(self.primary.model, self.primary.node, current.folder)
        self.publisher.publish(self.inputs)
        notice = Notice(current.fingerprint, sequence=current.sequence)
        Documents(site.remote, current.folder, current.keys).write_notice(notice)

    def follow(self):
        """Start the standby's keeper, let it catch up, and return its status."""
        keeper = tasks.StandbyTasks(lambda: None, self.far / "status")
        inputs = keeper_config.inputs(keeper_config.build(folder=self.far))
        keeper.follow_archive(inputs)
        keeper.follow_backups(inputs)
        keeper.follow_archive(inputs)
        return keeper.status

    def merged(self) -> exports.Export:
        """Return what a promotion would adopt without reading the remote."""
        follower = followers.Follower(self.site.remote, self.export.primary, self.far / "work")
        return export_updates.apply_update(self.export, follower.update)


@pytest.fixture
def sites(tmp_path, authority, local, monkeypatch):
    state_files.redirect(monkeypatch, tmp_path, keeper_files.SECRETS)
    site = archive_site.Site(tmp_path, authority, local)
    site.online.put("/first", "x")
    yield Sites(site)
    site.close()


def test_standby_follows_a_new_signing_key(sites):
    first = Keys().rotated(time.time() - 500 * DAY)
    both = first.rotated(time.time() - 100 * DAY)
    sites.primary.secrets[signing.SECRET] = {"keys": both.to_json()}
    sites.give(replace(sites.primary.export(), keys=first, sequence=0))
    sites.publish()
    site = sites.site
    site.start_archiver(site.back_up())
    site.wait_archived(last := site.online.put("/second", "x"))
    site.archiving.close()
    assert not Catalog(site.remote, archive_site.FOLDER, keys=first).read().signed
    status = sites.follow()
    assert (status.revision, status.problem(time.time())) == (last, "")
    assert status.proven_at and not status.export_outdated and not status.key_warning


def test_old_update_is_reported_and_undoes_nothing(sites):
    sites.primary.issue("shop")
    sites.give(sites.primary.export())
    sites.publish()
    sites.site.back_up()
    (stored,) = (sites.site.folder / "disk").rglob(updates.FILE)
    old, serial = stored.read_bytes(), sites.primary.revoke("shop")
    sites.publish()
    new = stored.read_bytes()
    stored.write_bytes(old)
    assert sites.follow().problem(time.time()) == credentials.MISSING_UPDATE

    stored.write_bytes(new[:-1])
    UpdatePublisher().publish(sites.inputs)
    keeper_files.update(keeper_files.SECRETS, standby_update=old)  # as on a former leader
    sites.publisher.publish(sites.inputs)
    assert sites.follow().problem(time.time()) == ""
    stored.write_bytes(old)
    assert sites.follow().problem(time.time()) == ""
    assert serial in sites.merged().revoked


def test_promoted_member_accepts_the_same_clients_as_the_primary(sites, tmp_path):
    primary, standby, old = sites.primary, sites.standby, CA.create("old")
    primary.finish_takeover(old)
    pairs = {"early": primary.issue("early"), "old": old.sign("old", (), Usage.CLIENT)}
    sites.give(primary.export())
    pairs["late"] = primary.issue("late")
    primary.revoke("early")
    sites.publish()
    sites.follow()
    adoption.adopt(standby.node, sites.merged(), ())
    standby.write_certificates()

    folder = standby.node.certificates.path("server").parent
    server, gateway = (etcd_config.tls_files(name, folder) for name in ("server", "gateway"))
    tls = replace(server, ca=gateway.ca)
    config = temporary.make_config("one", sites.far, tls, revoked=folder / "revoked.crl")
    member = temporary.start(
        replace(
            config,
            initial_cluster=f"one={config.advertise_peer_urls[0]}",
            initial=etcd_config.InitialClusterState.NEW,
            token="promoted",
        )
    )

    def can_write(name: str) -> bool:
        """Write as a client that trusts only the old CA."""
        paths = [tmp_path / f"{name}.{part}" for part in ("ca", "crt", "key")]
        for path, pem in zip(paths, (old.cert, pairs[name].cert, pairs[name].key), strict=True):
            path.write_bytes(pem)
        try:
            with Client([member.endpoint], TLSFiles(*paths), 10) as client:
                return bool(client.put("/key", name))
        except errors.EtcdError:
            return False

    try:
        archive_site.wait_until(lambda: can_write("old"))
        assert can_write("late") and not can_write("early")
        standby.revoke("late")
        standby.write_certificates()
        assert can_write("old") and not can_write("late")
    finally:
        member.stop()


@pytest.mark.parametrize("previous", ["the first passphrase", ""], ids=["kept", "dropped"])
def test_new_passphrase_alone_reads_the_documents(sites, previous):
    def use(passphrase: str, earlier: str = ""):
        remote = parts.with_passphrase(sites.site.remote, passphrase, earlier)
        keeper_config.write_secrets(sites.site.folder, remote=remote.settings)
        return remote

    sites.site.remote = use("the first passphrase")
    sites.publish()
    sites.site.remote = use("the second passphrase", previous)
    sites.publish()
    remote, current = use("the second passphrase"), sites.primary.current()
    update = updates.download(remote.child(current.folder), current.keys)
    notice = Documents(remote, current.folder, current.keys).read_notice()
    assert update.sequence == notice.sequence == current.sequence


@pytest.mark.parametrize("earlier", ["", "the first passphrase"], ids=["clear", "changed"])
def test_former_leader_writes_nothing_without_the_new_passphrase(sites, earlier):
    """Its machine was down when the passphrase was set, and its keeper starts before any hook."""
    site = sites.site
    config = replace(site.config, export_fingerprint="exported", is_leader=True)

    def read_documents():
        found = (site.folder / "disk").rglob("standby/**/*")
        return {path: path.read_bytes() for path in found if path.is_file()}

    def start_keeper(remote):
        keeper_config.write_secrets(site.folder, remote=remote.settings)
        PrimaryLink(list, site.folder / "keeper.json", list).check(keeper_config.inputs(config))
        UpdatePublisher().publish(sites.inputs)
        return read_documents()

    outdated = parts.with_passphrase(site.remote, earlier) if earlier else site.remote
    site.remote = parts.with_passphrase(site.remote, "the second passphrase", earlier)
    keeper_config.write_secrets(site.folder, remote=site.remote.settings)
    sites.publish()
    site.back_up()
    before = read_documents()
    assert len(before) == 2 and start_keeper(outdated) == before
    assert start_keeper(site.remote) != before
