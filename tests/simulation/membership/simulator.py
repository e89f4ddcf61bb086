"""A simulated Juju model and etcd cluster, fast enough for a million histories.

`World` holds what Juju and its databags say, and the real state of etcd's members, logs and disks.
Each hook is a generator that yields between steps, so hooks of several units interleave and any of
them can be killed at any point. The simulated etcd rejects what the real one rejects. A broken
invariant raises `Violation`.

A raft log is modelled as an index and a member list, because policy can only affect whether a
quorum still holds every acknowledged entry. Each entry is also one revision of the store, counted
from the store's first revision.
"""

# ruff: noqa: N802 - each `do_` method is named after its step class

from __future__ import annotations

import bisect
import collections
import contextlib
import dataclasses
import functools
import itertools
import random
import zlib
from typing import TYPE_CHECKING, Any

from backup.catalog.listing import Listing
from backup.pitr import choice
from backup.pitr.recovery_points import RecoveryPoints
from backup.restore import total_loss
from cluster import leadership, loop, plan
from cluster.analysis import (
    data_gate,
    join_limits,
    queries,
    quorum_loss,
    revision_bump,
    unit_report,
)
from cluster.leadership import Leadership
from cluster.model import generation, rotation_record, steps, upgrade_record, versions
from cluster.model.generation import (
    Generation,
    InitialMember,
    LocalFile,
    RemoteBackup,
    SourceDetail,
)
from cluster.model.role_record import RoleRecord
from cluster.model.rotation_record import Rotation, RotationStage
from cluster.model.unit_record import DiskFacts, Failure, Fault, ReleaseOffer, RestartLock, Unit
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import (
    Alarm,
    Disk,
    Etcd,
    Fenced,
    KnownVoters,
    Member,
    Policy,
    Releases,
    Service,
    View,
)
from cluster.plan import Plan
from cluster.rules import alarms
from cluster.status import narration
from support.any_record import replace
from support.unit_records import change_unit

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable, Iterator

RUNNING, STOPPED, FAILED, ABSENT = (
    Service.RUNNING,
    Service.STOPPED,
    Service.FAILED,
    Service.ABSENT,
)


FILE = LocalFile(path="b1", revision=50)
"""A snapshot of another cluster, which the operator can restore at any time."""
UNFENCED = Fenced()
OVERLAP = rotation_record.Overlap(60.0)
"""How long clients have to start trusting a new CA."""
WAIT = 5.0
"""Seconds between two observations of a leaving unit."""
RELEASE = "3.6.18-a"
"""The release that all machines start with."""
SOON = 5.0
"""Seconds after which a release with the fault `soon` crashes."""
BACKUP_EVERY = 16
"""Entries between two backups of a confirmed generation."""

_MOVING = (
    steps.SetAside,
    steps.Adopt,
    steps.PutBack,
    steps.Bootstrap,
    steps.Join,
    steps.Discard,
    steps.Finish,
)
"""Steps that move or delete data."""


# Slots are faster: without them Python keeps more than 30 attributes in a dictionary.
_changing = dataclasses.dataclass(slots=True, eq=False, repr=False)


def _new(factory: Callable[[], Any]) -> Any:
    return dataclasses.field(default_factory=factory)


class Violation(AssertionError):
    """An invariant was violated."""


class Refused(Exception):
    """etcd or the machine rejected a step."""


class Killed(Exception):
    """A hook was killed in the middle of a step."""


class Record:
    """One entry of a member list."""

    __slots__ = ("id", "learner", "name", "started", "url")

    def __init__(self, id_: int, name: str, url: str, learner: bool, started: bool = False):
        self.id, self.name, self.url = id_, name, url
        self.learner, self.started = learner, started

    def changed(self, **values: object) -> Record:
        new = Record(self.id, self.name, self.url, self.learner, self.started)
        for key, value in values.items():
            setattr(new, key, value)
        return new


class Data:
    """One data directory: its member, its log index, and the member list at that index."""

    __slots__ = (
        "base",
        "blocks_clients",
        "content",
        "fenced",
        "foreign",
        "index",
        "made_by",
        "member",
        "members",
        "name",
        "number",
        "returned",
        "store",
        "token",
    )

    def __init__(
        self, token: str, member: int, index: int, members: tuple[Record, ...], content: int
    ):
        self.token, self.member, self.index = token, member, index
        self.members = members
        self.content = content
        self.name = ""
        self.number = 0  # the generation in its stamp
        self.base = 0  # the store's revision at log index 0
        self.made_by = ""  # the release that ran on it first
        self.store: tuple[int, ...] = ()  # the oldest minor version that can read it
        self.blocks_clients = False  # client access is blocked
        self.returned = False  # its disk came back after its unit had reported it lost
        self.fenced = UNFENCED
        self.foreign = False  # an operator has put it under the stamp of other data

    def copy(self) -> Data:
        data = Data(self.token, self.member, self.index, self.members, self.content)
        data.blocks_clients, data.base, data.store = self.blocks_clients, self.base, self.store
        return data

    @property
    def revision(self) -> int:
        """The revision of its store."""
        return self.base + self.index

    def record(self) -> Record | None:
        return next((m for m in self.members if m.id == self.member), None)


@dataclasses.dataclass(frozen=True)
class Backup:
    """A manifest on the remote."""

    revision: int
    cluster_id: str  # the token of the data that it was read from
    verified_at: float | None
    doubt = ""

    @property
    def id(self) -> str:
        return f"b{self.revision}"


@dataclasses.dataclass(frozen=True)
class Authority:
    """One of the cluster's own CAs, as in `tls.ca` but without keys."""

    signs: str  # the CA whose certificates members present
    believed: frozenset[str]
    for_clients: str
    rotation: Rotation | None = None

    @classmethod
    def single(cls, mark: str) -> Authority:
        return cls(mark, frozenset((mark,)), mark)

    def rotated(
        self, domain: str, done: RotationStage | None, now: float, again: bool = False
    ) -> Authority:
        record = self.rotation
        if done is not (record and record.stage):
            return self
        if record is None:
            new = f"{domain}-{int(self.signs.rpartition('-')[2]) + 1}"
            record = Rotation(domain, self.signs, new, since=now)
            return Authority(self.signs, frozenset((self.signs, new)), self.signs, record)
        if again:
            return replace(self, rotation=replace(record, since=now))
        after = record.next_stage(now)
        if after is None:
            return Authority.single(record.new)
        both = frozenset((record.old, record.new))
        if after.stage is RotationStage.MIGRATE_CLIENTS:
            return Authority(record.old, both, record.new, after)
        trusted = both if after.stage is RotationStage.PRESENT else frozenset((record.new,))
        return Authority(record.new, trusted, record.new, after)


@_changing
class Machine:
    """A unit, its machine and its disk."""

    name: str
    url: str
    up: bool = True
    cut: bool = False
    side: int = 0  # its side of a network partition
    installed: bool = False
    alive: bool = True
    enabled: bool = False
    running: bool = False
    failed: bool = False
    current: Data | None = None
    prepared: dict[str, Data] = _new(dict)
    retained: dict[str, list[Data]] = _new(dict)
    lost: Data | None = None
    broken: str = ""
    finished: int = 0
    stale: bool = False
    last_started: int = 0
    joins: list[float] = _new(list)
    released_lock: int = 0
    seen: KnownVoters = _new(KnownVoters)
    since: dict[str, float] = _new(dict)
    unable: bool = False
    slow: int = 0
    corrupt: bool = False
    hung: bool = False  # its etcd takes part in raft, but serves no reads
    hung_restarts: list[float] = _new(list)
    diverged: bool = False  # its data is wrong, and no alarm says so
    caught_up_at: float = 0.0
    skew: float = 0.0
    mute: bool = False  # unreachable for Juju: no hook runs, and its databag stays
    serves: int = 0  # the generation number that its etcd last started with
    stays: bool = False  # its unit was removed, and the machine has not learned that
    paused: bool = False  # the whole machine is paused
    stands: bool = False  # only its hook is paused
    between: bool = False  # its next hook is one that the charm scheduled during its removal
    releases: Releases = _new(lambda: Releases(RELEASE, RELEASE))
    ran: str = RELEASE  # the release that its etcd last ran
    may_run: str = ""  # the release that a step has switched to
    offer: ReleaseOffer | None = None  # the release that it serves
    began: float = 0.0  # when its etcd started
    stayed_up: str = ""  # the release that had run for `SOON` when the machine last lost power
    dies_at: float = 0.0  # 0 for an etcd that does not die by itself
    trusts: frozenset[str] = frozenset()  # the trusted CAs on its disk
    trusted_cas: frozenset[str] = frozenset()  # the CAs that its etcd loaded at start-up
    presented_cas: frozenset[str] = frozenset()  # the CAs that signed its certificates
    authorities: dict[str, Authority] = _new(dict)  # the CA records that it last applied
    hold: bool = False  # on restored data, etcd starts with clients blocked until `EndHold`
    interrupted: bool = False  # its next first start is killed
    held: bool = False  # its running etcd still blocks clients in that way

    def may_begin(self, record: Generation) -> bool:
        """Return whether the record still lets this machine start its prepared data."""
        named = InitialMember(self.name, self.url) in record.initial_members
        return named and self.last_started < record.number

    def last_served(self) -> data_gate.ServedData | None:
        """Return the stamp of its last data that was open to clients."""
        data = self.current
        if data is None or data.blocks_clients:
            kept = [d for each in self.retained.values() for d in each if not d.blocks_clients]
            data = kept[-1] if kept else None
        return data and data_gate.ServedData(data.token, data.number, data.base)

    def stop_serving(self) -> None:
        self.offer, self.releases = None, replace(self.releases, served=False)

    @property
    def connected(self) -> bool:
        """Whether its etcd can reach other machines."""
        return self.up and not self.cut and not self.paused


