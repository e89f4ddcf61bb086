"""Generations, and how they keep one application from running two clusters.

A generation is one start of the cluster from some data: empty, a backup, a surviving disk, or the
data from before a failed restore. The Juju leader publishes each as a record with an increasing
number and a random token. The peer relation holds at most one committed record and one proposal.
Every data directory is stamped with its generation's token, and a unit starts etcd only on data
whose token matches the committed record.

A machine that Juju cannot reach never sees a new record, so old generations are also fenced. Each
member's peer certificate names the generation that it serves. The keeper on every machine checks
the other members' certificates, and stops its own etcd when it finds a newer generation with
different data, or when its unit is gone. The fence is recorded on disk (`view.Fenced`), and the
planner does not start fenced data until a still newer record names it.

These records are stored. A field's name is its storage key, unless `_STORED_AS` gives another.
"""

from __future__ import annotations

import enum
import functools
import re
from collections.abc import Callable, Mapping
from typing import Any, ClassVar

import msgspec
from msgspec import structs

import records

DISK_READ_RATE = 20e6
"""Bytes per second that etcd reads from a slow disk. It reads the whole database at start-up."""
NEWER_THAN_DISKS = "newer"
"""Marks a backup that the charm chose after a loss of quorum, instead of a surviving disk."""


class TakeoverPhase(enum.Enum):
    """The progress of a takeover. The record is dropped after `SWITCHING`."""

    JOINING = "joining"  # the units join, and then serve alongside the old members
    REMOVING = "removing"  # the leader removes the old members; there is no way back
    SWITCHING = "switching"  # no old member is left; the units move to their own peer CA
    CANCELLING = "cancelling"  # the units remove their members
    CANCELLED = "cancelled"  # the units have left, and no longer contact the old cluster

    @property
    def has_old_members(self) -> bool:
        """Whether the units' members, if any, share their cluster with old members."""
        return self in (TakeoverPhase.JOINING, TakeoverPhase.REMOVING, TakeoverPhase.CANCELLING)


class Takeover(msgspec.Struct, frozen=True):
    """A takeover in progress.

    In a takeover, the units join a running cluster that this application does not manage, and then
    replace its members. Those are the old members. The values in this module are stored.

    Attributes:
        version: the old members' minor version, such as `3.5`. No unit joins with another,
            because a later one can crash them.
        endpoints: the client URLs of the old members that the leader last saw in the member list.
        index: a raft index that the cluster had committed then, or 0 if an earlier charm revision
            wrote the record. See `cluster.analysis.identity`.
    """

    phase: TakeoverPhase
    cluster_id: int
    version: str
    endpoints: tuple[str, ...]
    index: int = 0


class Source(enum.Enum):
    """Where a generation's initial data comes from."""

    NEW = "new"  # no data: the application's first cluster
    BACKUP = "backup"  # a snapshot, restored on every initial member
    SURVIVOR = "survivor"  # the disk of one unit, which is the only initial member
    PREVIOUS = "previous"  # existing data, after a failed restore or an outdated record
    TAKEOVER = "takeover"  # a running cluster, which all units join


class InitialMember(msgspec.Struct, frozen=True):
    """An initial member of a generation. All other units join later, as learners."""

    unit: str
    peer_url: str

    @property
    def member(self) -> str:
        """The etcd member name, such as `etcd-0`."""
        return member_name(self.unit)


class SourceDetail(msgspec.Struct, frozen=True, kw_only=True):
    """What is recorded about any generation's data. Each kind of source has a subclass.

    A value that is unknown or does not apply is 0 or "".

    Attributes:
        source: the name that identifies the kind of snapshot in the stored record.
        size: size of the snapshot or database in bytes.
        revision: the data's revision before it is restored.
        first_revision: the revision at which the new store starts. A rollback keeps the value of
            the failed restore.
        previous_token: token of the data that last served clients, which is the rollback target.
        previous_number: the number of the generation that `previous_token` identifies.
    """

    source: ClassVar[str] = ""
    size: int = 0
    revision: int = 0
    first_revision: int = 0
    previous_token: str = ""
    previous_number: int = 0


class Snapshot(SourceDetail, frozen=True, kw_only=True):
    """A snapshot that every initial member of the new cluster restores.

    Attributes:
        sha256: digest of the snapshot, or of the backup that it is built from.
        extra_state: what the snapshot contains besides keys: `authentication`, `alarms`, or both,
            separated by a comma. If `authentication` is listed, the initial members turn
            authentication on even if it is off in the snapshot.
    """

    sha256: str = ""
    extra_state: str = ""


