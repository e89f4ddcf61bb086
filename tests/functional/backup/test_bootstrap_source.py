"""Which data an application without any data starts from, given the backups on a real remote."""

import pathlib
import subprocess
import time

import pytest

import errors
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.remote import rclone, selection
from backup.remote import settings as remote_settings
from backup.remote.selection import Choice
from cluster.model.generation import PointInTime
from etcd.server import service
from hook.backups.manager import Backups
from hook.backups.sources import RestoreSources
from hook.context.settings import Settings
from support import fake_unit, memory_store
from support.any_record import replace
from support.stored_segments import Line

KEYS = Keys().rotated(time.time())
PEERS = fake_unit.Peers(keys=KEYS)


def manifest(*, verified: bool) -> Manifest:
    now = time.time()
    return memory_store.manifest(now, 7, cluster_id=1, verified_at=now if verified else None)


def origin(
    chosen: Choice,
    *,
    recover: bool,
    named: str = "old",
    copy: Choice = selection.OFF,
):
    wanted = Settings(recover_total_loss=recover, cluster_name=named)
    node = fake_unit.create(pathlib.Path("/nowhere"), PEERS, settings=wanted)
    return RestoreSources(
        Backups(node, chosen, named or "model-1234/etcd", copy)
    ).find_recovery_source()


@pytest.fixture
def ready(tmp_path: pathlib.Path) -> Choice:
    (tmp_path / "remote").mkdir()
    return Choice(
        selection.RemoteState.READY, remote_settings.from_config(str(tmp_path / "remote"), "")
    )


def publish(
    ready: Choice,
    tmp_path: pathlib.Path,
    *,
    verified: bool,
    folder: str = "old",
    keys: Keys = KEYS,
    **changes,
) -> Manifest:
    (tmp_path / "snapshot").write_bytes(b"snapshot")
    made = replace(manifest(verified=verified), **changes)
    return Catalog(rclone.Remote(ready.settings), folder, keys=keys).publish(
        made, tmp_path / "snapshot"
    )


def test_recovery_uses_the_verified_backup(ready, tmp_path):
    made = publish(ready, tmp_path, verified=True)
    detail, held = origin(ready, recover=True)
    assert detail.id == made.id
    assert held == ""


@pytest.mark.slow
def test_recovery_includes_archived_changes(ready, tmp_path):
    made = publish(ready, tmp_path, verified=True)
    line = Line(rclone.Remote(ready.settings), KEYS, 7, cluster_id=1, folder="old")
    line.add(20)
    detail, held = origin(ready, recover=True)
    assert (detail.source, detail.id, detail.revision, held) == ("moment", made.id, 20, "")
    assert isinstance(detail, PointInTime)
    line.keys = Keys().rotated(1.0)  # another application's
    line.add(30)
    line.keys = KEYS
    line.add(40)
    detail, _ = origin(ready, recover=True)
    assert (detail.source, detail.revision) == ("moment", 20)


@pytest.mark.parametrize("keys", [Keys(), Keys().rotated(time.time())])
@pytest.mark.slow
def test_recovery_ignores_unsigned_backups(ready, tmp_path, monkeypatch, keys):
    """Another application, an earlier charm or anyone with write access may have written them."""
    made = publish(ready, tmp_path, verified=True, keys=keys)
    detail, held = origin(ready, recover=True)
    assert detail is None
    assert "none verified" in held and "restore time=latest" in held
    monkeypatch.setattr(service, "version", lambda: (3, 5, 16))
    node = fake_unit.create(tmp_path, PEERS)
    by_hand = RestoreSources(Backups(node, ready, "old")).select("proven").detail
    assert (by_hand.id, by_hand.authentic) == (made.id, "no")


def test_highest_revision_covers_all_backups(ready, tmp_path, monkeypatch):
    old = publish(ready, tmp_path, verified=True)
    publish(ready, tmp_path, verified=False, highest_revision=9000)
    publish(ready, tmp_path, verified=False, folder="own", highest_revision=9500)
    detail, _ = origin(ready, recover=True)
    assert (detail.id, detail.revision, detail.first_revision) == (old.id, 7, 9000)
    monkeypatch.setattr(service, "version", lambda: (3, 5, 16))
    node = fake_unit.create(tmp_path, PEERS)
    own = Backups(node, ready, "own")
    detail = RestoreSources(own).select(old.id, cluster_name="old").detail
    assert detail.first_revision == 9500, (
        "the first revision must be above all revisions that this application's clients have seen"
    )
    assert RestoreSources(own).highest_revision() == 9500
    assert RestoreSources(Backups(node, selection.OFF, "own")).highest_revision() == 0


