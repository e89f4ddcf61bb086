"""The data root: atomic renames, and no loss of data after crashes or read errors."""

from __future__ import annotations

import errno
import os
import pathlib
import shutil
import subprocess

import pytest

import errors
from etcd.datadir import root as data_root
from etcd.datadir import stamp
from etcd.datadir.retained import RetainedData
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from etcd.offline import snapshot
from machine import files

ONE = Stamp("a" * 32, 1, 77, "etcd-0")
TWO = Stamp("b" * 32, 2, None, "etcd-0")


@pytest.fixture
def root(tmp_path):
    made = DataRoot(tmp_path / "etcd", owner=None)
    made.ensure()
    return made


def prepare(root, stamp, content="x"):
    folder = root.begin_prepare(stamp)
    assert root.prepared_tokens() == ()
    (folder / "etcd").mkdir()
    (folder / "etcd" / "file").write_text(content)
    root.finish_prepare(stamp.token)


def test_current_data_is_stamped_once(root):
    assert root.stamp() is None
    assert root.create_current(ONE) == root.etcd_dir
    assert root.etcd_dir.is_dir() and root.stamp() == ONE
    assert root.inspect_disk().token is None  # etcd has not started yet
    assert root.create_current(ONE) == root.etcd_dir
    (root.etcd_dir / "file").write_text("written by etcd")
    assert root.inspect_disk().token == ONE.token
    with pytest.raises(errors.DataError, match="already"):
        root.create_current(TWO)


def test_killed_ownership_change_keeps_stamp(root, monkeypatch):
    """Data without a stamp would never start again. A full disk has the same effect."""
    root.create_current(ONE)
    write, before = files.write, stamp.STAMP_FILE.inside(root.current).path.stat().st_ino

    def killed(*_):
        raise KeyboardInterrupt

    root.current.chmod(0o700)  # on another machine, the group ID differs
    monkeypatch.setattr(files, "write", killed)
    with pytest.raises(KeyboardInterrupt):
        root.reclaim_ownership()
    assert root.stamp() == ONE
    root.current.chmod(0o700)
    monkeypatch.setattr(files, "write", write)
    root.reclaim_ownership()
    assert root.stamp() == ONE
    details = stamp.STAMP_FILE.inside(root.current).path.stat()
    assert details.st_ino != before and details.st_mode & 0o777 == 0o600


def test_foreign_work_directory_is_renamed(tmp_path, monkeypatch):
    """The charm uses these names itself, and later deletes such directories of other users."""
    (tmp_path / "storage" / "backup").mkdir(parents=True)
    (tmp_path / "storage" / "backup" / "mine").write_text("everything")
    monkeypatch.setattr(data_root.ownership, "is_own_directory", lambda _: False)
    taken = DataRoot(tmp_path / "storage", owner=None)
    taken.ensure()
    assert not (taken.path / "backup").exists()
    assert (taken.path / "backup.found" / "mine").read_text() == "everything"
    (taken.path / "backup").mkdir()
    taken.reclaim_ownership()
    assert not (taken.path / "backup").exists()


def test_data_that_cannot_be_listed_does_not_count_as_empty(root, monkeypatch):
    """Otherwise one I/O error or a memory shortage would cause the data to be deleted."""
    database = root.create_current(ONE) / "member" / "snap" / "db"
    database.parent.mkdir(parents=True)
    database.write_text("everything")
    listed = os.scandir

    def stumbles(path):
        if str(path) == str(root.etcd_dir / "member"):
            raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))
        return listed(path)

    monkeypatch.setattr(os, "scandir", stumbles)
    assert root.inspect_disk().token == ONE.token
    monkeypatch.setattr(data_root.files, "remove", lambda path: pytest.fail(f"{path} is removed"))
    with pytest.raises(errors.DataError, match="already"):
        root.create_current(ONE)


def test_data_behind_symlink_does_not_count_as_empty(root, tmp_path):
    """etcd still runs on that data, and only the link records where it is."""
    (tmp_path / "faster").mkdir()
    (tmp_path / "faster" / "db").write_text("everything")
    (root.create_current(ONE) / "member").symlink_to(tmp_path / "faster")
    assert root.inspect_disk().token == ONE.token
    with pytest.raises(errors.DataError, match="already"):
        root.create_current(ONE)


