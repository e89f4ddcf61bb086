"""The data root: one rename at a time, nothing lost."""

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
from etcd.datadir.retained import Kept
from etcd.datadir.root import Root
from etcd.datadir.stamp import Stamp
from etcd.offline import etcdutl, snapshot
from machine import files

ONE = Stamp("a" * 32, 1, 77, "etcd-0")
TWO = Stamp("b" * 32, 2, None, "etcd-0")


@pytest.fixture
def root(tmp_path):
    made = Root(tmp_path / "etcd", owner=None)
    assert made.ensure()
    assert not made.ensure()
    return made


def prepare(root, stamp, content="x"):
    folder = root.preparing(stamp)
    assert root.prepared() == ()
    (folder / "etcd").mkdir()
    (folder / "etcd" / "file").write_text(content)
    root.prepare_done(stamp.token)


def test_given_an_empty_root_when_data_is_begun_then_it_is_stamped_once(root):
    assert root.stamp() is None
    assert root.new_current(ONE) == root.etcd_dir
    assert root.etcd_dir.is_dir() and root.stamp() == ONE
    assert root.disk().token is None  # a crash before etcd began leaves nothing to start from
    assert root.new_current(ONE) == root.etcd_dir
    (root.etcd_dir / "file").write_text("written by etcd")
    assert root.disk().token == ONE.token
    with pytest.raises(errors.DataError, match="already"):
        root.new_current(TWO)


def test_given_data_of_another_machine_when_the_hook_is_killed_that_takes_it_then_it_has_its_stamp(
    root, monkeypatch
):
    """Nothing would start it again, and a disk that is full does the same."""
    root.new_current(ONE)
    write, before = files.write, (root.current / stamp.STAMP).stat().st_ino

    def killed(*_):
        raise KeyboardInterrupt

    root.current.chmod(0o700)  # as the group is another's there
    monkeypatch.setattr(files, "write", killed)
    with pytest.raises(KeyboardInterrupt):
        root.guard()
    assert root.stamp() == ONE
    root.current.chmod(0o700)
    monkeypatch.setattr(files, "write", write)
    assert root.guard() and root.stamp() == ONE
    details = (root.current / stamp.STAMP).stat()
    assert details.st_ino != before and details.st_mode & 0o777 == 0o600


def test_given_storage_with_a_folder_of_somebodys_when_it_is_taken_then_that_has_another_name(
    tmp_path, monkeypatch
):
    """Root works in folders of such names, and once the storage is its own it removes others'."""
    (tmp_path / "storage" / "backup").mkdir(parents=True)
    (tmp_path / "storage" / "backup" / "mine").write_text("everything")
    monkeypatch.setattr(data_root.ownership, "is_ours", lambda _: False)
    taken = Root(tmp_path / "storage", owner=None)
    assert taken.ensure() and not (taken.path / "backup").exists()
    assert (taken.path / "backup.found" / "mine").read_text() == "everything"
    (taken.path / "backup").mkdir()
    assert taken.guard() and not (taken.path / "backup").exists()


def test_given_data_that_cannot_be_listed_now_when_asked_then_it_is_no_empty_place(
    root, monkeypatch
):
    """Else a disk that stumbles once, or a lack of memory, costs all of it."""
    database = root.new_current(ONE) / "member" / "snap" / "db"
    database.parent.mkdir(parents=True)
    database.write_text("everything")
    listed = os.scandir

    def stumbles(path):
        if str(path) == str(root.etcd_dir / "member"):
            raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))
        return listed(path)

    monkeypatch.setattr(os, "scandir", stumbles)
    assert root.disk().token == ONE.token
    monkeypatch.setattr(data_root.files, "remove", lambda path: pytest.fail(f"{path} is removed"))
    with pytest.raises(errors.DataError, match="already"):
        root.new_current(ONE)


def test_given_data_that_an_operator_moved_behind_a_link_when_asked_then_it_is_no_empty_place(
    root, tmp_path
):
    """Etcd runs on it all the same, and nothing else says where it is."""
    (tmp_path / "faster").mkdir()
    (tmp_path / "faster" / "db").write_text("everything")
    (root.new_current(ONE) / "member").symlink_to(tmp_path / "faster")
    assert root.disk().token == ONE.token
    with pytest.raises(errors.DataError, match="already"):
        root.new_current(ONE)


