"""The planner's input: an immutable picture of Juju, etcd and this unit's disk.

The hook builds a `View` and `plan` reads it. `unit_record` has the part that the units publish.
"""

from __future__ import annotations

import enum
import functools
from typing import TYPE_CHECKING, ClassVar, NamedTuple

import msgspec
from msgspec import structs

import records
from cluster.model import versions
from cluster.model.mode import Mode, Stage, derive
from cluster.model.role_record import RoleRecord
from cluster.model.rotation_record import Overlap
from cluster.model.unit_record import DiskFacts, Fault, RestartLock, StoredMembers, Unit

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.model.generation import Generation, SourceDetail
    from cluster.model.repair import Repair
    from cluster.model.rotation_record import Rotation
    from cluster.model.upgrade_record import Upgrade


class KnownVoters(msgspec.Struct, frozen=True):
    """The voters of a cluster, as one unit last saw them.

    Attributes:
        voters: sorted unit names.
        token: the cluster's token, "" if unknown.
    """

    voters: tuple[str, ...] = ()
    token: str = ""


class RebootRequest(msgspec.Struct, frozen=True):
    """The operator's last request to reboot the machines; see `cluster.analysis.reboots`.

    Attributes:
        generation: the number of the committed generation at that time.
        units: the units at that time.
        boots: the `Boot.id` of each of those units, except for the `unreported` ones.
        id: a random ID of this request.
        unreported: the units whose `Boot.id` has not reached the Juju leader yet.
    """

    generation: int
    units: tuple[str, ...]
    boots: tuple[str, ...]
    id: str = ""
    unreported: tuple[str, ...] = ()

    @classmethod
    def create(cls, generation: int, units: Sequence[Unit], request_id: str) -> RebootRequest:
        """Return a request to reboot the machines of these units."""
        names = tuple(unit.name for unit in units)
        return cls(generation, names, (), request_id, unreported=names).with_boots(units)

    def with_boots(self, units: Sequence[Unit]) -> RebootRequest:
        """Return the request with the boots of those `unreported` units that now report one."""
        known = {u.name: u.boot.id for u in units if u.name in self.unreported and u.boot.id}
        unreported = tuple(name for name in self.unreported if name not in known)
        return structs.replace(self, boots=(*self.boots, *known.values()), unreported=unreported)

    def covers(self, unit: str, boot: str) -> bool:
        """Return whether the unit's machine must reboot, given the ID of its current boot."""
        return boot in self.boots or unit in self.unreported


class Fenced(msgspec.Struct, frozen=True):
    """The reason why this unit stopped its own etcd: it found a newer cluster running.

    The newer cluster is a later generation, which a restore or a recovery started.

    Attributes:
        number: the newer generation's number, or 0 if none was found.
        where: a peer URL that serves the generation, "" if unknown. If a standby has replaced the
            cluster, this is `STANDBY` and its name, and `number` is this cluster's own.
        order: in that case, the label of the standby's order.
    """

    STANDBY: ClassVar[str] = "standby "
    number: int = 0
    where: str = ""
    order: str = ""


class Alarm(msgspec.Struct, frozen=True):
    """An armed alarm; `kind` is NOSPACE or CORRUPT."""

    member_id: int
    kind: str


UNATTRIBUTED_CORRUPT = Alarm(0, "CORRUPT")
"""The alarm that etcd raises when members' data differs and it cannot tell which is wrong.

Before 3.6, etcd cannot attribute the difference to any follower, because the hash responses carry
no member ID.
"""


class PeerPort(enum.Enum):
    """What a connection to a member's peer port shows. Only status messages depend on it."""

    UNREACHABLE = "unreachable"  # the machine does not respond, or the port was not checked
    CLOSED = "closed"  # the machine refuses the connection, so etcd is not running
    SILENT = "silent"  # the machine accepts the connection, but etcd does not handle it
    OPEN = "open"  # etcd handles the connection


