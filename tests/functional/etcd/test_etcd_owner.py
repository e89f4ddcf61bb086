"""Ownership of the data root: files that the etcd user creates give it no other privileges.

The user `nobody` stands for etcd's user, and acts in separate processes.
"""

import os
import pathlib
import shutil
import stat
import subprocess
import sys
import tempfile
import types

import other_user
import pytest

import errors
from etcd.datadir import inspection, stamp
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import STAMP_FILE, Stamp
from etcd.offline import salvage
from etcd.release import dry_run
from etcd.server import config as etcd_config
from etcd.server import service
from etcd.storage.wal_tail import LoggedRequest, Tail
from machine import files, processes

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away"),
]

ONE = Stamp("a" * 32, 1, 77, "etcd-0")
TWO = Stamp("b" * 32, 2, None, "etcd-0")


@pytest.fixture
def at():
    """Return a directory that every user can enter."""
    made = pathlib.Path(tempfile.mkdtemp(prefix="owner-"))
    made.chmod(0o755)
    yield made
    shutil.rmtree(made)


@pytest.fixture
def secret(at):
    """Return a file that only root can read or write."""
    folder = at / "roots"
    folder.mkdir(mode=0o755)
    path = folder / "gshadow"
    path.write_text("root's own")
    path.chmod(0o600)
    yield path
    details = path.stat()
    assert (details.st_uid, details.st_mode & 0o777) == (0, 0o600)
    assert path.read_text() == "root's own"
    assert [each.name for each in folder.iterdir()] == ["gshadow"], (
        "root must not write through a link that the etcd user created"
    )
    assert (folder.stat().st_uid, folder.stat().st_mode & 0o777) == (0, 0o755)


@pytest.fixture
def root(at):
    made = DataRoot(at / "etcd", owner=other_user.NAME)
    made.ensure()
    return made


def begun(root, stamp=ONE, content="of etcd"):
    """Return a data root with current data that etcd has written to."""
    directory = root.create_current(stamp)
    assert other_user.run(*other_user.WRITE, directory / "file", content) == ""
    return directory


def modes(path: pathlib.Path) -> dict[str, tuple[int, int]]:
    found = {".": path.lstat()} | {p.name: p.lstat() for p in path.iterdir()}
    return {name: (d.st_uid, stat.S_IMODE(d.st_mode)) for name, d in found.items()}


def test_etcd_user_owns_only_its_directory(root):
    begun(root)
    assert modes(root.path) == {
        ".": (0, 0o710),
        "current": (0, 0o710),
        "prepared": (0, 0o700),
        "kept": (0, 0o700),
    }
    assert modes(root.current) == {
        ".": (0, 0o710),
        "etcd": (other_user.UID, 0o700),
        "stamp.json": (0, 0o600),
    }
    assert root.path.stat().st_gid == other_user.GID


@pytest.mark.parametrize(
    "name",
    [
        "fetched",
        "backup",
        "kept/x",
        "prepared/x",
        "current.part",
        "current/x",
        "current/stamp.json",
    ],
)
def test_etcd_user_cannot_create_links(root, secret, name):
    begun(root)
    assert other_user.run(*other_user.LINK, secret, root.path / name) is None
    for each in (root.current, root.current / "stamp.json", root.etcd_dir):
        assert other_user.run("mv", each, f"{each}.away") is None


def former(at: pathlib.Path) -> DataRoot:
    """Create a data root as earlier revisions left it, wholly owned by the etcd user."""
    path = at / "former"
    for folder in ("current/etcd", "kept/20260101T000000.000000Z-g1-cccccccc/etcd"):
        (path / folder).mkdir(parents=True)
        (path / folder / "file").write_text("data")
        (path / folder).parent.joinpath("stamp.json").write_bytes(STAMP_FILE.format.encode(ONE))
    for mark in (inspection.CLOSED_MARKER, stamp.FENCE_FILE):  # empty, as on a full disk
        mark.inside(path / "current").path.touch()
    (path / "prepared" / TWO.token / "etcd").mkdir(parents=True)
    (path / "prepared" / TWO.token / "stamp.json").write_bytes(STAMP_FILE.format.encode(TWO))
    for folder, folders, names in os.walk(path):
        for each in (folder, *(os.path.join(folder, name) for name in (*folders, *names))):
            os.chown(each, other_user.UID, other_user.UID)
        os.chmod(folder, 0o700)
    return DataRoot(path, owner=other_user.NAME)