def test_switch_to_prepared_data_can_be_rolled_back(root):
    (root.create_current(ONE) / "file").write_text("of one")
    prepare(root, TWO)
    assert root.prepared_tokens() == (TWO.token,)
    with pytest.raises(errors.DataError, match="already"):
        root.adopt_prepared(TWO.token)
    kept = root.move_aside("restore")
    assert kept is not None and kept.name.endswith("-g1-aaaaaaaa")
    assert root.adopt_prepared(TWO.token)
    assert not root.adopt_prepared(TWO.token)
    assert (root.etcd_dir / "file").read_text() == "x"
    root.move_aside("it did not work")
    assert root.reinstate_retained(ONE.token)
    assert not root.reinstate_retained(ONE.token)
    assert root.stamp() == ONE
    assert [k.reason for k in root.list_retained()] == ["it did not work"]
    disk = root.inspect_disk()
    assert (disk.token, disk.prepared, disk.retained) == (ONE.token, (), (TWO.token,))


def test_client_block_survives_renames(root):
    (root.create_current(ONE, closed=True) / "file").write_text("joined a restore")
    assert root.blocks_clients() and root.inspect_disk().blocks_clients
    root.move_aside("restore")
    assert not root.blocks_clients(), "there is no current data"
    prepare(root, TWO)
    assert root.adopt_prepared(TWO.token)
    assert root.inspect_disk().blocks_clients, "clients are blocked even before the first start"
    assert root.unblock_clients() and not root.unblock_clients()
    assert not root.inspect_disk().blocks_clients
    root.move_aside("it failed")
    assert root.reinstate_retained(ONE.token)
    assert not root.blocks_clients(), "data that is put back by a rollback is open to clients"


def test_client_block_survives_move_to_storage(root, tmp_path):
    (root.create_current(ONE, closed=True) / "file").write_text("x")
    other = DataRoot(tmp_path / "storage", owner=None)
    root.copy_to(other)
    assert other.blocks_clients()


def test_copy_is_used_if_deleting_the_original_is_interrupted(root, tmp_path, monkeypatch):
    """Otherwise etcd would be started on the partly deleted original."""
    (root.create_current(ONE) / "file").write_text("x")
    storage = DataRoot(tmp_path / "storage", owner=None)
    root.copy_to(storage)

    def killed(path: pathlib.Path) -> None:
        (path / "etcd" / "file").unlink()
        raise KeyboardInterrupt

    monkeypatch.setattr(files.shutil, "rmtree", killed)
    with pytest.raises(KeyboardInterrupt):
        root.delete_current()
    monkeypatch.undo()
    assert data_root.locate_data(root.path, storage.path) == (storage.path, None)
    assert storage.inspect_disk().token == ONE.token
    root.ensure()
    assert sorted(path.name for path in root.path.iterdir()) == ["kept", "prepared"]


def test_interrupted_move_frees_its_space(root, tmp_path, monkeypatch):
    """Otherwise storage that is just large enough would be rejected for ever."""
    (root.create_current(ONE) / "file").write_text("x")
    storage = DataRoot(tmp_path / "storage", owner=None)
    half = storage.path / "current.part"
    (half / "etcd").mkdir(parents=True)
    monkeypatch.setattr(files, "free_bytes", lambda _: 0 if half.exists() else 1 << 30)
    root.check_fits_in(storage)
    root.copy_to(storage)
    assert storage.inspect_disk().token == ONE.token


def test_rollback_without_retained_data_fails(root):
    with pytest.raises(errors.DataError, match="no etcd data for"):
        root.reinstate_retained(ONE.token)
    assert root.move_aside("nothing there") is None
    assert not root.discard_prepared("none")


def test_prepare_starts_clean_after_crash(root):
    folder = root.begin_prepare(ONE)
    (folder / "half").write_text("x")
    assert root.prepared_tokens() == ()
    again = root.begin_prepare(TWO)
    assert not folder.exists(), "files left by a crash must be deleted"
    assert root.discard_prepared(TWO.token)
    assert not again.exists()


def test_malformed_stamp_is_reported_and_kept(root):
    root.create_current(ONE)
    (root.current / "stamp.json").write_text("{")
    with pytest.raises(errors.DataError, match="no valid stamp"):
        root.stamp()
    disk = root.inspect_disk()
    assert disk.token == "" and "stamp" in disk.broken
    kept = root.move_aside("broken")
    assert kept is not None and kept.name.endswith("-g0-unknown")
    assert root.list_retained()[0].stamp is None


def test_stamp_read_error_keeps_data_current(root, monkeypatch):
    """Otherwise one I/O error would stop a voter and move its data aside."""
    (root.create_current(ONE) / "file").write_text("everything")

    def stumbles(path):
        raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))

    monkeypatch.setattr(files, "read", stumbles)
    with pytest.raises(errors.UnreadableError, match="unchanged"):
        root.inspect_disk()