class Member(records.Redacted, records.PartlyCompared, frozen=True):
    """One member, from etcd's member list and a status request to its endpoint.

    Attributes:
        name: "" until the member has started for the first time.
        client_urls: empty until the member has started for the first time.
        healthy: it knows a leader and, if it is a voter, served a linearizable read in time.
        raft_index: its last raft index, 0 if it did not respond.
        corrupt: it has a CORRUPT alarm.
        version: its etcd version, such as `3.5.16`; "" if it did not respond.
        storage_version: the oldest version that can read its data, such as `3.6.0`; "" before 3.6.
        downgrading: it reports that a downgrade is enabled. Always false before 3.6.
        size: database size in bytes, 0 if it did not respond. Comparisons ignore it, because any
            write may change it.
        stalled: it reports its status and knows a leader, but served no read in time.
        diverged: its data differs from that of a majority of the voters.
        peer_port: checked only for a voter that did not report its status.
        clock_ahead: its certificate is not valid yet. Checked only if `peer_port` is open.
        defragmenting: it is not healthy, because its keeper has taken it away from clients.
        transfers: identifies the databases that raft leaders have sent it since its etcd started,
            "" for none. Read only if `alarms.is_any_data_suspect`.
    """

    REDACTED = ("size",)
    NOT_COMPARED = ("size",)

    id: int
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...] = ()
    learner: bool = False
    healthy: bool = False
    raft_index: int = 0
    corrupt: bool = False
    version: str = ""
    storage_version: str = ""
    downgrading: bool = False
    size: int = 0
    stalled: bool = False
    diverged: bool = False
    peer_port: PeerPort = PeerPort.UNREACHABLE
    clock_ahead: bool = False
    defragmenting: bool = False
    transfers: str = ""


class Link(NamedTuple):
    """The path from one member to another member's peer port.

    Attributes:
        source: the ID of the member that connects.
        target: the ID of the member that listens.
        observed: the source's metrics were read, so a working link would have been seen.
    """

    source: int
    target: int
    observed: bool = True


class Service(enum.Enum):
    """The state of this unit's etcd service in systemd."""

    ABSENT = "absent"  # etcd is not installed yet
    STOPPED = "stopped"
    RUNNING = "running"
    FAILED = "failed"  # exited with an error, or keeps restarting


class Disk(msgspec.Struct, frozen=True):
    """This unit's data root.

    Attributes:
        token: the generation token in the stamp, which is the charm's identity file for
            `current/`. It is None if there is no data. A stamp without a write-ahead log is left
            from an unfinished bootstrap or join, and does not count as data.
        prepared: tokens under `prepared/`.
        retained: tokens under `kept/`.
        facts: the raft position and revision of `current/`, None if they were not read or there is
            no data.
        broken: why etcd cannot use `current/`, such as a corrupt database, a damaged WAL or a
            removed member. "" if no problem is known.
        differs: the number of peers whose data differs from this member's, if etcd exited for that
            reason.
        finished: number of the newest generation for which `Finish` has run on this unit.
        member: the member name in the stamp. It is another unit's name if that unit's storage was
            attached here.
        fenced: the newer generation that this unit found running, which made it stop etcd on
            `current/`.
        blocks_clients: client access to `current/` is blocked until `Open`.
        wal_damaged: `broken` is due to the write-ahead log, so the database file may be intact.
        full: a message that names the disk if it has too little space for etcd to run, or "".
        unchecked_copy: the data came from the raft leader, and has not matched that of every other
            voter since.
        checked_transfers: the value of `Member.transfers` when the data last matched.
        foreign: `current/` has the stamp of `token`, but not the data that was stamped. `broken`
            says why. Only an operator may choose such data for a recovery.
        stray: if there is no data, a folder in which an operator has left some. Otherwise "".
        stored: the members according to `current/`. Read only before the first generation.
    """

    token: str | None = None
    prepared: tuple[str, ...] = ()
    retained: tuple[str, ...] = ()
    facts: DiskFacts | None = None
    broken: str = ""
    differs: int = 0
    finished: int = 0
    member: str = ""
    fenced: Fenced = Fenced()
    blocks_clients: bool = False
    wal_damaged: bool = False
    full: str = ""
    unchecked_copy: bool = False
    checked_transfers: str = ""
    foreign: bool = False
    stray: str = ""
    stored: StoredMembers | None = None


class Etcd(msgspec.Struct, frozen=True):
    """The cluster as this unit's client sees it.

    Attributes:
        members: the linearizable member list, None if no quorum of the committed generation
            responds. Responses from any other cluster are ignored.
        cluster_id: None if no quorum responds.
        leader: member ID of the raft leader, None if there is none.
        local_id: member ID of the local etcd, None if it does not respond.
        stale: the local etcd must restart to pick up a change of configuration or trusted CAs.
        clock_skewed: the other members' certificates are not valid by this machine's clock.
        ca_valid_from: when the cluster's CAs become valid, if that is in the future. Otherwise 0.
        failure: why the local etcd exited although its data is usable, "" if it did not.
        installed: the etcd version installed on this unit, "" if unknown.
        fault: what the keeper reports about the local member.
        unverified_links: the links between learners and voters that are not known to work.
        disputed: the members' revisions differ, and no majority agrees.
        held: the local etcd is on hold: it rejects every client, including the charm. Only
            `service` and `stale` are observed then.
        other_cluster: an endpoint at which another cluster responded while this one did not.
        large_packets_lost: the units to or from which only small packets pass. Checked only while
            a member is unhealthy.
    """

    service: Service = Service.ABSENT
    members: tuple[Member, ...] | None = None
    cluster_id: int | None = None
    leader: int | None = None
    local_id: int | None = None
    stale: bool = False
    alarms: tuple[Alarm, ...] = ()
    clock_skewed: bool = False
    ca_valid_from: float = 0.0
    failure: str = ""
    installed: str = ""
    fault: Fault = Fault.NONE
    unverified_links: tuple[Link, ...] = ()
    disputed: bool = False
    held: bool = False
    other_cluster: str = ""
    large_packets_lost: tuple[str, ...] = ()