@_changing
class World:
    """The whole simulation; see the module's docstring."""

    seed: dataclasses.InitVar[int | random.Random] = 0
    units: dataclasses.InitVar[int] = 3
    planned: int = 0  # units that Juju plans before the bootstrap; 0 for those that exist
    decide: Callable[[View], Plan] = plan.plan
    policy: Policy = _new(Policy)
    chance: random.Random = dataclasses.field(init=False)
    now: float = 1000.0
    machines: dict[str, Machine] = _new(dict)
    gone: list[Machine] = _new(list)
    leader: str = ""
    leased: float = 0.0  # when the Juju leader's lease ends
    count: int = 0
    tokens: int = 0
    ids: int = 100
    generation: Generation | None = None
    proposal: Generation | None = None
    restart_lock: RestartLock = _new(RestartLock)
    role_record: RoleRecord = _new(RoleRecord)
    bags: dict[str, Unit] = _new(dict)
    older: dict[str, Unit] = _new(dict)
    cached: dict[str, dict[str, Unit]] = _new(dict)  # the old databags that each unit sees
    flaky: bool = True
    recover: str | None = None
    acked: dict[str, int] = _new(dict)
    contents: int = 0
    changed_at: float = -100.0
    epoch: int = 0
    hooks: dict[str, Iterator[None]] = _new(dict)
    last: dict[str, Hook] = _new(dict)  # each unit's latest hook
    hook_count: int = 0
    acts: int = 0  # attempted steps, except for scheduled reconciles
    ended: dict[str, Plan] = _new(dict)
    trace: list[str] | None = None
    backup: SourceDetail = FILE
    backups: list[Backup] = _new(list)  # newest first
    restored: Generation | None = None  # the last confirmed restore
    lineage: list[str] = _new(list)  # tokens confirmed since that restore, including its own
    served: dict[str, tuple[int, int]] = _new(dict)  # token to its first and newest revision
    recorded: set[str] = _new(set)
    confirmed: set[int] = _new(set)
    led: dict[str, int] = _new(dict)  # token to the member that raft leadership was moved to
    alarms: dict[str, set[int]] = _new(dict)  # token to members with a CORRUPT alarm, 0: unnamed
    opened: set[str] = _new(set)
    strict: bool = True  # reject new members while one is down, like etcd before 3.5.30 and 3.6.11
    fences: bool = True
    juju_once: bool = False  # a seeded bug: hooks read Juju's units only once
    upgrade: Upgrade | None = None
    faulty: dict[str, str] = _new(dict)  # release to how it fails on existing data
    versions: dict[str, tuple[int, ...]] = _new(dict)  # token to the cluster's version
    downgrade_targets: dict[str, tuple[int, ...]] = _new(dict)  # token to its downgrade target
    activates: bool = False  # a seeded bug: the next start runs the attached release
    authorities: dict[str, Authority] = _new(dict)
    member_faults: bool = False  # a member has hung or diverged in this history
    rewound: bool = False  # Juju's records or the disks have gone back
    rotated: bool = False  # a CA rotation has started; until then, trust is not checked

    def __post_init__(self, seed: int | random.Random, units: int) -> None:
        self.chance = seed if isinstance(seed, random.Random) else random.Random(seed)
        self.authorities = {d: Authority.single(f"{d}-0") for d in rotation_record.DOMAINS}
        for _ in range(units):
            self.add_unit()
        self.planned = self.planned or units
        self.leader = next(iter(self.machines), "")

    # Juju

    def add_unit(self) -> Machine:
        name = f"etcd/{self.count}"
        machine = Machine(name, f"https://m{self.count}:2380")
        self.count += 1
        has = next((m.releases for m in self.machines.values()), machine.releases)
        machine.ran = has.offered
        machine.releases = Releases(
            has.offered, has.offered, "", "", 0, False, has.bundled, has.packaged
        )
        self.machines[name] = machine
        return machine

    def remove_unit(self, name: str) -> None:
        self.machines[name].alive = False

    def force_remove(self, name: str) -> None:
        """Remove the unit from Juju. Its machine may keep running, unreachable."""
        machine = self.machines.pop(name)
        self.hooks.pop(name, None)
        self.bags.pop(name, None)
        self.ended.pop(name, None)
        self.gone.append(machine)
        machine.cut = True
        self.epoch += 1
        if self.leader == name:
            self.elect()

    def elect(self) -> None:
        able = (m for m in self.machines.values() if m.up and not m.mute and not m.paused)
        names = [m.name for m in able if m.alive]
        names = names or list(self.machines)
        before, self.leader = self.leader, self.chance.choice(names) if names else ""
        if before in self.machines and self.leader != before:
            self.now = max(self.now, self.leased)  # Juju's lease runs out first

    def log(self, text: str) -> None:
        if self.trace is not None:
            self.trace.append(f"{self.now:.0f} {text}")

    # etcd

    def reach(self, a: Machine, b: Machine) -> bool:
        return a is b or (a.connected and b.connected and a.side == b.side)

    def peers(self, of: Machine, token: str) -> list[Machine]:
        """Return the machines that `of` reaches and that run a member of the cluster `token`."""
        if not of.connected:
            data = of.current
            return [of] if of.running and data and data.token == token and not of.paused else []
        found = []
        for m in (*self.machines.values(), *self.gone) if self.gone else self.machines.values():
            near = m.running and m.up and not m.cut and not m.paused and m.side == of.side
            if near and m.current and m.current.token == token:
                found.append(m)
        return [m for m in found if m is of or self.talk(of, m)] if self.rotated else found

    def talk(self, a: Machine, b: Machine) -> bool:
        """Return whether each machine trusts the certificates that the other presents."""
        known = a.trusted_cas if a.running else a.trusts
        others = b.trusted_cas if b.running else b.trusts
        return a is b or (a.presented_cas <= others and b.presented_cas <= known)

    def check_trust(self) -> None:
        """Check that all running members of a cluster trust each other."""
        if not self.rotated:
            return
        running = [m for m in self.machines.values() if m.running and m.current]
        for a, b in itertools.combinations(running, 2):
            same = a.current and b.current and a.current.token == b.current.token
            if same and not self.talk(a, b):
                raise Violation(f"{a.name} and {b.name} do not trust each other's certificates")

    def quorum(self, of: Machine, token: str) -> tuple[Data, list[Machine]] | None:
        """Return the newest log and the reachable voters, or None if they are not a quorum."""
        return self.quorum_of(self.peers(of, token), token)

    def quorum_of(self, machines: list[Machine], token: str) -> tuple[Data, list[Machine]] | None:
        """Return `quorum` for machines that reach each other and run the cluster `token`."""
        if not machines:
            return None
        best, present = _newest(machines), machines
        voters, needed = _voters(best.members)
        for machine in machines:
            if not machine.current or machine.current.member not in voters:
                present = [m for m in present if m is not machine]
        if len(present) < needed:
            return None
        if present is not machines:
            best = _newest(present)
        if best.index < self.acked.get(token, 0):
            raise Violation(f"a quorum of {token} lacks an acknowledged entry")
        return best, present

    def commit(self, of: Machine, token: str, members: tuple[Record, ...] | None = None) -> None:
        """Append one entry, of data or a membership change, to all that are connected."""
        machines = self.peers(of, token)
        found = self.quorum_of(machines, token)
        if found is None:
            raise Refused("no quorum")
        best, present = found
        index = best.index + 1
        members = members if members is not None else best.members
        self.contents += 1
        records = _by_id(best.members)
        for machine in machines:
            data = machine.current
            if data is None or data.member not in records:
                continue
            learner = records[data.member].learner
            if learner and self.now < machine.caught_up_at:
                continue
            if learner or machine in present:
                data.index, data.members, data.content = index, members, self.contents
        self.acked[token] = index
        self.check_revisions(best, index)
        self.check_one_cluster()

    def check_revisions(self, data: Data, index: int) -> None:
        """Check that no revision is used twice, or is below one that clients have seen.

        A first generation counts only once it is confirmed, because no client knows it before.
        """
        record = self.generation
        first = data.base == 0 and data.token not in self.served
        if first and (record is None or record.token != data.token or not record.confirmed):
            return
        new, revision = data.token not in self.served, data.base + index
        for token, (begin, end) in self.served.items():
            if token == data.token:
                continue
            served = token in self.opened or begin == 0
            if self.rewound and not (served and self.has(token, ())):
                continue  # No client has seen these revisions, or nothing remembers them.
            if data.base <= end and (begin <= revision or (new and served)):
                raise Violation(f"revision {revision} of {data.token}, {token} had {begin}..{end}")
        self.served[data.token] = (data.base, revision)
        if index % BACKUP_EVERY == 0 and record and record.token == data.token:
            self.back_up(revision, record)

    def back_up(self, revision: int, record: Generation, verified: bool = True) -> None:
        """Take a backup, whose manifest records the highest known revision."""
        if record.confirmed:
            known = max(revision_bump.highest_known(record), revision, self.known())
            self.backup = LocalFile(path=f"b{revision}", revision=revision, first_revision=known)
            self.backups.insert(0, Backup(revision, record.token, 1.0 if verified else None))

    def newest_backup(self, hook: Hook) -> SourceDetail:
        """Return the source of an automatic recovery, as the charm chooses it."""
        listing = Listing(tuple(self.backups), authentic=frozenset(b.id for b in self.backups))
        wanted = replace(total_loss.wanted_since(hook.restored), replay=False)
        chosen = choice.find(RecoveryPoints(listing), wanted)
        if chosen is not None:
            return RemoteBackup(revision=chosen.revision, first_revision=self.known())
        if hook.restored is None:
            return self.backup
        again = hook.restored.detail
        high = max(again.first_revision, self.known())
        return replace(again, first_revision=high, previous_token="", previous_number=0)

    def check_recovery_source(self, source: SourceDetail) -> None:
        """Check that a recovery from total loss uses the last cluster that has a backup."""
        for token in reversed(self.lineage):
            if own := [backup for backup in self.backups if backup.cluster_id == token]:
                if all(backup.revision != source.revision for backup in own):
                    raise Violation(f"recovery from total loss ignores the backups of {token}")
                return
        if self.restored is not None and source.revision != self.restored.detail.revision:
            raise Violation("recovery from total loss brings back data that a restore replaced")

    def known(self) -> int:
        """The highest revision that the backups' manifests know of."""
        return self.backup.first_revision

    def restorable(self) -> SourceDetail:
        """Return what an operator restores: alternately the newest backup and the old file."""
        detail = self.backup if self.tokens % 2 else FILE
        machine = self.machines[self.leader]
        _, found = self.answer(machine, self.generation)
        disks = [bag.disk.facts for bag in self.bags.values()]
        if found is None and machine.current is not None:
            disks.append(DiskFacts(1, machine.current.index, machine.current.revision))
        high = revision_bump.first_revision(
            snapshot=detail.revision,
            live=found[0].revision if found else 0,
            disks=disks,
            record=self.generation,
            backups=detail.first_revision or (0 if found else self.known()),
        )
        return replace(detail, first_revision=high)

    def run(self, machine: Machine) -> None:
        """Start the etcd process, with the checks that etcd makes at start-up."""
        machine.running, machine.failed, machine.stale = True, False, False
        machine.enabled, machine.hung = True, False
        machine.trusted_cas = machine.trusts
        self.check_trust()
        data = machine.current
        machine.held = machine.hold and data is not None and data.blocks_clients
        if data is None or data.foreign or machine.broken == "corrupt":
            machine.running, machine.failed = False, True
            return
        self.check_release(machine, data)
        data.made_by = data.made_by or machine.ran
        fault = self.faulty.get(machine.ran) if data.made_by != machine.ran else ""
        if fault == "started":
            machine.running, machine.failed = False, True
            return
        machine.began = self.now
        machine.dies_at = self.now + SOON if fault == "soon" else 0.0
        found = self.quorum(machine, data.token)
        if found and all(r.id != data.member for r in found[0].members):
            machine.running, machine.failed = False, True
            machine.broken = "removed"

    def check_release(self, machine: Machine, data: Data) -> None:
        """Check that etcd starts with its previous release, or with one that a step selected."""
        release = machine.releases.active
        if release not in (machine.ran, machine.may_run):
            raise Violation(f"{machine.name} starts {release} without a step that selected it")
        if machine.releases.packaged and release != machine.releases.offered:
            raise Violation(f"{machine.name} leaves the package for {release} unasked")
        version, now = versions.minor_of(release), self.versions.get(data.token)
        if version < data.store:
            raise Violation(f"{machine.name} starts {release} on a store of {data.store}")
        if now is not None and not now <= version <= (now[0], now[1] + 1):
            raise Violation(f"{machine.name} starts {release} in a cluster of {now}")
        for other in self.peers(machine, data.token) if self.faulty else ():
            if other is not machine and abs(versions.minor_of(other.ran)[1] - version[1]) > 1:
                raise Violation(f"{machine.name} starts {release} alongside {other.ran}")
        machine.ran, machine.may_run = release, ""

    def record_uptime(self, machine: Machine) -> None:
        """Record that the machine's release has stayed up, which a reboot does not undo."""
        if machine.running and not machine.dies_at and self.now >= machine.began + SOON:
            machine.stayed_up = machine.ran

    def die(self) -> None:
        """Crash the members whose release fails shortly after it starts."""
        for machine in self.machines.values() if self.faulty else ():
            if machine.running and 0 < machine.dies_at <= self.now:
                machine.running, machine.failed = False, True

    def raise_version(self) -> None:
        """Set each cluster's version to the lowest among its voters, once all of them run."""
        running: dict[str, list[Machine]] = {}
        for machine in (*self.machines.values(), *self.gone):
            if machine.running and machine.current:
                running.setdefault(machine.current.token, []).append(machine)
        for token, machines in running.items():
            minors = {versions.minor_of(m.ran) for m in machines}
            there = {m.current.member for m in machines if m.current and m.connected}
            if _by_id(_newest(machines).members).keys() <= there:
                lowest = min(minors)
                if minors == {self.downgrade_targets.get(token)}:
                    del self.downgrade_targets[token]  # all members have downgraded
                if token not in self.downgrade_targets:
                    self.versions[token] = max(lowest, self.versions.get(token, lowest))
                for machine in machines:
                    if machine.current:
                        machine.current.store = self.versions.get(token, ())

    def tick(self) -> None:
        """Advance etcd by itself: replicate, publish names, catch up, notice a removal."""
        self.die()
        self.raise_version()
        for machine in list(self.machines.values()):
            data = machine.current
            if not machine.running or data is None:
                continue
            found = self.quorum(machine, data.token)
            if found is None:
                continue
            best, _ = found
            record = _by_id(best.members).get(data.member)
            if record is None:
                machine.running, machine.failed, machine.broken = False, True, "removed"
                continue
            if self.now >= machine.caught_up_at:
                data.index, data.members, data.content = best.index, best.members, best.content
                self.publish_name(machine, data, record)
        for machine in list(self.machines.values()):
            data = machine.current
            if machine.running and data and self.chance.random() < 0.3:
                with contextlib.suppress(Refused):
                    self.commit(machine, data.token)
                break
        self.fence()

    def publish_name(self, machine: Machine, data: Data, record: Record) -> None:
        """Add the name of a member that has caught up to the member list."""
        name = generation.member_name(machine.name)
        if not record.started or record.name != name:
            new = record.changed(name=name, started=True)
            members = tuple(new if r is record else r for r in data.members)
            self.commit(machine, data.token, members)

    def fence(self) -> None:
        """Act as the keepers: stop an etcd whose data was replaced or whose unit is gone.

        A keeper only sees the machines that it can reach.
        """
        everywhere = (*self.machines.values(), *self.gone)
        running = [m for m in everywhere if m.running and m.current and m.connected]
        if not self.gone and len({m.current.token for m in running if m.current}) < 2:
            return
        for machine in running:
            gone = machine.name not in self.machines and not machine.stays
            newer = [m for m in running if m.serves > machine.serves and m.side == machine.side]
            later = [m.serves for m in newer if self.replaces(m, machine)]
            if machine.current and (gone or (later and self.fences)):
                machine.running = machine.enabled = False
                machine.current.fenced = Fenced(max(later, default=0), "https://later")
        serving: dict[int, set[str]] = {}
        for machine in running:
            data = machine.current
            if not data or not machine.running or data.blocks_clients:
                continue
            tokens = serving.setdefault(machine.side, set())
            if data.token not in tokens and self.quorum(machine, data.token):
                tokens.add(data.token)
        for tokens in serving.values():
            if len(tokens) > 1:
                raise Violation(f"two clusters that reach each other: {sorted(tokens)}")

    def replaces(self, one: Machine, other: Machine) -> bool:
        """Return whether `one` serves a newer generation than `other`, with different data."""
        a, b = one.current, other.current
        return bool(a and b) and one.serves > other.serves and a.token != b.token

    def check_one_cluster(self) -> None:
        """Check that the application's units never serve two clusters at once."""
        serving: set[str] = set()
        for machine in self.machines.values():
            data = machine.current
            if not machine.running or not data or data.blocks_clients or data.token in serving:
                continue
            if self.quorum(machine, data.token):
                serving.add(data.token)
        if len(serving) > 1:
            raise Violation(f"two clusters: {sorted(serving)}")

    def leads(self, hook: Hook) -> bool:
        """Return whether the hook has been the leader throughout, as the peer relation does."""
        known = hook.lead.cached(self.now)
        return (
            hook.lead.record_check(self.ask_lead(hook.unit), self.now) if known is None else known
        )

    def wrote_in_time(self, hook: Hook) -> bool:
        """Return whether the hook is still the leader when it writes."""
        return self.leads(hook)

    def ask_lead(self, unit: str) -> bool:
        """Answer `is-leader`. A true answer guarantees the lease for a while."""
        if self.leader == unit:
            self.leased = self.now + leadership.LEASE
        return self.leader == unit

    # observe

    def observe(self, machine: Machine, hook: Hook) -> View:
        generation, leads = hook.generation, self.leads(hook)
        self.die()
        etcd = self.client(machine, generation)
        if not self.juju_once or not hook.names:
            hook.names = {m.name: m.alive for m in self.machines.values()}
        now, releases = self.now + machine.skew, self.releases(machine)
        disk = self.disk(machine, facts=etcd.members is None)
        self.tell(machine, hook, etcd, disk, releases)
        units = []
        for name, alive in hook.names.items():
            if name == machine.name:
                unit, alive = hook.me, not hook.dying
            else:
                unit = hook.bags.get(name) or _unit(name)
            units.append(unit if alive else _dying(unit))
        hook.prepared = disk.prepared
        lost_data = self.policy.recover_total_loss and disk.token is None
        lost_quorum = self.policy.recover_quorum_loss and self.backups and etcd.members is None
        recovers = leads and (lost_data or lost_quorum)
        return View(  # Positional arguments are three times as fast as keywords here.
            machine.name,
            leads,
            now,
            machine.installed,
            hook.dying,
            self.planned_units(),
            tuple(units),
            generation,
            hook.proposal,
            disk,
            alarms.mark_diverged(etcd, units),
            f"t{self.tokens + 1}",
            tuple(machine.since.items()),
            self.recover if leads else None,
            self.policy,
            hook.restart_lock,
            self.newest_backup(hook) if recovers else None,
            "",
            self.beside(machine, generation) if leads else (),
            hook.published_no_quorum,
            hook.upgrade,
            releases,
            rotations(hook.authorities) if self.rotated else (),
            (),
            OVERLAP,
            leads and self.initial_members_started(machine, generation),
            False,
            (),
            hook.role_record,
        )

    def initial_members_started(self, machine: Machine, generation: Generation | None) -> bool:
        """Return whether the peer ports show that all initial members have had a quorum."""
        if generation is None or not generation.blocks_clients:
            return False
        near = self.peers(machine, generation.token)
        urls = {m.url for m in near if m.serves == generation.number}
        complete = all(
            initial_member.peer_url in urls for initial_member in generation.initial_members
        )
        return complete and self.quorum_of(near, generation.token) is not None

    def tell(
        self,
        machine: Machine,
        hook: Hook,
        etcd: Etcd,
        disk: Disk,
        releases: Releases,
    ) -> None:
        """Update the record that the unit publishes about itself."""
        generation = hook.generation
        if etcd.members is not None:
            others = [bag for name, bag in hook.bags.items() if name in hook.names]
            machine.seen = unit_report.observed_voters(
                etcd, generation, [*others, hook.me], machine.seen
            )
        began = None
        if generation and machine.since:
            began = machine.since.get(queries.no_quorum_timer_key(generation))
        waited = 0.0 if began is None else self.now + machine.skew - began
        url = machine.url if machine.installed else None
        if machine.joins and join_limits.has_joined(etcd):
            machine.joins.clear()
        joins = len(machine.joins) - bisect.bisect(machine.joins, self.now - 3600)
        trusted, shows = _in_order(machine.trusts), _in_order(machine.presented_cas)
        on_volume = machine.current.number if machine.current else 0
        started = max(hook.me.progress.last_started, machine.last_started, on_volume)
        ahead = data_gate.find_ahead(generation, started, machine.last_served())
        hook.me = change_unit(
            hook.me,
            ahead=ahead,
            peer_url=url or hook.me.peer_url,
            client_url=url or hook.me.client_url,
            joins=joins,
            presented_cas=shows,
            hung_restarts=self.recent_restarts(machine),
            options="",
            cut_off=False,
            takeover=None,
        )
        hook.me = unit_report.describe_unit(
            hook.me,
            etcd,
            disk,
            machine.seen,
            committed=generation,
            proposal=hook.proposal,
            releases=releases,
            trusted_cas=trusted,
            timed_out=waited > self.policy.quorum_wait,
        )

    def recent_restarts(self, machine: Machine) -> int:
        """Return how often the machine's hung etcd was restarted within the last hour."""
        return len(machine.hung_restarts) - bisect.bisect(machine.hung_restarts, self.now - 3600)

    def releases(self, machine: Machine) -> Releases:
        """Return the machine's releases, with the cluster version of its data."""
        version = self.versions.get(machine.current.token) if machine.current else None
        here = machine.releases
        if version is None:
            return here
        data = versions.dotted(version)
        return _releases(
            here.active,
            here.offered,
            here.previous,
            data,
            0,
            here.served,
            here.bundled,
            here.packaged,
        )

    def disk(self, machine: Machine, facts: bool) -> Disk:
        data = machine.current
        if data is not None and data.foreign:
            found = DiskFacts(9, data.index, data.revision) if facts else None
            return Disk(
                *(data.token, tuple(machine.prepared), tuple(machine.retained), found),
                broken="it was replaced by hand",
                finished=machine.finished,
                member=data.name,
                blocks_clients=data.blocks_clients,
                foreign=True,
            )
        return Disk(
            data.token if data else None,
            tuple(machine.prepared),
            tuple(machine.retained),
            _facts(1, data.index, data.revision) if data and facts else None,
            machine.broken,
            0,
            machine.finished,
            data.name if data else "",
            data.fenced if data else UNFENCED,
            data is not None and data.blocks_clients,
        )

    def beside(self, machine: Machine, generation: Generation | None) -> tuple[str, ...]:
        """Return the old members that are still serving and that this machine can reach."""
        if generation is None or generation.confirmed:
            return ()
        return tuple(
            m.name
            for m in self.gone
            if m.running and m.current and self.reach(m, machine)
            if m.current.token != generation.token and m.serves < generation.number
        )

    def planned_units(self) -> int:
        return max(self.planned if self.generation is None else 0, len(self.machines))

    def service(self, machine: Machine) -> Service:
        if not machine.installed:
            return ABSENT
        return RUNNING if machine.running else FAILED if machine.failed else STOPPED

    def answer(
        self, machine: Machine, generation: Generation | None
    ) -> tuple[list[Machine], tuple[Data, list[Machine]] | None]:
        """Return the members that accept the machine's client, and the quorum that responds."""
        if generation is None:
            return [], None
        near, closed = self.peers(machine, generation.token), generation.blocks_clients
        if closed and machine.current and machine.current.token == generation.token:
            closed = machine.current.blocks_clients  # as in `Node.current_admin_tls`
        responding = [
            m for m in near if m.current and m.current.blocks_clients == closed and not m.held
        ]
        return responding, self.quorum_of(near, generation.token) if responding else None

    def client(self, machine: Machine, generation: Generation | None) -> Etcd:
        """Return what a hook sees of etcd, including hung members and its keeper's report."""
        if machine.running and machine.held:
            return Etcd(RUNNING, stale=machine.stale, held=True)
        etcd = self.status(machine, generation)
        if not self.member_faults:
            return etcd
        responding, _ = self.answer(machine, generation)
        hung = {m.current.member for m in responding if m.hung and m.current}
        members = None
        if etcd.members is not None and any(m.healthy and m.id not in hung for m in etcd.members):
            members = tuple(
                replace(m, healthy=False, stalled=True) if m.id in hung else m
                for m in etcd.members
            )
        fault = Fault.NONE
        if machine in responding and (machine.hung or machine.diverged):
            fault = Fault.HUNG if machine.hung else Fault.DIVERGED
        return replace(etcd, members=members, fault=fault)

    def status(self, machine: Machine, generation: Generation | None) -> Etcd:
        service = self.service(machine)
        responding, found = self.answer(machine, generation)
        local = machine.current.member if machine in responding and machine.current else None
        if found is None or generation is None:
            return Etcd(service, None, None, None, local, machine.stale and machine.running)
        best, present = found
        by_id = {m.current.member: m for m in responding if m.current}
        alarms, down = (
            self.alarms.get(generation.token, ()),
            generation.token in self.downgrade_targets,
        )
        members = []
        for r in best.members:
            at = by_id.get(r.id)
            if at is None or at.current is None:
                members.append(_member(r, r.id in alarms))
                continue
            healthy, data = not (self.flaky and self.chance.random() < 0.02), at.current
            members.append(
                _member(r, r.id in alarms, healthy, data.index, at.ran, data.store, down)
            )
        led, first = self.led.get(generation.token), present[0].current
        if led is None or not any(m.current and m.current.member == led for m in present):
            led = first.member if first else None
        return Etcd(
            service,
            tuple(members),
            zlib.crc32(generation.token.encode()),
            led,
            local,
            machine.stale and machine.running,
            tuple(Alarm(i, "CORRUPT") for i in sorted(alarms)) if alarms else (),
        )

    # act

    def advance(self, name: str) -> bool:
        """Run one step of the unit's hook, starting one if needed. Return False when it ends."""
        machine = self.machines.get(name)
        if machine is None or not machine.up:
            self.hooks.pop(name, None)
            return False
        if machine.mute or machine.paused or machine.stands:
            return False
        if name not in self.hooks:
            self.hooks[name] = self.hook(machine)
            self.hook_count += 1
        try:
            next(self.hooks[name])
        except StopIteration:
            self.hooks.pop(name, None)
            return False
        return True

    def crash(self, name: str) -> None:
        """Kill the unit's running hook, which discards its databag writes."""
        if self.hooks.pop(name, None) is not None:
            self.log(f"{name} CRASH")

    def full_hook(self, name: str) -> None:
        if self.advance(name):
            self.last[name].alone = True
            collections.deque(self.hooks[name], maxlen=0)
            self.hooks.pop(name, None)

    def hook(self, machine: Machine) -> Iterator[None]:
        """Run one hook of the unit, using the charm's real reconcile loop."""
        hook = self.last[machine.name] = Hook(self, machine.name)
        hook.dying = not machine.alive
        hook.leaves, machine.between = hook.dying and not machine.between, False
        bag = self.bags.get(machine.name, hook.me)
        hook.me = bag
        if (
            bag.progress.last_started < machine.last_started
            or bag.progress.released_lock < machine.released_lock
        ):
            started = max(bag.progress.last_started, machine.last_started)
            hook.me = _having_done(
                bag, started, max(bag.progress.released_lock, machine.released_lock)
            )
        if self.rewound and hook.generation and hook.generation.token in machine.prepared:
            started = min(
                hook.me.progress.last_started, hook.generation.number - 1
            )  # as the driver does
            hook.me = _having_done(hook.me, started, hook.me.progress.released_lock)
        hook.published_no_quorum = bag.cluster.no_quorum
        if self.rotated:
            yield  # The CA records that the hook read may be outdated by now.
        self.keep_certificates(machine, hook)
        machine.installed = True
        try:
            ended = yield from self.drive(machine, hook)
        except Killed:
            self.log(f"{machine.name} CRASH")
            return
        yield
        if ended.removal_blocked:
            return  # The hook fails: nothing is flushed, and Juju runs it again.
        if hook.leaves and ended.plan.steps:
            self.check_leaver(machine)
        self.flush(machine, hook)

    def keep_certificates(self, machine: Machine, hook: Hook) -> None:
        """Update the certificates on disk. etcd loads its trusted CAs only at start-up."""
        if machine.authorities is not hook.authorities:
            machine.authorities, own = hook.authorities, hook.authorities.values()
            machine.trusts = frozenset().union(*(a.believed for a in own))
            machine.presented_cas = frozenset(
                mark for a in own for mark in (a.signs, a.for_clients)
            )
        machine.stale = machine.stale or (
            machine.running and machine.trusts != machine.trusted_cas
        )
        self.check_trust()

    def drive(self, machine: Machine, hook: Hook) -> Generator[None, None, loop.Outcome]:
        """Drive the real loop. Other hooks may run between any two requests."""
        run = loop.run(
            leaves=hook.leaves,
            leader=self.leads(hook),
            read_at=hook.read_at,
            decide=self.decide,
        )
        answer: object = None
        while True:
            try:
                request = run.send(answer)
            except StopIteration as end:
                return end.value
            answer = None
            match type(request):
                case loop.ReadClock:
                    if not hook.alone:
                        yield
                    answer = self.now
                case loop.Observe:
                    answer = hook.view = self.observe(machine, hook)
                    hook.epoch = self.epoch
                    self.check_loss(hook.view)
                case loop.Planned:
                    self.note(machine, hook, request.plan, request.now)
                case loop.ScheduleHook:
                    machine.between = machine.between or (request.exactly and hook.dying)
                    self.now += WAIT if hook.leaves and not request.exactly else 0
                case loop.Execute:
                    answer = yield from self.do(machine, hook, request.step)

    def note(self, machine: Machine, hook: Hook, plan: Plan, now: float) -> None:
        """Store the plan and update its timers."""
        since, machine.since = machine.since, {}
        for key in plan.timers:
            machine.since[key] = min(since.get(key, now), now)
        self.ended[machine.name] = plan
        if hook.leaves and not plan.steps and queries.alive_units(hook.view):
            self.check_leaver(machine)  # The unit cannot know about later faults.

    def do(self, machine: Machine, hook: Hook, step: steps.Step) -> Generator[None, None, str]:
        """Execute one step, and return an error message or ""."""
        if self.trace is not None:
            self.log(f"{machine.name} {step!r}")
        narration.describe(step, hook.view)  # An error here would fail a real hook.
        begun = machine.last_started
        try:
            self.step(machine, hook, step)
        except Refused as error:
            self.log(f"{machine.name} refused: {error}")
            if machine.current is None:
                machine.last_started = begun
            if token := loop.token_being_started(step):
                hook.me = change_unit(hook.me, failure=Failure(token, str(error)))
            return str(error)
        if isinstance(step, steps.Restart):
            yield
            self.run(machine)
            machine.released_lock = hook.restart_lock.number
        started = max(hook.me.progress.last_started, machine.last_started)
        hook.me = _having_done(hook.me, started, machine.released_lock)
        if isinstance(step, steps.ScheduleReconcile) and hook.leaves:
            self.now += WAIT
        return ""

    def flush(self, machine: Machine, hook: Hook) -> None:
        if hook.writes:
            if self.leader != machine.name:
                self.log(f"{machine.name} flush refused: not leader")
                return
            if not self.wrote_in_time(hook):
                self.log(f"{machine.name} fails: another may have led meanwhile")
                return
            self.check_kept(hook)
            self.check_onward(hook)
            for key, value in hook.writes.items():
                setattr(self, key, value)
                if self.trace is not None:
                    self.log(f"{machine.name} wrote {key} = {value!r}")
            if "proposal" in hook.writes and self.proposal is not None:
                self.recover = None
            if "generation" in hook.writes and self.generation is not None:
                self.recorded.add(self.generation.token)
                if self.generation.confirmed:
                    self.record_confirmed(self.generation)
        if machine.name in self.bags:
            self.older[machine.name] = self.bags[machine.name]
        self.bags[machine.name] = hook.me
        if hook.leaves:  # Juju removes the unit and its machine.
            machine.running = False
            self.machines.pop(machine.name)
            self.bags.pop(machine.name, None)
            self.ended.pop(machine.name, None)
            machine.up = False
            self.gone.append(machine)
            if self.leader == machine.name:
                self.elect()

    def record_confirmed(self, record: Generation) -> None:
        self.confirmed.add(record.number)
        if record.source is generation.Source.BACKUP:
            self.restored, self.lineage = record, []
        self.lineage.append(record.token)

    def check_loss(self, view: View) -> None:
        """Check that no unit reports total loss while some unit has the data."""
        generation = self.generation
        if generation is None or not quorum_loss.all_data_lost(view):
            return
        token = generation.token
        there = [
            m.name
            for m in self.machines.values()
            if (m.current and m.current.token == token and not m.current.returned)
            or (token in m.prepared and m.may_begin(generation))
        ]
        if there:
            raise Violation(f"{view.me} reports total loss, but {there[0]} has the data")

    def check_leaver(self, leaver: Machine) -> None:
        """Check that the remaining units can form a quorum without the leaving unit's disk."""
        generation, data = self.generation, leaver.current
        if generation is None or data is None or data.token != generation.token:
            return
        disks = [
            m.current
            for m in self.machines.values()
            if m.current and m.current.token == data.token and m.broken != "corrupt"
        ]
        if self.could_serve(disks) and not self.could_serve([d for d in disks if d is not data]):
            raise Violation(f"{leaver.name} left, and the cluster lost quorum")

    def could_serve(self, disks: list[Data]) -> bool:
        """Return whether these disks would have quorum if all ran and were connected."""
        if not disks:
            return False
        newest = max(disks, key=lambda d: d.index)
        voters = {r.id for r in newest.members if not r.learner}
        return len(voters & {d.member for d in disks}) >= queries.quorum(len(voters))

    def check_ready(self, hook: Hook, new: Generation) -> None:
        """Check that a restore is committed only after all initial members report it prepared."""
        if new.confirmed or new == self.generation or new.source is not generation.Source.BACKUP:
            return
        for initial_member in new.initial_members:
            bag, machine = (
                hook.bags.get(initial_member.unit),
                self.machines.get(initial_member.unit),
            )
            reported = bag is not None and bag.disk.prepared == new.token
            reported = reported or (
                initial_member.unit == hook.unit and new.token in hook.prepared
            )
            if machine and not reported and new.token not in machine.prepared:
                raise Violation(f"committed before {initial_member.unit} was prepared")

    def check_onward(self, hook: Hook) -> None:
        """Check that only a later generation replaces a confirmed one."""
        new, old = hook.writes.get("generation"), self.generation
        if not isinstance(new, Generation) or old is None or not old.confirmed:
            return
        if new.number < old.number or (new.number == old.number and new != old):
            raise Violation(f"record {new.number} replaced the confirmed one {old.number}")

    def check_kept(self, hook: Hook) -> None:
        """Check that a rollback loses no client writes, and returns to data that exists."""
        new, old = hook.writes.get("generation"), self.generation
        back = isinstance(new, Generation) and (
            new.source is generation.Source.PREVIOUS and not new.confirmed
        )
        # Two successive leaders may write the same record.
        if back and old is not None and new != old and old.token in self.opened:
            raise Violation("rolled back a cluster that clients could write to")
        if back and new != old and not self.has(new.token, (*hook.bags.values(), hook.me)):
            raise Violation("rolled back to data that no unit has")

    def has(self, token: str, reported: Iterable[Unit]) -> bool:
        """Return whether a unit has data with this token, or has reported that it does."""
        machines = self.machines.values()
        there = any(
            token in m.retained or (m.current and m.current.token == token) for m in machines
        )
        return there or any(token in (unit.disk.token, unit.disk.retained) for unit in reported)

    def step(self, machine: Machine, hook: Hook, step: steps.Step) -> None:
        if isinstance(step, steps.ScheduleReconcile):
            return
        self.acts += 1
        if machine.interrupted and isinstance(step, steps.Bootstrap | steps.Join):
            machine.interrupted, machine.last_started = False, step.generation.number
            raise Killed
        view = hook.view
        token = self.generation.token if self.generation else ""
        before = view.etcd.members is not None and bool(self.quorum(machine, token))
        ordered = (view.dying and not queries.alive_units(view)) or (
            machine.current is not None
            and view.generation is not None
            and machine.current.token != view.generation.token
        )
        copies = self.copies() if isinstance(step, _MOVING) else {}
        getattr(self, f"do_{type(step).__name__}")(machine, hook, step)
        self.check_copies(copies, step)
        if before and hook.epoch == self.epoch and not ordered and not self.quorum(machine, token):
            near = [m for m in self.machines.values() if self.reach(m, machine)]
            if not any(self.quorum(m, token) for m in near) and self.generation.token == token:
                records = machine.current.members if machine.current else ()
                alone = sum(not r.learner for r in records) <= 2 and isinstance(
                    step, steps.Restart | steps.Reboot
                )
                if not alone:
                    raise Violation(f"{machine.name}: {step!r} cost the quorum")

    def copies(self) -> dict[str, int]:
        """Return the highest log index of each cluster, over all copies of its data."""
        newest: dict[str, int] = {}
        for m in (*self.machines.values(), *self.gone):
            kept = [data for datas in m.retained.values() for data in datas]
            for data in filter(None, (m.current, m.lost, *kept)):
                newest[data.token] = max(newest.get(data.token, 0), data.index)
        return newest

    def check_copies(self, before: dict[str, int], step: steps.Step) -> None:
        """Check that the newest copy of the data is deleted only at the operator's request."""
        after = self.copies() if before else {}
        asked = step.generation if isinstance(step, steps.Finish) else None
        for token, index in before.items():
            spared = not asked or not asked.skip_backup or token != asked.detail.previous_token
            if spared and after.get(token, 0) < index:
                raise Violation(f"{step!r} deleted the newest copy of {token}")

    def token_used(self, token: str) -> None:
        if token == f"t{self.tokens + 1}":
            self.tokens += 1

    def do_Propose(self, machine: Machine, hook: Hook, step: steps.Propose) -> None:
        hook.writes["proposal"] = step.proposal
        if step.proposal is None:
            return
        self.token_used(step.proposal.token)
        if step.proposal.source is generation.Source.SURVIVOR and self.recover is None:
            self.check_survivor(hook, step.proposal)
        automatic = step.proposal.source is generation.Source.BACKUP and hook.proposal is None
        if automatic and hook.generation == self.generation:
            self.check_recovery_source(step.proposal.detail)

    def check_survivor(self, hook: Hook, proposal: Generation) -> None:
        """Check that an automatic recovery uses the newest disk, and that no quorum remains."""
        if self.generation is None:
            return
        token = self.generation.token
        everywhere = (*self.machines.values(), *self.gone)
        datas = [m.current for m in everywhere if m.current and m.current.token == token]
        machine = self.machines.get(proposal.initial_members[0].unit)
        chosen = machine.current if machine else None
        here = [m.current for m in self.machines.values() if m.current and m.alive]
        best = max((d.index for d in here if d.token == token), default=0)
        if chosen is None or chosen.token != token:
            return  # The data was lost after the observation, so preparing it will fail.
        if chosen.foreign and hook.view.unit(machine.name).disk.foreign:
            raise Violation("automatic recovery from data that was replaced by hand")
        if chosen.foreign:
            return  # It was replaced after its unit's last report.
        if chosen.index < best:
            raise Violation("recovery from a disk that is not the newest")
        stored = max((b.revision for b in self.backups if b.cluster_id == token), default=0)
        if hook.view.newest_backup and chosen.revision < stored:
            raise Violation("recovery from a disk that is older than a backup")
        newest = max(datas, key=lambda d: d.index)
        ids = {r.id for r in newest.members if not r.learner}
        present = sum(1 for m in self.machines.values() if m.current and m.current.member in ids)
        if present < queries.quorum(len(ids)):
            return
        if chosen.index < self.acked.get(token, 0):
            raise Violation("recovery loses entries that a quorum still has")
        if any(self.quorum(m, token) for m in self.machines.values()):
            raise Violation("recovery while a quorum is running")

    def do_Commit(self, machine: Machine, hook: Hook, step: steps.Commit) -> None:
        generation = step.generation
        self.token_used(generation.token)
        self.check_ready(hook, generation)
        hook.writes["generation"] = generation
        if hook.proposal is not None and hook.proposal.token == generation.token:
            hook.writes["proposal"] = None

    def do_Grant(self, machine: Machine, hook: Hook, step: steps.Grant) -> None:
        hook.writes["restart_lock"] = RestartLock(step.unit, step.number)

    def do_Rotate(self, machine: Machine, hook: Hook, step: steps.Rotate) -> None:
        after = self.authorities[step.domain].rotated(
            step.domain, step.done, self.now + machine.skew, step.again
        )
        hook.writes["authorities"] = {**self.authorities, step.domain: after}

    def do_Fail(self, machine: Machine, hook: Hook, step: steps.Fail) -> None:
        hook.me = change_unit(hook.me, failure=Failure(step.token, step.reason))

    def founding_records(self, g: Generation) -> tuple[Record, ...]:
        return tuple(
            Record(member_id(f.peer_url, g.token), f.member, f.peer_url, False)
            for f in g.initial_members
        )

    def do_Prepare(self, machine: Machine, hook: Hook, step: steps.Prepare) -> None:
        g = step.proposal
        if machine.unable:
            machine.unable = False
            raise Refused("no space left")
        content, base = 0, revision_bump.highest_known(g)
        if g.source is generation.Source.SURVIVOR:
            if machine.running:
                raise Violation("salvage of a running member's disk")
            if machine.current is None:
                raise Refused("no data")
            content = machine.current.content
            base = max(base, revision_bump.first_revision(snapshot=machine.current.revision))
        mine = member_id(machine.url, g.token)
        data = Data(g.token, mine, 1, self.founding_records(g), content)
        data.name = generation.member_name(machine.name)
        data.blocks_clients, data.base, data.number = True, base, g.number
        machine.prepared[g.token] = data
        old = self.generation.token if self.generation else ""
        if (
            old in self.downgrade_targets and g.token not in self.recorded
        ):  # snapshots keep a downgrade
            self.downgrade_targets[g.token] = self.downgrade_targets[old]

    def do_StageStart(self, machine: Machine, hook: Hook, step: steps.StageStart) -> None:
        """Do nothing, because this step has no effect on the cluster."""

    def do_Discard(self, machine: Machine, hook: Hook, step: steps.Discard) -> None:
        g = self.generation
        wanted = g and g.token == step.token and g.initial_member(machine.name) and not g.confirmed
        # A rollback starts from the retained data, not from prepared data.
        wanted = wanted and g.source is not generation.Source.PREVIOUS
        if g and wanted and machine.last_started < g.number:
            raise Violation("discarded the committed generation's data")
        machine.prepared.pop(step.token, None)

    def do_Stop(self, machine: Machine, hook: Hook, step: steps.Stop) -> None:
        machine.running = machine.failed = machine.enabled = False

    def do_SetAside(self, machine: Machine, hook: Hook, step: steps.SetAside) -> None:
        if machine.running:
            raise Violation("data moved under a running etcd")
        if machine.current is not None:
            machine.retained.setdefault(machine.current.token, []).append(machine.current)
        machine.current, machine.broken = None, ""
        machine.corrupt = machine.diverged = False

    def do_Adopt(self, machine: Machine, hook: Hook, step: steps.Adopt) -> None:
        if machine.current is not None:
            raise Refused("adoption over data")
        if step.token not in machine.prepared:
            raise Refused("not prepared")
        machine.current, machine.hold = machine.prepared.pop(step.token), True

    def do_PutBack(self, machine: Machine, hook: Hook, step: steps.PutBack) -> None:
        if machine.current is not None:
            raise Refused("put back over data")
        if step.token not in machine.retained:
            raise Refused("not kept")
        kept = machine.retained[step.token]
        machine.current = kept.pop()
        machine.current.blocks_clients = False
        if not kept:
            del machine.retained[step.token]

    def committed(self, token: str) -> Generation:
        """Return the committed generation, after checking that Juju has stored this token."""
        if self.generation is None or token not in self.recorded:
            raise Violation("etcd started on a record that was never flushed")
        return self.generation

    def do_Bootstrap(self, machine: Machine, hook: Hook, step: steps.Bootstrap) -> None:
        g = step.generation
        self.committed(g.token)
        if not g.initial_member(machine.name) or machine.current is not None:
            raise (Violation if machine.current is None else Refused)(
                "founded without being named"
            )
        mine = member_id(machine.url, g.token)
        for peer in self.peers(machine, g.token):
            data = peer.current
            if data and any(r.id == mine and r.started for r in data.members):
                raise Refused("member has already been bootstrapped")
        machine.current = Data(g.token, mine, 1, self.founding_records(g), 0)
        machine.current.name = generation.member_name(machine.name)
        machine.last_started = machine.serves = machine.current.number = g.number
        self.run(machine)
        self.check_one_cluster()

    def do_Start(self, machine: Machine, hook: Hook, step: steps.Start) -> None:
        if machine.current is None:
            raise Refused("start without data")
        g = self.committed(machine.current.token)
        if hook.generation is None or machine.current.token != hook.generation.token:
            raise Violation("started data of another generation")
        if hook.view.disk.foreign:
            raise Violation("started data that was replaced by hand")
        machine.last_started = hook.generation.number
        machine.serves, machine.current.fenced = hook.generation.number, UNFENCED
        del g
        self.run(machine)
        self.check_one_cluster()

    def do_Restart(self, machine: Machine, hook: Hook, step: steps.Restart) -> None:
        machine.running = False
        if step.hung:
            machine.hung_restarts.append(self.now)
            if self.recent_restarts(machine) > 3:
                raise Violation(f"{machine.name} restarts its hung etcd without a bound")
        if not step.release:
            return
        token = machine.current.token if machine.current else ""
        for other in self.machines.values():
            data = other.current
            new = other is not machine and other.ran == step.release != RELEASE
            if not (new and data and data.token == token and data.made_by != other.ran):
                continue
            down = other.up and not other.running and hook.epoch == self.epoch
            if down or (self.now < other.began + SOON and other.stayed_up != other.ran):
                raise Violation(f"{machine.name} switches before {other.name} has stayed up")
        self.switch(machine, step.release)

    def switch(self, machine: Machine, release: str) -> None:
        old = machine.releases
        machine.releases = replace(old, active=release, previous=old.active)
        machine.may_run = release

    def do_Switch(self, machine: Machine, hook: Hook, step: steps.Switch) -> None:
        if machine.running:
            raise Violation("switched the release while etcd was running")
        self.switch(machine, step.release)

    def do_RequestRelease(self, machine: Machine, hook: Hook, step: steps.RequestRelease) -> None:
        hook.me = change_unit(hook.me, requested_release=step.release)

    def do_ServeRelease(self, machine: Machine, hook: Hook, step: steps.ServeRelease) -> None:
        machine.releases = replace(machine.releases, served=True)
        machine.offer = ReleaseOffer(step.release, machine.url, 1, str(self.acts))
        hook.me = change_unit(hook.me, release_offer=machine.offer)

    def do_StopServingRelease(
        self, machine: Machine, hook: Hook, step: steps.StopServingRelease
    ) -> None:
        machine.stop_serving()

    def do_FetchRelease(self, machine: Machine, hook: Hook, step: steps.FetchRelease) -> None:
        if not any(
            m.offer in step.offers and self.reach(m, machine) for m in self.machines.values()
        ):
            raise Refused("nobody serves it")
        self.do_Switch(machine, hook, steps.Switch(step.offers[0].release))

    def do_SwitchBack(self, machine: Machine, hook: Hook, step: steps.SwitchBack) -> None:
        hook.me = change_unit(
            hook.me, upgrade_failure=Failure(str(step.number), step.reason), checked_upgrade=0
        )
        self.switch(machine, step.release)
        self.run(machine)

    def do_RecordUpgrade(self, machine: Machine, hook: Hook, step: steps.RecordUpgrade) -> None:
        if versions.is_later_patch(step.record.previous, step.record.to):
            raise Violation(f"{machine.name} goes back to the earlier patch {step.record.to}")
        hook.writes["upgrade"] = step.record

    def do_EnableDowngrade(
        self, machine: Machine, hook: Hook, step: steps.EnableDowngrade
    ) -> None:
        token = machine.current.token if machine.current else ""
        self.commit(machine, token)
        to = self.downgrade_targets[token] = self.versions[token] = versions.minor_of(step.version)
        for other in self.peers(machine, token):
            if other.current and self.chance.random() < 0.7:  # the others take longer
                other.current.store = to

    def do_CancelDowngrade(
        self, machine: Machine, hook: Hook, step: steps.CancelDowngrade
    ) -> None:
        self.downgrade_targets.pop(self.change(machine)[0], None)

    def do_DryRun(self, machine: Machine, hook: Hook, step: steps.DryRun) -> None:
        number = step.record.number
        if self.faulty.get(step.record.to) == "tried":
            hook.me = change_unit(hook.me, upgrade_failure=Failure(str(number), "it panics"))
        else:
            hook.me = change_unit(hook.me, checked_upgrade=number, upgrade_failure=None)

    def do_ReleaseLock(self, machine: Machine, hook: Hook, step: steps.ReleaseLock) -> None:
        machine.released_lock = hook.restart_lock.number

    def do_Join(self, machine: Machine, hook: Hook, step: steps.Join) -> None:
        token = step.generation.token
        found = self.quorum(machine, token)
        if found is None:
            raise Refused("cannot fetch the cluster from its peers")
        best, _ = found
        urls = ",".join(sorted(r.url for r in best.members))
        given = ",".join(sorted(p.split("=", 1)[1] for p in step.initial_cluster.split(",")))
        if urls != given:
            raise Refused("member count is unequal")
        record = next((r for r in best.members if r.url == machine.url), None)
        if record is None or machine.current is not None:
            raise Refused("not a member")
        if token in self.downgrade_targets:
            raise Refused("incompatible with current running cluster")
        self.check_joiner(machine, hook)
        if versions.minor_of(machine.releases.active) < self.versions.get(token, ()):
            # The last member was upgraded after the observation. etcd exits without a raft log.
            raise Refused("incompatible with current running cluster")
        machine.current = Data(token, record.id, 0, best.members, 0)
        machine.current.blocks_clients, machine.current.base = (
            step.generation.blocks_clients,
            best.base,
        )
        machine.hold = False
        machine.current.name = generation.member_name(machine.name)
        machine.last_started = max(machine.last_started, step.generation.number)
        machine.serves = machine.current.number = step.generation.number
        machine.caught_up_at = self.now + machine.slow
        self.run(machine)

    def check_joiner(self, machine: Machine, hook: Hook) -> None:
        """Check that a unit joins with the lowest running minor version, and no failed release."""
        release = machine.releases.active
        saw = [m.version for m in hook.view.etcd.members or () if m.version]
        if versions.minor_of(release) != min(map(versions.minor_of, saw)):
            raise Violation(f"{machine.name} joins with {release} alongside {', '.join(saw)}")
        record, reported = (
            hook.upgrade,
            {unit.installed.release for unit in hook.view.units} - {""},
        )
        failed = (
            record and record.phase is upgrade_record.UpgradePhase.FAILED and record.to == release
        )
        if failed and reported and release not in reported:
            raise Violation(f"{machine.name} joins with {release}, which was rolled back")
        known = {upgrade_record.version_of(each) for each in reported} >= set(saw)
        if release in machine.releases.bundled and known and release not in reported:
            raise Violation(f"{machine.name} joins with {release}, which no member runs")

    def do_CatchUp(self, machine: Machine, hook: Hook, step: steps.CatchUp) -> None:
        data = machine.current
        found = self.quorum(machine, data.token) if data is not None else None
        if data is None or found is None or self.now < machine.caught_up_at:
            return
        best, _ = found
        record = next((r for r in best.members if r.id == data.member), None)
        if record is None or not record.learner or not machine.running:
            return
        data.index, data.members, data.content = best.index, best.members, best.content
        self.publish_name(machine, data, record)
        self.do_Promote(machine, hook, steps.Promote(data.member))

    def change(self, machine: Machine) -> tuple[str, Data, list[Machine]]:
        token = self.generation.token if self.generation else ""
        found = self.quorum(machine, token)
        if found is None:
            raise Refused("no quorum")
        return token, *found

    def settle(self) -> None:
        if self.now - self.changed_at < 5:
            raise Refused("unhealthy cluster")
        self.changed_at = self.now

    def do_AddLearner(self, machine: Machine, hook: Hook, step: steps.AddLearner) -> None:
        token, best, present = self.change(machine)
        if token in self.downgrade_targets and hook.upgrade == self.upgrade:
            raise Violation(f"{machine.name} is added during a downgrade, and blocks it")
        if any(r.learner for r in best.members):
            raise Refused("too many learner members in cluster")
        if any(r.url == step.peer_url for r in best.members):
            raise Refused("peer URL exists")
        connected = {m.current.member for m in present if m.current}
        down = any(not r.learner and r.id not in connected for r in best.members)
        if down and self.strict:
            raise Refused("unhealthy cluster")
        self.settle()
        self.ids += 1
        machine.joins.append(self.now)
        self.commit(machine, token, (*best.members, Record(self.ids, "", step.peer_url, True)))

    def do_Promote(self, machine: Machine, hook: Hook, step: steps.Promote) -> None:
        token, best, _ = self.change(machine)
        record = next((r for r in best.members if r.id == step.member_id), None)
        if record is None or not record.learner:
            raise Refused("not a learner")
        at = [m for m in self.peers(machine, token) if m.current and m.current.member == record.id]
        if not at or not at[0].current or at[0].current.index < 0.9 * best.index:
            raise Refused("learner is not in sync")
        new = record.changed(learner=False)
        self.commit(machine, token, tuple(new if r is record else r for r in best.members))
        data = at[0].current
        data.index, data.members = self.acked[token], best.members
        for m in self.peers(machine, token):
            if m.current and m.current.index == self.acked[token]:
                data.members = m.current.members if m is not at[0] else data.members
        self.changed_at = self.now

    def do_RemoveMember(self, machine: Machine, hook: Hook, step: steps.RemoveMember) -> None:
        token, best, present = self.change(machine)
        record = next((r for r in best.members if r.id == step.member_id), None)
        if record is None:
            raise Refused("member not found")
        rest = [r for r in best.members if r is not record and not r.learner]
        active = [m for m in present if m.current and m.current.member != record.id]
        if not record.learner and len(active) < queries.quorum(len(rest)):
            raise Refused("unhealthy cluster")
        self.check_removal(machine, hook, record)
        self.changed_at = self.now
        self.commit(machine, token, tuple(r for r in best.members if r is not record))
        for m in self.peers(machine, token):
            if m.current and m.current.member == record.id:
                m.running, m.failed, m.broken = False, True, "removed"

    def check_removal(self, machine: Machine, hook: Hook, record: Record) -> None:
        """Check that no unit removes the running voter of another unit that stays."""
        owner = next(
            (
                m
                for m in self.machines.values()
                if m.current and m.running and m.current.member == record.id
            ),
            None,
        )
        if (
            owner
            and owner is not machine
            and owner.alive
            and record.started
            and not record.learner
        ):
            raise Violation(f"removed the member of {owner.name}, a live unit")

    def do_UpdateMember(self, machine: Machine, hook: Hook, step: steps.UpdateMember) -> None:
        token, best, _ = self.change(machine)
        record = next((r for r in best.members if r.id == step.member_id), None)
        if record is None:
            raise Refused("member not found")
        if record.learner:
            raise Violation("update of a learner")
        if any(r is not record and r.url == step.peer_url for r in best.members):
            raise Refused("peer URL exists")
        new = record.changed(url=step.peer_url)
        self.commit(machine, token, tuple(new if r is record else r for r in best.members))
        machine.stale = True

    def do_MoveLeader(self, machine: Machine, hook: Hook, step: steps.MoveLeader) -> None:
        token, _, present = self.change(machine)
        if not any(m.current and m.current.member == step.to for m in present):
            raise Refused("the transferee does not answer")
        self.led[token] = step.to

    def do_YieldLeadership(
        self, machine: Machine, hook: Hook, step: steps.YieldLeadership
    ) -> None:
        if self.chance.random() < 0.5:  # A hung leader may ignore the request.
            with contextlib.suppress(Refused):
                self.do_MoveLeader(machine, hook, steps.MoveLeader(step.to))

    def do_Open(self, machine: Machine, hook: Hook, step: steps.Open) -> None:
        g = hook.generation
        back = g is not None and g.source is generation.Source.PREVIOUS
        if g is None or not (back or g.number in self.confirmed):
            raise Violation("opened to clients before it was confirmed")
        if machine.current is None:
            raise Refused("no data to open")
        if machine.current.token != g.token:
            raise Violation("opened data of another generation")
        machine.current.blocks_clients = machine.hold = machine.held = False
        self.opened.add(g.token)

    def do_EndHold(self, machine: Machine, hook: Hook, step: steps.EndHold) -> None:
        machine.hold = False
        self.run(machine)

    def do_Compare(self, machine: Machine, hook: Hook, step: steps.Compare) -> None:
        token, best, present = self.change(machine)
        voters = {r.id for r in best.members if not r.learner}
        asked = {m.current.member: m.corrupt for m in present if m.current}
        wrong = {i for i, corrupt in asked.items() if corrupt and i in voters}
        right = {i for i, corrupt in asked.items() if not corrupt and i in voters}
        if len(right) < queries.quorum(len(voters)) or (not wrong and right != voters):
            raise Refused("undecided")
        self.alarms[token] = self.alarms.get(token, set()) - {0} | wrong

    def do_Disarm(self, machine: Machine, hook: Hook, step: steps.Disarm) -> None:
        token, best, _ = self.change(machine)
        if step.alarm.member_id in {r.id for r in best.members}:
            raise Violation("disarmed the alarm of a current member")
        self.alarms.get(token, set()).discard(step.alarm.member_id)

    def do_Finish(self, machine: Machine, hook: Hook, step: steps.Finish) -> None:
        if step.generation.number not in self.confirmed:
            raise Violation("finished before it was confirmed")
        machine.finished = step.generation.number
        if step.generation.skip_backup:
            machine.retained.pop(step.generation.detail.previous_token, None)