def test_ownership_change_keeps_unreadable_stamp(root, monkeypatch):
    """Changing ownership rewrites each file, and must not remove a file that it could not read."""
    (root.create_current(ONE) / "file").write_text("everything")
    root.current.chmod(0o755)
    read = files.read

    def stumbles(path):
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE), str(path))

    monkeypatch.setattr(files, "read", stumbles)
    root.reclaim_ownership()
    monkeypatch.setattr(files, "read", read)
    assert root.stamp() == ONE


def test_stat_error_does_not_mean_missing_data(root, monkeypatch):
    """Otherwise etcd would be stopped and its member removed from the cluster."""
    (root.create_current(ONE) / "file").write_text("everything")
    seen = os.stat

    def stumbles(path, **how):
        if str(path) == str(root.current):
            raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))
        return seen(path, **how)

    monkeypatch.setattr(os, "stat", stumbles)
    monkeypatch.setattr(pathlib.Path, "is_dir", os.path.isdir)  # the behaviour of Python 3.14
    monkeypatch.setattr(pathlib.Path, "exists", os.path.exists)
    for look in (
        root.inspect_disk,
        lambda: data_root.locate_data(root.path, pathlib.Path("/storage")),
    ):
        with pytest.raises(OSError, match="Input/output error"):
            look()


def test_move_retained_copies_then_deletes(root, tmp_path):
    root.create_current(ONE)
    (root.etcd_dir / "file").write_text("content")
    root.move_aside("restore")
    target = root.move_retained(root.list_retained()[0], tmp_path / "elsewhere")
    assert (target / "etcd" / "file").read_text() == "content"
    assert root.list_retained() == ()
    root.create_current(TWO)
    root.move_aside("again")
    (tmp_path / "file").write_text("")
    with pytest.raises(errors.DataError, match="stays in"):
        root.move_retained(root.list_retained()[0], tmp_path / "file")
    kept = root.list_retained()[0]
    root.delete_retained(kept)
    assert not kept.path.exists()
    with pytest.raises(errors.DataError):
        root.delete_retained(RetainedData(tmp_path, None, "", ""))


@pytest.mark.parametrize("name", ["etcd/kept", "link"])
def test_moving_retained_data_to_its_own_location_keeps_it(root, tmp_path, name):
    root.create_current(ONE)
    (root.etcd_dir / "file").write_text("content")
    root.move_aside("restore")
    (tmp_path / "link").symlink_to(root.kept_dir)
    [kept] = root.list_retained()
    target = root.move_retained(kept, tmp_path / name)
    assert root.list_retained() == (kept,)
    assert (target / "etcd" / "file").read_text() == "content"


