"""One unit's backup scheduler, with a fake clock, etcd and remote."""

from __future__ import annotations

import contextlib
import pathlib
import threading
import time
import types
from typing import TYPE_CHECKING

import pytest

import errors
from backup import keeper_files, keeper_status, worker
from backup.catalog.signing import Keys
from backup.continuity.assessment import Stored, assess
from backup.keeper_status import Status
from backup.verify import InconclusiveError, Verification
from keeper import host
from keeper.backups.copy_policy import CopyJob
from keeper.backups.scheduler import BackupScheduler
from support import keeper_config, memory_store
from support.any_record import replace

if TYPE_CHECKING:
    from collections.abc import Generator

    from backup.catalog.manifest import Manifest

HOUR = 3600.0
INTERVAL = 120.0
KEYS = Keys().rotated(1.0)


class Etcd:
    """A fake cluster and its election."""

    rank = 0

    def __init__(self) -> None:
        self.written = 100
        self.created = {b"/key": 2}  # the revision at which each key was created
        self.version = "3.5.16"
        self.leases: dict[int, int] = {}
        self.silent = False
        self.leader = 1
        self.held = True
        self.renewing = False  # whether the lease is being renewed

    def status(self, _: str) -> types.SimpleNamespace:
        if self.silent:
            raise errors.UnreachableError("the member does not respond")
        return types.SimpleNamespace(cluster_id=7, version=self.version, leader=self.leader)

    def members(self, **_: bool) -> types.SimpleNamespace:
        return types.SimpleNamespace(members=())

    def get_prefix(self, prefix: str, limit: int = 0) -> list[types.SimpleNamespace]:
        keys = sorted(key for key in self.created if key.startswith(prefix.encode()))
        found = [types.SimpleNamespace(key=key, create_revision=self.created[key]) for key in keys]
        return found[: limit or None]

    def count(self, prefix: str = "") -> int:
        return len(self.get_prefix(prefix))

    def auth_enabled(self) -> bool:
        return False

    def revision(self) -> int:
        return self.written

    def granted_ttl(self, lease: int) -> int:
        return self.leases.get(lease, 0)

    def grant(self, ttl: int, lease: int) -> None:
        self.leases[lease] = ttl

    def revoke(self, lease: int) -> None:
        del self.leases[lease]

    def connect(self, *_: object) -> Etcd:
        return self

    def run_election(self, *_: object) -> tuple[bool, bool]:
        if not self.leader:
            raise errors.NoQuorumError("the cluster has no leader")
        return self.held, False

    def take_forged_value(self) -> str:
        return ""

    def elected_member(self) -> str:
        return "etcd-1"

    def resign(self) -> None:
        pass

    def disconnect(self) -> None:
        pass

    @contextlib.contextmanager
    def keep_alive(self) -> Generator[None]:
        self.renewing = True
        yield
        self.renewing = False


class Unit:
    """A scheduler with a simulated clock."""

    def __init__(self, folder: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = time.time()
        self.jumped = 0.0  # how far the clock was set forward
        self.hooks: list[Status] = []  # what each triggered hook would read
        self.etcd, self.store = Etcd(), memory_store.Store()
        self.verifications: list[int] = []
        self.refusal: errors.EtcdError | None = None
        self.endless = self.closed = self.down = False
        self.verifying = threading.Event()  # a verification is running
        self.cancellations: list[threading.Event] = []
        monkeypatch.setattr(time, "time", lambda: self.now)
        monkeypatch.setattr(time, "monotonic", lambda: self.now - self.jumped)
        monkeypatch.setattr(keeper_files.Storage, "root", lambda _: self.store)
        self.member = host.EtcdAccess(folder / "lock")
        self.member.back_up = lambda *_: self.take()
        self.member.blocks_clients = lambda: self.closed
        self.member.is_down = lambda: self.down
        monkeypatch.setattr(worker, "verify_backup", self.fake_verify)
        config = keeper_config.build(folder=folder, interval=6 * HOUR)
        keeper_config.write(folder / "config", config)
        self.folder = folder
        self.start()

    def start(self) -> None:
        """Replace the scheduler with a new one."""
        places = (self.folder / name for name in ("config", "status", "cache"))
        self.keeper = BackupScheduler(
            lambda: self.hooks.append(keeper_status.FILE.at(self.folder / "status").read()),
            *places,
            host.KeeperHost(etcd=self.member),
        )
        self.keeper._election = self.etcd  # type: ignore[assignment]

    @property
    def config(self) -> keeper_files.Config:
        return keeper_config.read(self.folder / "config").config

    def reconfigure(self, **changes: object) -> None:
        config = replace(self.config, **changes)
        keeper_config.write(self.folder / "config", config)

    def take(self) -> Manifest:
        """Store a scheduled or manual backup."""
        fields = {"verified_at": None, "etcd_version": self.etcd.version}
        return memory_store.add(self.store, 0, self.etcd.written, **fields)

    def fake_verify(
        self, _: object, manifest: Manifest, cancelled: threading.Event
    ) -> Verification:
        self.verifications.append(manifest.revision)
        if self.endless:
            self.cancellations.append(cancelled)
            self.verifying.set()
            cancelled.wait()
            self.verifying.clear()
            raise InconclusiveError("it was killed")
        if self.refusal:
            raise self.refusal
        return Verification(manifest.revision, 1, 9, 1, matched=True, seconds=1.0, memory=0)

    def advance(self, seconds: float, every: float = 60.0) -> Status:
        """Run the scheduler's steps, at least a simulated minute apart."""
        until = self.now + seconds
        while self.now < until:
            self.keeper.step()
            while self.keeper._verifier._task.running and not self.verifying.wait(0.01):
                pass
            self.now += every
        return self.keeper.status

    def prune(self, **options: object) -> Status:
        """Have the scheduler take a backup with these options, after which it prunes."""
        self.reconfigure(**{"interval": 10.0, "verify_every": 0} | options)
        self.now += 10
        self.etcd.written += 1
        self.take = lambda: memory_store.add(self.store, 0, self.etcd.written)
        return self.advance(1, every=1)

    @property
    def backups(self) -> tuple[Manifest, ...]:
        return memory_store.folder(self.store).read().manifests


class Owner(Unit):
    """A scheduler that owns its folder, signs its backups, and keeps two of them."""

    def configure(self, **changes: object) -> None:
        keeper_config.write_secrets(self.folder, keys=KEYS)
        plain = {"interval": INTERVAL, "retention": "last=2", "application": "etcd"}
        self.reconfigure(**plain | changes, keys=KEYS.fingerprint)

    def take(self) -> Manifest:
        return memory_store.add(self.store, 0, self.etcd.written, KEYS)

    def reach(self, revision: int) -> Status:
        self.etcd.written = revision
        return self.advance(2 * INTERVAL)

    def revisions(self) -> list[int]:
        return [each.revision for each in self.backups]


def build_copy_job(config, store, *, elected=True, needed=frozenset()) -> CopyJob:
    """Return the input of a round of copying from `store`."""
    listing = memory_store.folder(store, config.storage.signing_keys()).read()
    stored = Stored(config.storage.folder, listing, has_keys=bool(config.storage.keys))
    return CopyJob(config, assess(stored, config.claimant, 7), elected, needed)