def test_given_prepared_data_when_adopted_then_the_old_can_be_put_back(root):
    (root.new_current(ONE) / "file").write_text("of one")
    prepare(root, TWO)
    assert root.prepared() == (TWO.token,)
    with pytest.raises(errors.DataError, match="already"):
        root.adopt(TWO.token)
    kept = root.set_aside("restore")
    assert kept is not None and kept.name.endswith("-g1-aaaaaaaa")
    assert root.adopt(TWO.token)
    assert not root.adopt(TWO.token)
    assert (root.etcd_dir / "file").read_text() == "x"
    root.set_aside("it did not work")
    assert root.put_back(ONE.token)
    assert not root.put_back(ONE.token)
    assert root.stamp() == ONE
    assert [k.reason for k in root.kept()] == ["it did not work"]
    disk = root.disk()
    assert (disk.token, disk.prepared, disk.kept) == (ONE.token, (), (TWO.token,))


def test_given_data_that_is_closed_when_it_moves_then_it_stays_so_until_it_is_opened(root):
    (root.new_current(ONE, closed=True) / "file").write_text("joined a restore")
    assert root.is_closed() and root.disk().closed
    root.set_aside("restore")
    assert not root.is_closed(), "nothing is there"
    prepare(root, TWO)
    assert root.adopt(TWO.token)
    assert root.disk().closed, "closed from before its first start"
    assert root.open() and not root.open()
    assert not root.disk().closed
    root.set_aside("it failed")
    assert root.put_back(ONE.token)
    assert not root.is_closed(), "there is no way back from it"


def test_given_closed_data_when_it_moves_to_storage_then_it_is_closed_there(root, tmp_path):
    (root.new_current(ONE, closed=True) / "file").write_text("x")
    other = Root(tmp_path / "storage", owner=None)
    root.copy_to(other)
    assert other.is_closed()


def test_given_data_that_moved_when_killed_while_the_old_goes_then_the_copy_is_the_data(
    root, tmp_path, monkeypatch
):
    """Half of the old one would be taken for the unit's data, and started."""
    (root.new_current(ONE) / "file").write_text("x")
    storage = Root(tmp_path / "storage", owner=None)
    root.copy_to(storage)

    def killed(path: pathlib.Path) -> None:
        (path / "etcd" / "file").unlink()
        raise KeyboardInterrupt

    monkeypatch.setattr(files.shutil, "rmtree", killed)
    with pytest.raises(KeyboardInterrupt):
        root.forget()
    monkeypatch.undo()
    assert data_root.place(root.path, storage.path) == (storage.path, None)
    assert storage.disk().token == ONE.token
    root.ensure()
    assert sorted(path.name for path in root.path.iterdir()) == ["kept", "prepared"]


def test_given_a_move_that_was_cut_short_when_tried_again_then_its_half_takes_no_room(
    root, tmp_path, monkeypatch
):
    """Else storage of the right size is too small for good."""
    (root.new_current(ONE) / "file").write_text("x")
    storage = Root(tmp_path / "storage", owner=None)
    half = storage.path / "current.part"
    (half / "etcd").mkdir(parents=True)
    monkeypatch.setattr(Root, "free_bytes", lambda _: 0 if half.exists() else 1 << 30)
    root.refuse_small(storage)
    root.copy_to(storage)
    assert storage.disk().token == ONE.token


def test_given_nothing_kept_when_put_back_then_it_says_so(root):
    with pytest.raises(errors.DataError, match="no data of generation"):
        root.put_back(ONE.token)
    assert root.set_aside("nothing there") is None
    assert not root.discard("none")


def test_given_a_crash_while_preparing_when_prepared_again_then_it_starts_clean(root):
    folder = root.preparing(ONE)
    (folder / "half").write_text("x")
    assert root.prepared() == ()
    again = root.preparing(TWO)
    assert not folder.exists(), "what a crash left takes room for nothing"
    assert root.discard(TWO.token)
    assert not again.exists()