def test_move_retained_never_fills_target_disk(root, tmp_path, monkeypatch):
    """etcd may use the target disk, and would exit if the copy filled it."""
    root.create_current(ONE)
    (root.etcd_dir / "db").write_bytes(b"x" * (1 << 20))
    root.move_aside("restore")
    [kept] = root.list_retained()
    elsewhere = tmp_path / "elsewhere"
    monkeypatch.setattr(files, "free_bytes", lambda _: 2 << 20)
    monkeypatch.setattr(files, "copy_tree", lambda *_, **__: pytest.fail("it was copied"))
    with pytest.raises(errors.DataError, match="No space left on device"):
        root.move_retained(kept, elsewhere)
    monkeypatch.undo()

    def fills_up(*_: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(files.shutil, "copyfileobj", fills_up)  # another process used the space
    with pytest.raises(errors.DataError, match="No space left on device"):
        root.move_retained(kept, elsewhere)
    assert list(elsewhere.iterdir()) == []
    assert root.list_retained() == (kept,)


def test_write_reports_only_changes(tmp_path):
    path = tmp_path / "file"
    assert files.write(path, "a", 0o600)
    assert not files.write(path, "a", 0o600)
    assert files.write(path, "a", 0o644)
    assert files.write(path, b"b", 0o644)
    assert path.read_text() == "b" and path.stat().st_mode & 0o777 == 0o644
    assert [p.name for p in tmp_path.iterdir()] == ["file"]


def test_write_on_full_disk_keeps_old_file(tmp_path, monkeypatch):
    path = tmp_path / "file"
    files.write(path, "old")

    def fail(*_):
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(files.os, "fsync", fail)
    with pytest.raises(OSError, match="No space"):
        files.write(path, "new")
    assert path.read_text() == "old"
    assert [p.name for p in tmp_path.iterdir()] == ["file"]
    shutil.rmtree(tmp_path)


def test_restore_reports_missing_space(tmp_path, monkeypatch):
    file = tmp_path / "snapshot.db"
    file.write_bytes(b"x" * 4096)
    full = os.statvfs_result((4096, 4096, 100, 0, 0, 0, 0, 0, 0, 255))
    monkeypatch.setattr(snapshot.os, "statvfs", lambda _: full)
    with pytest.raises(errors.TargetError, match="0 MiB free, but 65 MiB are needed"):
        snapshot.restore(file, tmp_path / "data", "etcd-0", "", "t", "")
    assert sorted(p.name for p in tmp_path.iterdir()) == ["snapshot.db"]


def test_failed_restore_leaves_nothing(tmp_path, monkeypatch):
    file = tmp_path / "snapshot.db"
    file.write_bytes(b"x" * 4096)
    tool = tmp_path / "tool"
    tool.write_text("#!/bin/sh\nmkdir -p $4\necho 'Error: no luck' >&2\nexit 1\n")
    tool.chmod(0o755)
    monkeypatch.setattr(snapshot, "_tool_command", lambda: [str(tool)])
    with pytest.raises(errors.ToolError, match=r"cannot be restored: Error: no luck"):
        snapshot.restore(file, tmp_path / "data", "etcd-0", "", "t", "")
    assert sorted(p.name for p in tmp_path.iterdir()) == ["snapshot.db", "tool"]


def test_restore_timeout_grows_with_size(tmp_path, monkeypatch):
    """Otherwise a large backup could be neither restored nor verified on a slow disk."""
    file = tmp_path / "snapshot.db"
    file.touch()
    os.truncate(file, 8 * 10**9)

    def copy(command, timeout, **_):
        if timeout < 2 * file.stat().st_size / snapshot.SLOW_DISK:
            raise subprocess.TimeoutExpired(command, timeout)
        return subprocess.CompletedProcess(command, 1, "", "Error: all was copied")

    monkeypatch.setattr(snapshot, "_tool_command", lambda: ["etcdutl"])
    monkeypatch.setattr(snapshot, "check_free_space", lambda *_: None)
    monkeypatch.setattr(snapshot.processes, "run", copy)
    with pytest.raises(errors.ToolError, match="all was copied"):
        snapshot.restore(file, tmp_path / "data", "etcd-0", "", "t", "")


def test_data_on_root_disk_must_move_to_attached_storage(tmp_path):
    machine, storage = tmp_path / "machine", tmp_path / "storage"
    assert data_root.locate_data(machine, None) == (machine, None)
    assert data_root.locate_data(machine, storage) == (storage, None)
    (machine / "current").mkdir(parents=True)
    assert data_root.locate_data(machine, storage) == (machine, storage)


def leave_copies(folder):
    """Leave a data directory and a snapshot, as an operator does before a restore by hand."""
    (folder / "etcd.old/member/snap").mkdir(parents=True)
    for name in ("etcd.old/member/snap/db", "snapshot.db"):
        (folder / name).write_bytes(b"\xff the only copy")


def count_copies(root):
    return sum(
        path.is_file() and b"the only copy" in path.read_bytes() for path in root.path.rglob("*")
    )


def test_ownership_change_keeps_an_operators_copies(root):
    root.create_current(ONE)
    for folder in (root.current, root.kept_dir):
        leave_copies(folder)
        folder.chmod(0o755)  # `chown -R` has the same effect, but needs root.
    root.reclaim_ownership()
    assert count_copies(root) == 4


@pytest.mark.parametrize("restore", [False, True])
def test_new_data_replaces_no_copies(root, restore):
    root.create_current(ONE)
    leave_copies(root.current)
    assert root.inspect_disk().stray == str(root.current / "etcd.old/member")
    prepare(root, TWO)
    root.adopt_prepared(TWO.token) if restore else root.create_current(TWO)
    assert root.stamp() == TWO and count_copies(root) == 2
    assert root.inspect_disk().retained == (), "no rollback may use that folder"


def test_restore_over_an_emptied_directory_keeps_local_snapshots(root):
    root.create_current(ONE)
    leave_copies(root.path / data_root.LOCAL_SNAPSHOTS)
    prepare(root, TWO)
    assert root.adopt_prepared(TWO.token) and count_copies(root) == 2


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change a file's owner")
def test_file_that_root_has_written_is_given_to_etcd(tmp_path):
    root = DataRoot(tmp_path / "etcd", owner="nobody")
    database = root.create_current(ONE) / "db"
    database.write_text("defragmented by root")
    assert root.chown_to_etcd() and database.owner() == "nobody"
    assert not root.chown_to_etcd()
