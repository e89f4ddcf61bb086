"""Applications that share a folder, or leave one, with real etcd and rclone."""

import contextlib
import re
import time
import types

import archive_site
import pytest

from backup import create, keeper_files, worker
from backup.catalog.owner import Heartbeat
from backup.catalog.repository import Catalog
from backup.remote import rclone, selection
from backup.remote.settings import RemoteSettings
from cluster.model.generation import Generation, Source
from commands.framework.action_base import ActionError
from commands.recovery import restore_source
from errors import BackupError
from hook.backups import manager
from hook.backups.sources import RestoreSources
from hook.context.settings import Settings
from keeper import systemd_unit
from machine import systemd
from support.any_record import replace

pytestmark = pytest.mark.slow
FOLDER = archive_site.FOLDER


class Application:
    """A deployment with its own keys, keeper's files and etcd."""

    def __init__(self, site, monkeypatch, name, interval):
        self.site, self._monkeypatch, self._interval = site, monkeypatch, interval
        site.peers.identity = (name, "prod", "01234567-89ab")
        site.peers.record = Generation(1, site.folder.name, Source.NEW, ())
        site.online.put("/key", site.folder.name)
        self.configure()

    def configure(self, folder=FOLDER, remote=None):
        site = self.site
        for each in (keeper_files.INPUTS, keeper_files.SECRETS):
            self._monkeypatch.setattr(each, "path", site.folder / each.path.name)
        self._monkeypatch.setattr(keeper_files, "FOLDERS", site.folder / "folders")
        site.node.state.settings = Settings(
            cluster_name=folder, recover_total_loss=True, backup_interval=self._interval
        )
        chosen = selection.Choice(selection.RemoteState.READY, (remote or site.remote).settings)
        self.backups = manager.Backups(site.node, chosen, folder)
        self.backups.configure_keeper()

    def back_up(self, **params):
        site = self.site
        return replace(
            self.backups.build_operations(),
            about=create.Origin("etcd/0", site.folder),
            cluster=worker.cluster_from_config(site.config.connection),
        ).create(lambda _: None, **params)

    def preview(self, **params):
        charm = types.SimpleNamespace(build_backups=lambda _: self.backups)
        with restore_source.open_source(charm, self.site.node, params) as found:
            return found


@pytest.fixture
def deploy(tmp_path_factory, authority, local, monkeypatch):
    monkeypatch.setattr(systemd, "ensure_services", lambda _: False)
    monkeypatch.setattr(systemd, "service_active", lambda _: True)
    monkeypatch.setattr(
        systemd_unit.keeper_status.FILE, "path", tmp_path_factory.mktemp("s") / "s"
    )
    with contextlib.ExitStack() as stack:

        def start(name, interval=3600.0):
            site = archive_site.Site(tmp_path_factory.mktemp(name), authority, local)
            stack.callback(site.close)
            return Application(site, monkeypatch, name, interval)

        yield start


def test_living_owner_is_stopped_only_with_a_confirmation(deploy, local):
    production = deploy("etcd")
    production.back_up()
    Catalog(local, FOLDER).write_heartbeat(Heartbeat(time.time(), 120.0))
    twin = deploy("twin")
    assert "take-over" not in "; ".join(twin.preview(time="latest").notes)
    with pytest.raises(BackupError, match="may still be running") as refusal:
        twin.back_up(take_over=True)
    assert not re.search("`[^`]*create-backup", str(refusal.value))
    production.back_up()

    twin.back_up(take_over=True, stop_owner=True)
    with pytest.raises(BackupError, match="belongs to application twin"):
        production.back_up()


def test_folder_left_to_start_afresh_names_its_successor(deploy):
    old = deploy("etcd").back_up()
    second = deploy("etcd")
    with pytest.raises(BackupError, match="start afresh") as refusal:
        second.back_up()
    (folder,) = re.findall(r"cluster-name=([\w-]+)", str(refusal.value))
    second.configure(folder)
    newest = second.back_up()

    third = deploy("etcd")
    assert f"cluster-name={folder}`" in RestoreSources(third.backups).find_recovery_source()[1]
    for params in ({"time": "latest"}, {"backup-id": "latest"}):
        with pytest.raises(ActionError, match=f"time=latest cluster-name={folder} dry-run=true"):
            third.preview(**params)
    assert third.preview(**{"time": "latest", "cluster-name": folder}).detail.id == newest.id
    assert third.preview(**{"backup-id": old.id}).detail.id == old.id


def test_folder_on_a_replaced_remote_names_the_new_one(deploy, local, tmp_path):
    production = deploy("etcd")
    production.back_up()
    (tmp_path / "far").mkdir()
    far = rclone.Remote(RemoteSettings(config="", path=str(tmp_path / "far")))
    production.configure(remote=far)
    production.back_up()
    with pytest.raises(ActionError, match=re.escape(f"of the remote {far.location}")):
        deploy("drill", interval=0.0).preview(time="latest")

    Catalog(local, FOLDER).write_heartbeat(Heartbeat(time.time() + 120, 120.0))
    assert Catalog(local, FOLDER).read().move is None, "the folder is in use again"


def test_another_section_in_the_configuration_does_not_mark_the_folder(deploy, tmp_path):
    (tmp_path / "bucket").mkdir()
    config = f"[store]\ntype = alias\nremote = {tmp_path}/bucket\n"
    other = f"[new]\ntype = alias\nremote = {tmp_path}/other\n"
    production = deploy("etcd")
    for text in (config, config + other, config):
        remote = rclone.Remote(RemoteSettings(config=text, path="store:etcd"))
        production.configure(remote=remote)
        assert Catalog(remote, FOLDER).read().move is None
        production.back_up()


def test_twin_that_leaves_does_not_mark_the_folder(deploy, local):
    deploy("etcd").back_up()
    deploy("twin").configure("elsewhere")
    assert Catalog(local, FOLDER).read().move is None


def test_drill_never_takes_the_folder(deploy, local):
    deploy("etcd").back_up()
    local.child(FOLDER).delete("snapshots/owner.json")
    before = local.child(FOLDER).list()
    drill = deploy("drill", interval=0.0)
    assert "take-over" not in "; ".join(drill.preview(time="latest").notes)
    for params in ({}, {"take_over": True, "stop_owner": True}):
        with pytest.raises(BackupError, match="backups are off"):
            drill.back_up(**params)
    assert local.child(FOLDER).list() == before