class LocalFile(Snapshot, frozen=True, kw_only=True):
    """A snapshot file at `path` on `unit`."""

    unit: str = ""
    path: str = ""

    def shared_at(self, url: str) -> SharedFile:
        """Return this file as served to the other units at `url`."""
        return _build(SharedFile, {**structs.asdict(self), "url": url})


class SharedFile(LocalFile, frozen=True, kw_only=True):
    """A snapshot file that its unit serves at `url` to the new cluster's other initial members."""

    source: ClassVar[str] = "share"
    url: str = ""


class UnitSnapshot(SharedFile, frozen=True, kw_only=True):
    """A local snapshot on `unit`, which is cut back to `revision` if it has later revisions.

    That unit serves the compressed file when it sees the proposal. `url` is "" if no other unit
    needs the file. The leader cannot read another unit's file, so it sets `needs_keys` to `yes`
    if the units must reject data without keys. The other fields are from the snapshot's manifest.
    """

    source: ClassVar[str] = "local"
    id: str = ""
    compression: str = ""
    stored_size: int = 0
    stored_sha256: str = ""
    needs_keys: str = ""


class RemoteBackup(Snapshot, frozen=True, kw_only=True):
    """A backup on the remote.

    Attributes:
        folder: the cluster's folder on the remote.
        cluster: hexadecimal ID of the cluster that it was taken from.
        authentic: `yes` if this application signed it, `no` if not, "" if that was not recorded.
        owner_wrote_at: the Unix time at which the folder's owner had last written to it when the
            backup was chosen, or 0 if that was not recorded.
        automatic: `yes` if the charm chose to restore it because all data was lost, or
            `NEWER_THAN_DISKS`.
        etcd_version: the storage version of the last backup up to `revision`, or "". It is later
            than this backup's if the archive leads through an upgrade of etcd.
    """

    source: ClassVar[str] = "remote"
    folder: str = ""
    id: str = ""
    cluster: str = ""
    authentic: str = ""
    owner_wrote_at: int = 0
    automatic: str = ""
    etcd_version: str = ""

    def to_point_in_time(self, **changes: Any) -> PointInTime:
        """Return a snapshot built from this backup, with these fields changed."""
        return structs.replace(_build(PointInTime, structs.asdict(self)), **changes)


class PointInTime(RemoteBackup, records.Redacted, frozen=True, kw_only=True):
    """A backup that is rolled forward or cut back to `revision`.

    Attributes:
        segments: digest of the archive segments to replay, "" if there are none.
        segment_list: the segments to read (`backup.pitr.segment_list`), or "" if unknown.
    """

    REDACTED = ("segment_list",)

    source: ClassVar[str] = "moment"
    segments: str = ""
    segment_list: str = ""


class Survivor(SourceDetail, frozen=True, kw_only=True):
    """The data on the disk of one surviving unit.

    `by_operator` is `yes` if an operator confirmed the recovery. Only such a recovery may use the
    database file alone when the write-ahead log is damaged.
    """

    unit: str = ""
    by_operator: str = ""


class Rollback(SourceDetail, frozen=True, kw_only=True):
    """The data that a failed restore or recovery had replaced, and that a rollback starts again.

    `number` identifies the generation that this data belongs to. `reason` is "" if nothing failed,
    and the record only follows the disks (`cluster.rules.outdated_record`).
    """

    number: int = 0
    reason: str = ""