# Histories build the same frozen values again and again, so cache them.
_once = functools.lru_cache(4096)
_unit, _facts, _releases = _once(Unit), _once(DiskFacts), _once(Releases)


def _having_done(unit: Unit, last_started: int, released_lock: int) -> Unit:
    if unit.progress.last_started == last_started and unit.progress.released_lock == released_lock:
        return unit
    return change_unit(unit, last_started=last_started, released_lock=released_lock)


@_once
def _dying(unit: Unit) -> Unit:
    return replace(unit, alive=False)


@_once
def _in_order(marks: frozenset[str]) -> tuple[str, ...]:
    return tuple(sorted(marks))


@functools.lru_cache
def _by_id(members: tuple[Record, ...]) -> dict[int, Record]:
    return {r.id: r for r in members}


@functools.lru_cache
def _voters(members: tuple[Record, ...]) -> tuple[frozenset[int], int]:
    """Return the voters' IDs and the size of their quorum."""
    voters = frozenset(r.id for r in members if not r.learner)
    return voters, queries.quorum(len(voters))


@_once
def _member(
    r: Record,
    corrupt: bool,
    healthy: bool = False,
    index: int = 0,
    ran: str = "",
    store: tuple[int, ...] = (),
    downgrading: bool = False,
) -> Member:
    urls = (r.url,), (r.url,) if r.started else ()
    shown = upgrade_record.version_of(ran), versions.dotted(store), downgrading and ran >= "3.6"
    return Member(r.id, r.name, *urls, r.learner, healthy, index, corrupt, *shown)