def test_root_takes_ownership_of_old_data_root_without_changing_data(at):
    root = former(at)
    root.reclaim_ownership()
    changed_at = {path: path.lstat().st_ctime_ns for path in root.path.rglob("*")}
    root.reclaim_ownership()
    root.ensure()
    assert {path: path.lstat().st_ctime_ns for path in root.path.rglob("*")} == changed_at
    assert modes(root.path)["current"] == (0, 0o710)
    assert modes(root.current) == {
        ".": (0, 0o710),
        "etcd": (other_user.UID, 0o700),
        "stamp.json": (0, 0o600),
        inspection.CLOSED_MARKER.path.name: (0, 0o600),
        stamp.FENCE_FILE.path.name: (0, 0o600),
    }
    assert root.stamp() == ONE and root.prepared_tokens() == (TWO.token,)
    assert root.blocks_clients() and (root.current / stamp.FENCE_FILE.path.name).read_text() == ""
    (kept,) = root.list_retained()
    assert kept.stamp == ONE and (kept.path / "etcd" / "file").read_text() == "data"
    assert other_user.run("cat", root.etcd_dir / "file") == "data"
    assert other_user.run(*other_user.LINK, "/x", root.path / "fetched") is None
    assert other_user.run("ls", root.kept_dir) is None


@pytest.mark.parametrize("name", ["fetched", "backup", "kept", "prepared", "current.part"])
def test_taking_ownership_does_not_follow_links(at, secret, name):
    root = former(at)
    shutil.rmtree(root.path / name, ignore_errors=True)
    assert other_user.run(*other_user.LINK, secret.parent, root.path / name) == ""
    root.ensure()
    assert not (root.path / name).is_symlink()
    (root.path / "fetched").mkdir(exist_ok=True)
    root.move_aside("and go on")


def test_etcd_user_cannot_alter_stamp_through_link_or_open_file(at, secret):
    root = former(at)
    kept = next(root.kept_dir.iterdir())
    assert other_user.run("ln", "-sf", secret, kept / "stamp.json") == ""
    with (root.current / "stamp.json").open("r+") as open_before:
        root.reclaim_ownership()
        open_before.write("{}")
    assert root.stamp() == ONE
    assert root.list_retained()[0].stamp is None and not (kept / "stamp.json").exists()


def test_symlink_in_place_of_current_data_is_reported_and_kept(at, secret):
    root = former(at)
    shutil.rmtree(root.current)
    assert other_user.run(*other_user.LINK, secret.parent, root.current) == ""
    with pytest.raises(errors.DataError, match="is a link"):
        root.ensure()


PLANTS = ("link", "folder", "pipe", "hard")


def plant(kind: str, secret: pathlib.Path, path: pathlib.Path) -> None:
    if kind == "hard":
        os.link(secret, path)  # older kernels allow the etcd user to do this
    elif kind == "pipe":
        assert other_user.run("mkfifo", path) == ""
    else:
        target = secret if kind == "link" else secret.parent
        assert other_user.run(*other_user.LINK, target, path) == ""


@pytest.mark.timeout(30)
@pytest.mark.parametrize("kind", PLANTS)
def test_move_to_storage_rejects_special_files(at, root, secret, kind):
    plant(kind, secret, begun(root) / "planted")
    with pytest.raises(errors.DataError, match="planted is a link or a special file"):
        root.copy_to(DataRoot(at / "storage", owner=other_user.NAME))
    assert root.stamp() == ONE and not (at / "storage" / "current").exists()