def test_given_an_unreadable_stamp_when_asked_then_it_is_broken_but_kept(root):
    root.new_current(ONE)
    (root.current / "stamp.json").write_text("{")
    with pytest.raises(errors.DataError, match="no readable stamp"):
        root.stamp()
    disk = root.disk()
    assert disk.token == "" and "stamp" in disk.broken
    kept = root.set_aside("broken")
    assert kept is not None and kept.name.endswith("-g0-unknown")
    assert root.kept()[0].stamp is None


def test_given_a_stamp_that_cannot_be_read_now_when_looked_then_the_data_is_not_anothers(
    root, monkeypatch
):
    """Else a voter is stopped, and its data put aside, because a disk stumbled once."""
    (root.new_current(ONE) / "file").write_text("everything")

    def stumbles(path):
        raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))

    monkeypatch.setattr(files, "read", stumbles)
    with pytest.raises(errors.UnreadError, match="left alone"):
        root.disk()


def test_given_a_package_that_took_the_data_when_its_stamp_cannot_be_read_now_then_it_stays(
    root, monkeypatch
):
    """Files are written anew then, and one that was not read was removed."""
    (root.new_current(ONE) / "file").write_text("everything")
    root.current.chmod(0o755)
    read = files.read

    def stumbles(path):
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE), str(path))

    monkeypatch.setattr(files, "read", stumbles)
    assert root.guard()
    monkeypatch.setattr(files, "read", read)
    assert root.stamp() == ONE


def test_given_data_that_cannot_be_seen_now_when_looked_then_it_is_not_called_gone(
    root, monkeypatch
):
    """Else its etcd is stopped, and its member removed from the cluster."""
    (root.new_current(ONE) / "file").write_text("everything")
    seen = os.stat

    def stumbles(path, **how):
        if str(path) == str(root.current):
            raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))
        return seen(path, **how)

    monkeypatch.setattr(os, "stat", stumbles)
    monkeypatch.setattr(pathlib.Path, "is_dir", os.path.isdir)  # as from Python 3.14 on
    monkeypatch.setattr(pathlib.Path, "exists", os.path.exists)
    for look in (root.disk, lambda: data_root.place(root.path, pathlib.Path("/storage"))):
        with pytest.raises(OSError, match="Input/output error"):
            look()


def test_given_kept_data_when_moved_then_the_copy_is_whole_and_the_original_gone(root, tmp_path):
    root.new_current(ONE)
    (root.etcd_dir / "file").write_text("content")
    root.set_aside("restore")
    target = root.move(root.kept()[0], tmp_path / "elsewhere")
    assert (target / "etcd" / "file").read_text() == "content"
    assert root.kept() == ()
    root.new_current(TWO)
    root.set_aside("again")
    (tmp_path / "file").write_text("")
    with pytest.raises(errors.DataError, match="it stays in"):
        root.move(root.kept()[0], tmp_path / "file")
    kept = root.kept()[0]
    root.drop(kept)
    assert not kept.path.exists()
    with pytest.raises(errors.DataError):
        root.drop(Kept(tmp_path, None, "", ""))


@pytest.mark.parametrize("name", ["etcd/kept", "link"])
def test_given_kept_data_when_its_new_place_is_where_it_is_then_it_stays(root, tmp_path, name):
    root.new_current(ONE)
    (root.etcd_dir / "file").write_text("content")
    root.set_aside("restore")
    (tmp_path / "link").symlink_to(root.kept_dir)
    [kept] = root.kept()
    target = root.move(kept, tmp_path / name)
    assert root.kept() == (kept,)
    assert (target / "etcd" / "file").read_text() == "content"