class Generation(msgspec.Struct, frozen=True):
    """One start of the cluster from some data. It is first proposed, then committed.

    Attributes:
        number: 1 for the first, and one more for each later record.
        token: the random `--initial-cluster-token`, which identifies the data. A rollback has a
            new number but an old token.
        initial_members: the units that start it together.
        detail: how to get the data, and what to roll back to.
        keep: the directory to move the replaced data to, "" to leave it in `kept/`.
        skip_backup: delete the replaced data once this generation is confirmed.
        confirmed: the Juju leader has seen the new cluster healthy. Until then, the generation can
            be rolled back.
        takeover: the progress of the takeover that began this generation, until it is finished.
    """

    number: int
    token: str
    source: Source
    initial_members: tuple[InitialMember, ...]
    detail: SourceDetail = SourceDetail()
    keep: str = ""
    skip_backup: bool = False
    confirmed: bool = False
    takeover: Takeover | None = None

    def initial_member(self, unit: str) -> InitialMember | None:
        """Return the unit's entry in `initial_members`, or None if it is not an initial member."""
        return next((m for m in self.initial_members if m.unit == unit), None)

    @property
    def is_restored(self) -> bool:
        """Whether the data comes from a restore or a recovery, and so replaces earlier data."""
        return self.source in (Source.BACKUP, Source.SURVIVOR)

    @property
    def follows_quorum_loss(self) -> bool:
        """Whether this is a recovery that is needed only while the old cluster has no quorum."""
        if isinstance(self.detail, RemoteBackup):
            return self.detail.automatic == NEWER_THAN_DISKS
        return self.source is Source.SURVIVOR

    @property
    def blocks_clients(self) -> bool:
        """Whether client access is blocked, because the generation can still be rolled back."""
        return self.is_restored and not self.confirmed

    @property
    def last_served(self) -> tuple[str, int]:
        """The token and number of the last cluster that served clients; ("", 0) for none.

        An unconfirmed restore or recovery has served no clients and may never have started. The
        result is then the cluster that it replaced, which may still be running.
        """
        if self.blocks_clients:
            return self.detail.previous_token, self.detail.previous_number
        return self.token, self.number

    @property
    def has_old_members(self) -> bool:
        """Whether the cluster is being taken over, and has members that belong to no unit."""
        return self.takeover is not None and self.takeover.phase.has_old_members

    @property
    def rollback_reason(self) -> str:
        """Why this generation returned to earlier data, "" if it is not a rollback."""
        return self.detail.reason if isinstance(self.detail, Rollback) else ""

    @property
    def initial_cluster(self) -> str:
        """The value of `--initial-cluster`: `etcd-0=https://...,etcd-1=https://...`."""
        return ",".join(f"{m.member}={m.peer_url}" for m in self.initial_members)

    @property
    def confirm_timer_key(self) -> str:
        """The key of the timer that runs until the leader confirms the cluster as healthy."""
        return f"confirm:{self.number}"

    def confirm_timeout(self, deadline: float) -> float:
        """Return `Policy.confirm_deadline` plus the time to read the database, in seconds."""
        return deadline + self.detail.size / DISK_READ_RATE

    def is_overdue(self, deadline: float, elapsed: Callable[[str], float]) -> bool:
        """Return whether it is unconfirmed after its timeout. `elapsed` reads a timer."""
        timeout = self.confirm_timeout(deadline)
        return not self.confirmed and elapsed(self.confirm_timer_key) > timeout


def detail_to_json(detail: SourceDetail) -> dict[str, str]:
    """Return a `SourceDetail` as it is stored: only the fields that are set, all as strings."""
    fields = {"source": detail.source, **structs.asdict(detail)}
    return {_STORED_AS.get(name, name): str(value) for name, value in fields.items() if value}


def detail_from_json(source: Source, raw: Mapping[str, str]) -> SourceDetail:
    """Parse the stored form of a `SourceDetail`. Unknown keys are ignored.

    Raises:
        ValueError: a number is malformed. The message is the field's name.
    """
    values: dict[str, str | int] = dict(raw)
    for name in _NUMBERS & raw.keys():
        if not re.fullmatch(r"[0-9]{1,20}", raw[name]) or int(raw[name]) >= 1 << 64:
            raise ValueError(name)
        values[name] = int(raw[name])
    values |= {name: values[key] for name, key in _STORED_AS.items() if key in values}
    return _build(_detail_type(source, raw), values)


_STORED_AS: dict[str, str] = {
    "first_revision": "high",
    "by_operator": "ordered",
    "extra_state": "carries",
}
"""The keys of the fields that are stored under another name, which earlier revisions read."""
_NUMBERS = {
    "size", "stored_size", "revision", "high", "previous_number", "number", "owner_wrote_at",
}  # fmt: skip


def _detail_type(source: Source, raw: Mapping[str, str]) -> type[SourceDetail]:
    if source is Source.SURVIVOR:
        return Survivor
    if source is Source.PREVIOUS:
        return Rollback
    for kind in (SharedFile, UnitSnapshot, RemoteBackup, PointInTime):
        if raw.get("source") == kind.source:
            return kind
    return LocalFile if "path" in raw else SourceDetail


def _build[D: SourceDetail](kind: type[D], values: Mapping[str, Any]) -> D:
    """Return an instance of `kind`, built from the `values` that match its field names."""
    return kind(**{name: values[name] for name in kind.__struct_fields__ if name in values})


UNIT_NAME = re.compile(r"[a-z0-9-]{1,100}/[0-9]{1,9}")


def member_name(unit: str) -> str:
    """Return the etcd member name of a unit: `etcd-0` for `etcd/0`."""
    return unit.replace("/", "-")


@functools.lru_cache
def unit_name(member: str) -> str:
    """Return the unit name of an etcd member: `my-etcd/0` for `my-etcd-0`."""
    application, _, number = member.rpartition("-")
    return f"{application}/{number}"