@pytest.mark.timeout(30)
@pytest.mark.parametrize("name", ["wal/0000000000000000-0000000000000000.wal", "snap/db"])
@pytest.mark.parametrize("kind", ["pipe", "device"])
def test_special_file_is_treated_as_damaged_data(root, name, kind):
    path = begun(root) / "member" / name
    assert other_user.run("mkdir", "-p", path.parent) == ""
    plant = ["mkfifo", path] if kind == "pipe" else [*other_user.LINK, "/dev/zero", path]
    assert other_user.run(*plant) == ""
    disk = root.inspect_disk(facts=True)
    assert disk.token == ONE.token and "cannot be read" in disk.broken


@pytest.mark.timeout(30)
@pytest.mark.parametrize("kind", PLANTS)
def test_moving_retained_data_rejects_special_files(at, root, secret, kind):
    plant(kind, secret, begun(root) / "planted")
    root.move_aside("restore")
    with pytest.raises(errors.DataError, match="planted is a link or a special file"):
        root.move_retained(root.list_retained()[0], at / "elsewhere")
    assert (root.list_retained()[0].path / "etcd" / "file").read_text() == "of etcd\n"


@pytest.mark.timeout(30)
@pytest.mark.parametrize("kind", PLANTS)
def test_salvage_rejects_special_files(at, root, secret, kind, monkeypatch):
    plant(kind, secret, begun(root) / "planted")
    monkeypatch.setattr(inspection, "has_data", lambda _: True)
    with pytest.raises(errors.DataError, match="planted is a link or a special file"):
        salvage.salvage(root.etcd_dir, at / "work")
    assert list((at / "work").iterdir()) == []


@pytest.mark.parametrize("what", ["salvage", "rehearsal"])
def test_etcd_started_on_copied_data_runs_unprivileged(at, root, what, monkeypatch):
    """An attacker who controls the etcd user could have written that data."""
    monkeypatch.setattr(processes, "WORKER", other_user.NAME)
    monkeypatch.setattr(service, "version", lambda *_: (3, 6, 16))
    program = at / "etcd-program"
    program.write_text('#!/bin/sh\n: <"$2" && : >"${2%/*}/data/new" && exit "$(id -u | wc -c)"\n')
    program.chmod(0o755)
    ends = f"etcd exited with code {len(str(other_user.UID)) + 1}"
    begun(root)
    if what == "salvage":
        monkeypatch.setattr(service, "binary", lambda _: program)
        monkeypatch.setattr(salvage.bbolt_writer, "keep_revision", lambda _: None)
        monkeypatch.setattr(salvage.in_place, "restore", lambda _, data, __: data.mkdir())
        monkeypatch.setattr(salvage.wal, "append_committed", lambda *_: None)
        database = types.SimpleNamespace(path=at / "db", size=0)
        tail = Tail((LoggedRequest(b"put", committed=True, writes_keys=True),))
        with pytest.raises(errors.DataError, match=ends):
            salvage.apply_tail(database, tail, at / "salvage.db")
        return
    monkeypatch.setattr(dry_run, "_copy", lambda _, __, data, ___: data.mkdir())
    config = etcd_config.EtcdConfig("etcd-0", root.etcd_dir, (3, 6, 16), (), (), (), ())
    assert dry_run.find_problem(program, config, at / "taken.db", at / "work") == ends


@pytest.mark.parametrize("kind", PLANTS)
def test_prepare_rejects_special_files(root, secret, kind):
    folder = root.begin_prepare(TWO)
    (folder / "etcd").mkdir(mode=0o777)
    os.chmod(folder / "etcd", 0o777)  # as a careless tool might leave it
    if kind == "hard":
        os.link(secret, folder / "etcd" / "planted")
    elif kind == "pipe":
        os.mkfifo(folder / "etcd" / "planted")
    else:
        (folder / "etcd" / "planted").symlink_to(secret if kind == "link" else secret.parent)
    with pytest.raises(errors.DataError, match="planted is a link or a special file"):
        root.finish_prepare(TWO.token)
    assert root.prepared_tokens() == ()