class Policy(msgspec.Struct, frozen=True):
    """The operator's choices and the planner's timeouts. Times are in seconds.

    Attributes:
        bootstrap_wait: how long the leader waits for planned units before it bootstraps without
            them.
        learner_deadline: how long a learner may make no progress before it is removed. The time to
            receive the database is added.
        prepare_deadline: how long units may take to prepare a proposal.
        prepare_lag: how much longer the other units may take to prepare a proposal once the first
            unit has prepared it. If the first unit needed more time than this, the others get that
            much extra time instead.
        confirm_deadline: how long a committed restore may take to become healthy. The time to read
            its database is added.
        queue_wait: how long a joining unit waits for each unit ahead of it in the queue.
        quorum_wait: how long a quorum may fail to respond before it counts as lost.
        reboot_delay: how long apt or a needed backup may hold up a round of reboots.
        reboot_start: how long a unit that has asked Juju for a reboot may still run hooks before
            it ends the round. Another charm's hook can delay the reboot.
        reboot_wait: how long a reboot may take before the status calls the machine overdue.
        join_limit: how often in an hour a unit may fail to join, or have its data replaced.
        recover_quorum_loss: recover from a surviving disk automatically.
        recover_total_loss: recover from the newest stored data automatically.
        recover_nospace: the keeper frees space and disarms NOSPACE automatically.
        upgrades: which upgrades start automatically: `patch`, `minor` (and patch) or `none`.
        take_over: wait for a takeover instead of bootstrapping a cluster.
        paused: the charm must not act on its own initiative; see `cluster.pause`.
        standby: wait for a promotion instead of bootstrapping a cluster.
    """

    bootstrap_wait: float = 90.0
    learner_deadline: float = 900.0
    prepare_deadline: float = 3600.0
    prepare_lag: float = 300.0
    confirm_deadline: float = 300.0
    queue_wait: float = 30.0
    quorum_wait: float = 60.0
    reboot_delay: float = 1800.0
    reboot_start: float = 120.0
    reboot_wait: float = 600.0
    join_limit: int = 3
    recover_quorum_loss: bool = False
    recover_total_loss: bool = False
    recover_nospace: bool = True
    upgrades: str = "patch"
    take_over: bool = False
    paused: bool = False
    standby: bool = False

    @property
    def wanted_stage(self) -> Stage:
        """The stage that the options give to an application that has stored nothing."""
        if self.standby:
            return Stage.STANDBY
        return Stage.BEFORE_TAKEOVER if self.take_over else Stage.NO_CLUSTER


class Releases(msgspec.Struct, frozen=True):
    """The etcd releases on a machine. Each is named like `3.5.16-0123456789ab`, or "" for none.

    Attributes:
        active: the release that etcd runs at its next start.
        offered: the release in the resource, or else the package, or else the bundled release
            for the cluster's data. That is never older than `versions.DEFAULT_MINOR`.
        previous: the release that ran before `active`, while it is retained.
        data: the cluster version in this unit's data, such as `3.5`. Read only during an upgrade,
            and before the unit's first start.
        size: this unit's database size in bytes. Read only during an upgrade.
        served: this unit is serving a release to other units.
        bundled: the releases that the charm includes, oldest first. Empty if the operator has
            selected the distribution's package.
        packaged: `offered` is the distribution's package.
        marked_removed: IDs of the members that this unit's database also lists as removed. Read
            only on etcd 3.5; see `cluster.upgrade.preflight`.
    """

    active: str = ""
    offered: str = ""
    previous: str = ""
    data: str = ""
    size: int = 0
    served: bool = False
    bundled: tuple[str, ...] = ()
    packaged: bool = False
    marked_removed: tuple[int, ...] = ()

    @property
    def staged(self) -> str:
        """`offered`, unless it is active, or is an earlier patch that an older charm bundles."""
        older = self.offered in self.bundled and versions.is_later_patch(self.active, self.offered)
        return "" if older or self.offered == self.active else self.offered


