"""After a keeper is killed at any stage, the next one works and cleans up."""

import contextlib
import itertools
import os
import pathlib
import signal
import subprocess
import sys
import time
from typing import TYPE_CHECKING

import pytest

from backup import create, keeper_files, worker
from backup.catalog import listing as backup_listing
from backup.catalog.repository import Catalog
from backup.keeper_status import Status
from backup.remote import rclone
from keeper import host
from keeper.backups import policy
from keeper.backups.scheduler import BackupScheduler
from support import keeper_config, waiting
from support.any_record import replace

pytestmark = pytest.mark.slow

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

_LOOP = """\
import os, pathlib, sys, time
from keeper.backups import election, scheduler
from machine import processes
processes.PATH = os.environ["PATH"]
election.TTL = 2
folder = pathlib.Path(sys.argv[1])
from keeper import host
names = ("keeper.json", "status.json", "cache")
own = host.KeeperHost(etcd=host.EtcdAccess(folder / "lock"))
made = scheduler.BackupScheduler(lambda: None, *(folder / name for name in names), own)
while True:
    time.sleep(min(made.step(), 0.2))
"""


def stored(settings: keeper_files.Config) -> Catalog:
    return Catalog(settings.storage.root(), settings.storage.folder)


def config(etcd, folder: pathlib.Path, **changes) -> keeper_files.Config:
    tls = etcd.config.server_tls
    given = {"interval": 30.0, **changes}
    return keeper_config.build(local=etcd.endpoint, tls=tls, folder=folder, **given)


def tree(root: int) -> dict[int, str]:
    """Return the command lines of a process and its descendants."""
    found, seen = {}, [root]
    while seen:
        pid = seen.pop()
        with contextlib.suppress(OSError):
            found[pid] = pathlib.Path(f"/proc/{pid}/cmdline").read_text().replace("\0", " ")
            for task in pathlib.Path(f"/proc/{pid}/task").iterdir():
                seen += [int(child) for child in (task / "children").read_text().split()]
    return found


def kill_when(process: subprocess.Popen, words: str, again: Callable[[], object]) -> None:
    """Kill the keeper and its descendants, as systemd does, once `words` is on a command line.

    That command may finish between two polls, so `again` makes the keeper repeat it.
    """
    deadline = time.monotonic() + waiting.TIMEOUT
    for look in itertools.count(1):
        if any(words in command for command in tree(process.pid).values()):
            break
        assert process.poll() is None and time.monotonic() < deadline, words
        if look % 200 == 0:
            again()
        time.sleep(0.005)
    stopped: set[int] = set()
    while started := tree(process.pid).keys() - stopped:  # stopped processes cannot fork
        send(signal.SIGSTOP, started)
        stopped |= started
    send(signal.SIGKILL, stopped)
    process.wait()


def send(what: signal.Signals, pids: Iterable[int]) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, what)


@pytest.mark.parametrize(
    ("kind", "moment"),
    [
        ("local", "backup.worker"),
        ("local", "copyto"),
        ("s3", "copyto"),
        ("local", "/proc/self/fd/0"),
        ("local", "etcd.conf.yaml"),
        ("s3", "deletefile"),
    ],
)
def test_killed_keeper_leaves_nothing_behind(request, etcd, tmp_path, monkeypatch, kind, moment):
    store: rclone.Remote = request.getfixturevalue(kind)
    slow = replace(store.settings, bandwidth="2M" if moment == "copyto" else "")
    keeper_config.write_secrets(tmp_path, remote=slow)
    settings = config(etcd, tmp_path, retention="last=1")
    keeper_config.write(tmp_path / "keeper.json", settings)
    with etcd.client() as client:
        for number in range(8):
            client.put(f"/large/{number}", os.urandom(1 << 20))
        if moment == "deletefile":
            cluster = worker.cluster_from_config(settings.connection)
            origin = create.Origin("etcd/0", tmp_path)
            with cluster.client() as member:
                create.create_backup(member, cluster, stored(settings), tmp_path, origin)
            client.put("/more", "x")
            settings = replace(settings, interval=1.0)
            keeper_config.write(tmp_path / "keeper.json", settings)
    process = subprocess.Popen(
        [sys.executable, "-c", _LOOP, str(tmp_path)],
        env={**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
    )
    try:
        with etcd.client() as client:
            kill_when(process, moment, lambda: client.put("/again", "x"))
    finally:
        process.kill()
        process.wait()

    keeper_config.write_secrets(tmp_path, remote=store.settings)
    settings = replace(settings, interval=2.0, remote="new")
    keeper_config.write(tmp_path / "keeper.json", settings)
    monkeypatch.setattr(backup_listing, "LEFTOVER_AGE", -5.0)
    monkeypatch.setattr(policy, "_PRUNING_INTERVAL", 0.0)
    monkeypatch.setattr(policy, "_MIN_LISTING_INTERVAL", 0.0)
    monkeypatch.setattr(policy, "_MAX_LISTING_INTERVAL", 0.0)
    with etcd.client() as client:
        client.put("/after", os.urandom(64))
    names = ("keeper.json", "status.json", "cache")
    own = host.KeeperHost(etcd=host.EtcdAccess(tmp_path / "lock"))
    keeper = BackupScheduler(lambda: None, *(tmp_path / name for name in names), own)
    before = {manifest.id for manifest in stored(settings).read().manifests}

    def until(done: Callable[[Status], object]) -> None:
        deadline = time.monotonic() + waiting.TIMEOUT
        while not done(keeper.status):
            keeper.step()
            assert time.monotonic() < deadline, keeper.status
            time.sleep(0.1)

    try:
        until(lambda s: s.backups.newest and s.backups.newest not in before)
        # On a busy machine, a backup that is due at every poll would never be verified.
        rare = replace(settings, interval=3600.0)
        keeper_config.write(tmp_path / "keeper.json", rare)
        until(lambda s: s.verification.verified_id and not s.folder.problems)
    finally:
        keeper.close()
    listing = stored(settings).read()
    assert listing.problems == () and listing.protected_backup
    left = [path for path in (tmp_path / "work").rglob("*") if path.is_file()]
    assert left == []