def test_retained_data_moves_intact_to_directory_of_another_user(at, root):
    begun(root)
    root.move_aside("restore")
    place = at / "home"
    place.mkdir()
    os.chown(place, other_user.UID, other_user.UID)
    target = root.move_retained(root.list_retained()[0], place)
    assert modes(target)["etcd"] == (other_user.UID, 0o700) and modes(target)["."][0] == 0
    assert (target / "etcd" / "file").read_text() == "of etcd\n" and root.list_retained() == ()


@pytest.mark.parametrize("planted", ["target", "part", "way"])
def test_moving_retained_data_loses_nothing_if_another_user_created_the_target(
    at, root, secret, planted
):
    begun(root)
    root.move_aside("restore")
    kept, place = root.list_retained()[0], at / "home"
    place.mkdir()
    os.chown(place, other_user.UID, other_user.UID)
    if planted == "part":
        assert (
            other_user.run(*other_user.LINK, secret.parent, place / f"{kept.path.name}.part") == ""
        )
        root.move_retained(kept, place)
        assert (place / kept.path.name / "etcd" / "file").read_text() == "of etcd\n"
        return
    if planted == "target":
        assert other_user.run("mkdir", "-p", place / kept.path.name / "full") == ""
    else:
        assert other_user.run(*other_user.LINK, secret.parent, place / "data") == ""
        place /= "data"
    with pytest.raises(errors.DataError, match=f"stays in {kept.path}"):
        root.move_retained(kept, place)
    assert (root.list_retained()[0].path / "etcd" / "file").read_text() == "of etcd\n"


def test_only_root_owned_links_are_followed(at, secret):
    (at / "link").symlink_to(secret.parent)
    with files.open_directory_safely(at / "link" / "below", create=True) as directory:
        assert files.path_of(directory) == secret.parent / "below"
    (secret.parent / "below").rmdir()
    users = at / "users"
    users.mkdir()
    os.chown(users, other_user.UID, other_user.UID)
    (users / "link").symlink_to(secret.parent)
    with (
        pytest.raises(OSError, match="not controlled by root"),
        files.open_directory_safely(users / "link" / "x", create=True),
    ):
        pass
    (at / "loop").symlink_to("loop")
    with (
        pytest.raises(OSError, match="not controlled by root"),
        files.open_directory_safely(at / "loop"),
    ):
        pass


def test_command_on_untrusted_data_runs_unprivileged(secret, monkeypatch):
    monkeypatch.setattr(processes, "WORKER", other_user.NAME)
    process = processes.start(
        ["sh", "-c", f"id -u; id -G; grep NoNewPrivs /proc/self/status; cat {secret} 2>&1"],
        stdout=processes.PIPE,
        unprivileged=True,
    )
    out, _ = process.communicate(timeout=10)
    uid, groups, bound, refused = out.decode().splitlines()
    assert (uid, groups) == (str(other_user.UID), str(other_user.GID))
    assert bound.split() == ["NoNewPrivs:", "1"]  # setuid binaries cannot make it root
    assert "ermission denied" in refused


_BESIDE_GRPC = f"""
import ctypes
from machine import processes
processes.WORKER = {other_user.NAME!r}
forked = ctypes.CFUNCTYPE(None)(lambda: print("forked", flush=True))
assert not ctypes.CDLL(None).__register_atfork(forked, None, None, None)
print(processes.run(["id", "-u"], 10, unprivileged=True).stdout.strip())
print(processes.start(["true"], unprivileged=True).wait())
"""


def test_unprivileged_command_starts_without_fork():
    """gRPC's fork handler crashes about one child process in fifty."""
    sources = pathlib.Path(processes.__file__).parents[1]
    done = subprocess.run(
        [sys.executable, "-c", _BESIDE_GRPC],
        cwd=sources,
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout.split() == [str(other_user.UID), "0"]