class View(msgspec.Struct, frozen=True, dict=True):
    """Everything that `plan` may use.

    Attributes:
        me: this unit's name.
        leader: this unit is the Juju leader for at least the next 30 s.
        now: wall-clock time in seconds.
        ready: this unit has the package, certificates and configuration to start etcd.
        dying: Juju is removing this unit.
        planned: the number of units that Juju plans.
        units: all units known to Juju or to the peer relation, including this one.
        generation: the committed generation.
        proposal: the next generation, while a restore or recovery is being prepared.
        fresh_token: a random token for a new generation. The planner cannot make one, as it is
            pure.
        timers: the wall-clock start time of each running timer; see `Plan.timers`. The caller
            stores them between hooks.
        recover: the unit whose data an operator has chosen with `recover`, or None.
        downgrade: the operator asks for the route of a downgrade.
        newest_backup: the newest stored data, with `first_revision` set to the highest
            revision that any backup records. None if there is none or the remote was not checked.
        bootstrap_blocker: why no cluster may start empty or from a surviving disk, judging by the
            backups on the remote. It is "" if they give no such reason.
        old_members_serving: reachable members of an earlier generation that are still serving.
            Checked only while the committed generation is unconfirmed.
        published_no_quorum: `ClusterReport.no_quorum` is set in the databag that other units can
            read. A change made in this hook is visible to them only after the hook ends.
        upgrade: the leader's record of the last upgrade, None before the first.
        expiring_cas: which of the cluster's CAs (`peer`, `client`) are due for renewal. Only the
            Juju leader checks this.
        overlap: how long clients have to start trusting a new CA.
        initial_members_started: every initial member of the unconfirmed generation is running and
            has been part of a quorum, according to its peer port. Only the Juju leader checks
            this.
        balanced: a load balancer is related.
        repairs: the cluster's automatic repairs, newest first.
        order_problem: why this primary could not look for a promotion order. It is "" if it has
            looked, or need not look; see `data_gate.needs_order_check`.
        reboot_request: the last request to reboot the machines, None if it was cancelled.
    """

    me: str
    leader: bool
    now: float
    ready: bool
    dying: bool
    planned: int
    units: tuple[Unit, ...]
    generation: Generation | None
    proposal: Generation | None
    disk: Disk
    etcd: Etcd
    fresh_token: str
    timers: tuple[tuple[str, float], ...] = ()
    recover: str | None = None
    policy: Policy = Policy()
    restart_lock: RestartLock = RestartLock()
    newest_backup: SourceDetail | None = None
    bootstrap_blocker: str = ""
    old_members_serving: tuple[str, ...] = ()
    published_no_quorum: bool = False
    upgrade: Upgrade | None = None
    releases: Releases = Releases()
    rotations: tuple[Rotation, ...] = ()
    expiring_cas: tuple[str, ...] = ()
    overlap: Overlap = msgspec.field(default_factory=Overlap)
    initial_members_started: bool = False
    balanced: bool = False
    repairs: tuple[Repair, ...] = ()
    role_record: RoleRecord = msgspec.field(default_factory=RoleRecord)
    order_problem: str = ""
    downgrade: bool = False
    reboot_request: RebootRequest | None = None

    @functools.cached_property
    def mode(self) -> Mode:
        """The application's mode."""
        return derive(
            *(self.role_record, self.generation, self.proposal, self.upgrade),
            rotations=self.rotations,
            units=self.units,
            lock=self.restart_lock,
            overdue=self.is_confirm_overdue,
            defragmenting=any(member.defragmenting for member in self.etcd.members or ()),
            reported=[unit.cluster.replaced_by for unit in self.units],
            wanted=self.policy.wanted_stage,
            paused=self.policy.paused,
        )

    @property
    def is_confirm_overdue(self) -> bool:
        """Whether a new cluster is still not confirmed as healthy after its timeout."""
        record = self.generation
        return record is not None and record.is_overdue(self.policy.confirm_deadline, self.elapsed)

    @property
    def application(self) -> str:
        """The application's name."""
        return self.me.rpartition("/")[0]

    def unit(self, name: str) -> Unit | None:
        """Return the unit with this name, or None if it is unknown."""
        for unit in self.units:
            if unit.name == name:
                return unit
        return None

    def elapsed(self, key: str) -> float:
        """Return the seconds since the timer `key` started, or 0 if it is not running."""
        for situation, began in self.timers:
            if situation == key:
                return max(0.0, self.now - began)
        return 0.0