def _newest(machines: list[Machine]) -> Data:
    best = machines[0].current
    for machine in machines:
        if best is None or (machine.current and machine.current.index > best.index):
            best = machine.current
    assert best is not None
    return best


class Hook:
    """What one hook read at its start, and what it will write when it ends."""

    __slots__ = (
        "alone",
        "authorities",
        "bags",
        "dying",
        "epoch",
        "generation",
        "lead",
        "leaves",
        "me",
        "names",
        "prepared",
        "proposal",
        "published_no_quorum",
        "read_at",
        "restart_lock",
        "restored",
        "role_record",
        "unit",
        "upgrade",
        "view",
        "writes",
    )

    def __init__(self, world: World, unit: str):
        self.read_at = world.now
        self.lead = Leadership()
        self.lead.record_check(world.ask_lead(unit), world.now)  # before anything is read
        self.generation, self.proposal = world.generation, world.proposal
        self.restart_lock, self.upgrade = world.restart_lock, world.upgrade
        self.authorities, self.restored = world.authorities, world.restored
        self.role_record = world.role_record
        self.bags = dict(world.bags)
        if world.flaky:
            # Juju's agent serves a unit's databag as of its last relation-changed event.
            for name, bag in world.older.items():
                if name in self.bags and world.chance.random() < 0.2:
                    self.bags[name] = bag
        for name, bag in world.cached.get(unit, {}).items():
            if name in self.bags:
                self.bags[name] = bag
        self.names: dict[str, bool] = {}  # whether each unit in Juju's goal state is alive
        self.writes: dict[str, object] = {}
        self.alone = False  # nothing else happens until it ends
        self.dying = False  # its unit is being removed
        self.leaves = False  # this is a removal hook, not one that the charm scheduled
        self.epoch = 0
        self.view: View
        self.me = _unit(unit)  # its own record, flushed when the hook ends
        self.published_no_quorum = False
        self.prepared: tuple[str, ...] = ()  # from its last observation of the disk
        self.unit = unit


def rotations(authorities: dict[str, Authority]) -> tuple[Rotation, ...]:
    """Return the rotations in progress."""
    return tuple(each.rotation for each in authorities.values() if each.rotation)


def member_id(url: str, token: str) -> int:
    """Derive a member ID from URL and token, as etcd does. A second bootstrap gets the same ID."""
    return zlib.crc32(f"{url} {token}".encode())