def test_given_kept_data_when_its_new_place_has_no_room_then_that_disk_is_not_filled(
    root, tmp_path, monkeypatch
):
    """Etcd may run on it: a copy that ends at the last byte would end etcd, too."""
    root.new_current(ONE)
    (root.etcd_dir / "db").write_bytes(b"x" * (1 << 20))
    root.set_aside("restore")
    [kept] = root.kept()
    elsewhere = tmp_path / "elsewhere"
    monkeypatch.setattr(files, "free_bytes", lambda _: 2 << 20)
    monkeypatch.setattr(files, "copy_tree", lambda *_, **__: pytest.fail("it was copied"))
    with pytest.raises(errors.DataError, match="No space left on device; it stays in"):
        root.move(kept, elsewhere)
    monkeypatch.undo()

    def fills_up(*_: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(files.shutil, "copyfileobj", fills_up)  # somebody else was faster
    with pytest.raises(errors.DataError, match="No space left on device; it stays in"):
        root.move(kept, elsewhere)
    assert list(elsewhere.iterdir()) == []
    assert root.kept() == (kept,)


def test_given_a_file_when_written_again_then_only_a_change_counts(tmp_path):
    path = tmp_path / "file"
    assert files.write(path, "a", 0o600)
    assert not files.write(path, "a", 0o600)
    assert files.write(path, "a", 0o644)
    assert files.write(path, b"b", 0o644)
    assert path.read_text() == "b" and path.stat().st_mode & 0o777 == 0o644
    assert [p.name for p in tmp_path.iterdir()] == ["file"]


def test_given_a_full_disk_when_writing_then_the_old_file_stays(tmp_path, monkeypatch):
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


def test_given_no_room_when_restoring_then_it_says_how_much_is_missing(tmp_path, monkeypatch):
    file = tmp_path / "snapshot.db"
    file.write_bytes(b"x" * 4096)
    full = os.statvfs_result((4096, 4096, 100, 0, 0, 0, 0, 0, 0, 255))
    monkeypatch.setattr(snapshot.os, "statvfs", lambda _: full)
    with pytest.raises(errors.TargetError, match="0 MiB free, but 1 MiB are needed"):
        snapshot.restore(file, tmp_path / "data", "etcd-0", "", "t", "")
    assert sorted(p.name for p in tmp_path.iterdir()) == ["snapshot.db"]


def test_given_a_tool_that_fails_when_restoring_then_nothing_is_left(tmp_path, monkeypatch):
    file = tmp_path / "snapshot.db"
    file.write_bytes(b"x" * 4096)
    tool = tmp_path / "tool"
    tool.write_text("#!/bin/sh\nmkdir -p $4\necho 'Error: no luck' >&2\nexit 1\n")
    tool.chmod(0o755)
    monkeypatch.setattr(etcdutl, "program", lambda: [str(tool)])
    with pytest.raises(errors.ToolError, match=r"cannot be restored: Error: no luck"):
        snapshot.restore(file, tmp_path / "data", "etcd-0", "", "t", "")
    assert sorted(p.name for p in tmp_path.iterdir()) == ["snapshot.db", "tool"]


def test_given_a_large_snapshot_when_restored_by_a_slow_disk_then_the_tool_may_read_and_write_it(
    tmp_path, monkeypatch
):
    """Else no backup of some size can be restored there, nor proven."""
    file = tmp_path / "snapshot.db"
    file.touch()
    os.truncate(file, 8 * 10**9)

    def copy(command, timeout, **_):
        if timeout < 2 * file.stat().st_size / snapshot.SLOW_DISK:
            raise subprocess.TimeoutExpired(command, timeout)
        return subprocess.CompletedProcess(command, 1, "", "Error: all was copied")

    monkeypatch.setattr(etcdutl, "program", lambda: ["etcdutl"])
    monkeypatch.setattr(snapshot, "refuse_full", lambda *_: None)
    monkeypatch.setattr(etcdutl.processes, "run", copy)
    with pytest.raises(errors.ToolError, match="all was copied"):
        snapshot.restore(file, tmp_path / "data", "etcd-0", "", "t", "")


def test_given_storage_when_placed_then_data_on_the_machine_has_yet_to_move(tmp_path):
    machine, storage = tmp_path / "machine", tmp_path / "storage"
    assert data_root.place(machine, None) == (machine, None)
    assert data_root.place(machine, storage) == (storage, None)
    (machine / "current").mkdir(parents=True)
    assert data_root.place(machine, storage) == (machine, storage)
