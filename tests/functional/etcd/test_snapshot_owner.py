"""Writing snapshots as root into a directory that another user controls."""

import os
import pathlib
import shutil
import stat
import tempfile
import types

import other_user
import pytest

import errors
from backup import create
from commands.backups import snapshot as snapshot_command
from commands.framework import saved_files
from etcd.datadir.root import DataRoot
from etcd.offline import snapshot
from hook.restore import space_checks
from machine import files
from support import fake_unit

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")

ROOT = DataRoot(pathlib.Path("/var/lib/etcd"))


@pytest.fixture
def home(monkeypatch):
    """Return a user's home, next to a root-owned directory that must stay unchanged."""
    at = pathlib.Path(tempfile.mkdtemp(prefix="home-"))
    at.chmod(0o755)
    made, roots = at / "person", at / "roots"
    roots.mkdir()
    made.mkdir()
    os.chown(made, other_user.UID, other_user.GID)
    person = types.SimpleNamespace(pw_dir=str(made))
    ids = {"ubuntu": (other_user.UID, other_user.GID), None: (-1, -1)}
    monkeypatch.setattr(saved_files.pwd, "getpwnam", lambda _: person)
    monkeypatch.setattr(files, "owner_ids", ids.__getitem__)
    yield made
    assert list(roots.iterdir()) == [] and roots.stat().st_uid == 0
    shutil.rmtree(at)


@pytest.fixture
def node(cluster):
    cluster.bootstrap(1)
    online = cluster.client()
    online.put("key", "value")
    return fake_unit.create(pathlib.Path("/nowhere"), online=online, root=ROOT)


def test_snapshot_in_home_belongs_to_user(node, home):
    info = snapshot_command.save_snapshot(node.client, node.root, str(home / "taken"))
    assert info.path.parent == home / "taken" and [info.path] == list(info.path.parent.iterdir())
    details = info.path.stat()
    assert (details.st_uid, stat.S_IMODE(details.st_mode)) == (other_user.UID, 0o600)
    assert snapshot.verify(info.path) == info


def test_path_through_link_owned_by_user_is_rejected(node, home):
    assert other_user.run(*other_user.LINK, home.parent / "roots", home / "link") == ""
    for target in (home / "link", home / "link" / "below"):
        with pytest.raises(errors.TargetError, match="No snapshot was saved"):
            snapshot_command.save_snapshot(node.client, node.root, str(target))


@pytest.mark.parametrize("name", ["person2", "person-s", "person/../another"])
def test_snapshot_in_path_that_only_resembles_a_home_belongs_to_root(node, home, name):
    info = snapshot_command.save_snapshot(node.client, node.root, str(home.parent / name))
    assert info.path.stat().st_uid == 0


def test_snapshot_ignores_paths_replaced_by_links_while_writing(node, home, monkeypatch):
    place = home / "taken"
    place.mkdir()
    os.chown(place, other_user.UID, other_user.GID)
    verify = snapshot.verify

    def swap(path, **options):
        """Redirect every path that the user controls while the snapshot is written."""
        (own,) = place.iterdir()
        assert other_user.run("mv", own, f"{own}.away") == ""
        assert other_user.run(*other_user.LINK, home.parent / "roots", own) == ""
        assert other_user.run("ls", f"{own}.away") is None
        return verify(path, **options)

    monkeypatch.setattr(snapshot, "verify", swap)
    info = snapshot_command.save_snapshot(node.client, node.root, str(place))
    assert not info.path.is_symlink() and info.path.stat().st_uid == other_user.UID
    assert verify(info.path).sha256 == info.sha256


def test_damaged_stream_leaves_no_file(node, home, monkeypatch):
    def fail(path, **_):
        raise errors.BadHashError(f"{path} does not match its hash: it is damaged")

    monkeypatch.setattr(snapshot, "verify", fail)
    with pytest.raises(
        errors.BadHashError, match=rf"^{home}/taken/etcd-\d+-\d+\.db does not match"
    ):
        snapshot_command.save_snapshot(node.client, node.root, str(home / "taken"))
    assert list((home / "taken").iterdir()) == []


def test_move_does_not_follow_link_owned_by_user(home):
    assert other_user.run(*other_user.LINK, home.parent / "roots", home / "kept") == ""
    with pytest.raises(errors.TargetError, match="Nothing was changed"):
        space_checks.check_retention_dir(
            types.SimpleNamespace(root=ROOT), str(home / "kept" / "x")
        )


def test_other_user_cannot_take_member_lock(home):
    lock = home.parent / "run" / "member.lock"
    with create.member_lock(lock) as had:
        assert had
    assert stat.S_IMODE(lock.stat().st_mode) == 0o600
    assert other_user.run("flock", "--nonblock", lock, "true") is None
    assert other_user.run("ln", "-sf", "/etc/passwd", lock) is None
    assert create.LOCK.parent == pathlib.Path("/run/etcd-charm")


def test_member_lock_does_not_follow_links(home):
    lock, victim = home / "member.lock", home.parent / "victim"
    victim.write_text("whole")
    assert other_user.run(*other_user.LINK, victim, lock) == ""
    with pytest.raises(OSError, match="symbolic links"), create.member_lock(lock):
        pass
    assert victim.read_text() == "whole"