def test_restore_action_is_suggested_when_automatic_recovery_is_off(ready, tmp_path):
    publish(ready, tmp_path, verified=True)
    detail, held = origin(ready, recover=False)
    assert detail is None
    assert "juju run etcd/leader restore time=latest" in held


def test_recovery_waits_without_a_verified_backup(ready, tmp_path):
    publish(ready, tmp_path, verified=False)
    detail, held = origin(ready, recover=True)
    assert detail is None
    assert "none verified" in held


def test_empty_folder_bootstraps_an_empty_cluster(ready):
    assert origin(ready, recover=True) == (None, "")
    assert origin(ready, recover=False) == (None, "")


@pytest.mark.parametrize(
    ("chosen", "named", "held"),
    [
        (selection.OFF, "", False),
        (selection.OFF, "old", True),
        (Choice(selection.RemoteState.WAITING, message="Waiting for s3"), "", True),
        (Choice(selection.RemoteState.INVALID, message="Two places"), "old", True),
    ],
)
def test_bootstrap_selects_no_backup_without_a_usable_remote(chosen, named, held):
    detail, sentence = origin(chosen, recover=True, named=named)
    assert detail is None
    assert bool(sentence) == held


_BROKEN = "[gone]\ntype = undefined\n"
LOST = Choice(selection.RemoteState.READY, remote_settings.from_config("gone:x", _BROKEN))


def test_failing_remote_blocks_bootstrap():
    detail, held = origin(LOST, recover=True)
    assert detail is None
    assert "cannot be checked" in held


def test_unmounted_disk_blocks_bootstrap(ready, tmp_path):
    """Otherwise an empty cluster, or an older copy, would replace the data on that disk."""
    unmounted = Choice(
        selection.RemoteState.READY, remote_settings.from_config(str(tmp_path / "disk" / "b"), "")
    )
    publish(ready, tmp_path, verified=True)
    for copy in (selection.OFF, ready):
        detail, held = origin(unmounted, recover=True, copy=copy)
        assert detail is None and "Mount it" in held


@pytest.mark.slow
def test_wrong_crypt_password_blocks_bootstrap(
    tmp_path,
):
    """rclone skips the names that it cannot decrypt, so the folder looks empty."""

    def crypt(password: str) -> Choice:
        obscured = subprocess.run(
            ["rclone", "obscure", password], check=True, capture_output=True, text=True
        ).stdout
        config = f"[c]\ntype = crypt\nremote = {tmp_path}\npassword = {obscured}\n"
        settings = remote_settings.from_config("c:", config)
        return Choice(selection.RemoteState.READY, settings)

    (tmp_path / "work").mkdir()
    made = publish(crypt("right"), tmp_path / "work", verified=True)
    assert origin(crypt("right"), recover=True)[0].id == made.id
    detail, held = origin(crypt("wrong"), recover=True)
    assert detail is None and "cannot decrypt" in held


@pytest.mark.slow
def test_secondary_remote_is_used_only_if_primary_is_empty(ready, tmp_path):
    made = publish(ready, tmp_path, verified=True)
    (tmp_path / "empty").mkdir()
    empty = Choice(
        selection.RemoteState.READY, remote_settings.from_config(str(tmp_path / "empty"), "")
    )
    detail, held = origin(empty, recover=True, copy=ready)
    assert (detail.id, held) == (made.id, "")
    for first, copy in (
        (LOST, ready),
        (empty, LOST),
    ):  # the primary remote may hold a newer backup
        detail, held = origin(first, recover=True, copy=copy)
        assert detail is None and "cannot be checked" in held
    detail, held = origin(ready, recover=True, copy=LOST)
    assert (detail.id, held) == (made.id, "")


def test_backup_of_a_newer_etcd_is_rejected(ready, tmp_path, monkeypatch):
    made = publish(ready, tmp_path, verified=True)
    monkeypatch.setattr(service, "version", lambda: (3, 4, 23))
    wanted = Settings(cluster_name="old")
    node = fake_unit.create(tmp_path, PEERS, settings=wanted)
    asked = Backups(node, ready, "old")
    with pytest.raises(errors.BackupError, match=r"from etcd 3\.5\.16, but 3\.4\.23 is installed"):
        RestoreSources(asked).select("latest")
    monkeypatch.setattr(service, "version", lambda: (3, 5, 0))
    assert RestoreSources(asked).select("latest").detail.id == made.id
