"""The record that each unit publishes about itself in the peer relation.

`Unit` says which unit it is and where. The rest is in *reports*, one for each source of facts, so
that a writer replaces one report and a reader can be given just one. All reports share one flat
JSON object in the databag. A field's name is its key there, unless `relations.peer.schema` gives
another, so no two reports may have a field of the same name.
"""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING, NamedTuple

import msgspec

import records

if TYPE_CHECKING:
    from cluster.model.generation import Generation


class DiskFacts(records.PartlyCompared, frozen=True, order=True):
    """The raft position and revision of a data directory. A greater instance has newer data.

    `term` and `index` are the last in the log. Comparisons ignore `size`, the database's bytes.
    """

    NOT_COMPARED = ("size",)

    term: int
    index: int
    revision: int
    size: int = 0


class StoredMembers(msgspec.Struct, frozen=True):
    """The members of a cluster, as a stopped member's data lists them. IDs are hexadecimal.

    Attributes:
        own: the ID of that member.
        names: the ID and the name of each voter.
    """

    own: str
    names: tuple[tuple[str, str], ...] = ()


class Failure(NamedTuple):
    """A failure that a unit reports to its peers.

    `of` names what failed: a generation token, an options fingerprint or an upgrade number.
    """

    of: str
    reason: str


class RestartLock(msgspec.Struct, frozen=True):
    """The restart lock. The Juju leader grants it to one unit at a time.

    Attributes:
        unit: the unit that holds the lock, "" if none does.
        number: increases with every grant; 0 before the first.
    """

    unit: str = ""
    number: int = 0

    def is_held_by(self, unit: Unit) -> bool:
        """Return whether the unit was granted the lock and has not released it yet."""
        return unit.name == self.unit and unit.progress.released_lock < self.number


class RebootObstacle(enum.Enum):
    """What keeps a machine from rebooting; see `cluster.analysis.reboots`. Values are stored."""

    NOT_REBOOTED = "not-rebooted"  # the unit has asked Juju, and the machine is still up
    CONTAINERS = "containers"  # Juju would stop the machine's containers, and then not reboot
    OLD_JUJU = "old-juju"  # Juju would only restart its agent
    UNATTENDED_UPGRADES = "unattended-upgrades"
    DPKG = "dpkg"
    INTERRUPTED_DPKG = "interrupted-dpkg"  # a new kernel may be only half installed
    BACKUP = "backup"

    @property
    def is_lasting(self) -> bool:
        """Whether waiting cannot help."""
        return self in (RebootObstacle.CONTAINERS, RebootObstacle.OLD_JUJU)


class RebootFailure(msgspec.Struct, frozen=True):
    """Why a unit has ended a round of reboots. `request` is the round's `RebootRequest.id`."""

    request: str
    cause: RebootObstacle


class Boot(msgspec.Struct, frozen=True):
    """The current boot of a unit's machine.

    Attributes:
        id: a random ID that changes when the machine reboots, "" if the unit has published none.
        outdated: updated packages ask for a reboot.
        obstacle: what keeps this machine from rebooting. Unless the obstacle is lasting, it is
            reported only while a request covers this boot.
        needs_backup: the unit's keeper reports that a backup is needed at once.
    """

    id: str = ""
    outdated: bool = False
    obstacle: RebootObstacle | None = None
    needs_backup: bool = False


class Ahead(msgspec.Struct, frozen=True):
    """A unit's evidence that Juju's generation record has gone back in time.

    Attributes:
        latest: the highest generation number that its machine or its disk has seen committed.
        token: the token of its last data that was open to clients, or "" if it has none.
        number: the generation of that data.
        first_revision: the revision at which that generation started, 0 if unknown.
    """

    latest: int
    token: str = ""
    number: int = 0
    first_revision: int = 0

    def outdates(self, record: Generation | None) -> bool:
        """Return whether the record is older than this evidence, with clients' data at stake."""
        if record is None:
            return bool(self.token)
        if self.latest > record.number:
            return bool(self.token or record.last_served[0])
        # An outdated leader has given this data's number to another generation.
        return self.number == record.number and self.token != record.token


class ReleaseOffer(msgspec.Struct, frozen=True):
    """An etcd release that a unit serves as a tarball to joining units.

    Attributes:
        release: the release name; see `Releases`.
        url: the download URL. It requires a certificate from the peer CA.
        size: size of the tarball in bytes.
    """

    release: str
    url: str
    size: int
    sha256: str


class Fault(enum.Enum):
    """What a unit has found wrong with its own running member."""

    NONE = "none"
    HUNG = "hung"  # serves no reads and makes no progress
    SLOW_DISK = "slow-disk"  # serves no reads because it waits for its disk
    BUSY = "busy"  # serves no reads while it catches up, defragments or hashes
    DIVERGED = "diverged"  # its data differs from that of a majority
    DISPUTED = "disputed"  # members hold different data, and no majority agrees


class DiskReport(msgspec.Struct, frozen=True):
    """A unit's data root. Each observation derives it from `Disk` alone.

    Attributes:
        token: generation token of the data in its `current/`, None if it has no data.
        member: the member name that is stored with its data; see `Disk.member`.
        prepared: token of data that is ready on its disk but not yet started. The proposal's token
            takes precedence over the committed generation's.
        retained: token of the data that the committed generation replaced, if the unit retains it.
        facts: the raft position and revision of its data. They are published only while the
            cluster has no quorum.
        broken: etcd cannot use the data in its `current/`.
        disk_full: see `Disk.full`.
        foreign, unchecked_copy, checked_transfers, stored: see `Disk`.
    """

    token: str | None = None
    member: str = ""
    prepared: str | None = None
    retained: str = ""
    facts: DiskFacts | None = None
    broken: bool = False
    disk_full: bool = False
    foreign: bool = False
    unchecked_copy: bool = False
    checked_transfers: str = ""
    stored: StoredMembers | None = None


class EtcdReport(msgspec.Struct, frozen=True):
    """A unit's own etcd process, as last observed. The rules for restarts read it.

    Attributes:
        started: it responded to its last check.
        stale: it must restart to pick up a change of configuration or trusted CAs.
        registered_peer_url: its peer URL in the last member list that it saw, "" before the first.
        cut_off: it cannot dial a member that other members can reach.
        fault: what is wrong with it.
        hung_restarts: how often it hung and was restarted within the last hour.
    """

    started: bool = False
    stale: bool = False
    registered_peer_url: str = ""
    cut_off: bool = False
    fault: Fault = Fault.NONE
    hung_restarts: int = 0


class ClusterReport(msgspec.Struct, frozen=True):
    """What a unit knows of the whole cluster. The leader reads it before it replaces the cluster.

    Attributes:
        known_token: token of the generation that the unit knew as committed when it published this
            record. If a newer generation has been committed since then, this record is out of
            date.
        no_quorum: it has not reached a quorum for longer than `Policy.quorum_wait`. A unit
            without data does not join until it has cleared this flag in its databag.
        voters: the voters that it last published; see `queries.voters_to_publish`.
        voters_of: token of the cluster that `voters` describes.
        ahead: set while its machine or its disk is ahead of the generation record.
        replaced_by: the label of the last promotion order that it has found, or "".
        takeover: the phase of a takeover that it has seen, and why it cannot join, if there is a
            reason. See `cluster.takeover.rules`.
    """

    known_token: str = ""
    no_quorum: bool = False
    voters: tuple[str, ...] = ()
    voters_of: str = ""
    ahead: Ahead | None = None
    replaced_by: str = ""
    takeover: Failure | None = None


class ProgressReport(msgspec.Struct, frozen=True):
    """What the planner's steps have done on a unit. No observation can recover this.

    Attributes:
        last_started: number of the newest generation that it has ever started, 0 for none. This
            outlives the data, so a unit with a wiped disk cannot bootstrap a second time.
        released_lock: number of the last `RestartLock` that it has released.
        joins: its attempts to join within the last hour, since it was last a voter.
        failure: why it could not prepare or start a generation.
        reboot_failure: the last round of reboots that it has ended. This outlives a reboot by
            hand, which must not make the round continue.
    """

    last_started: int = 0
    released_lock: int = 0
    joins: int = 0
    failure: Failure | None = None
    reboot_failure: RebootFailure | None = None

    def failure_of(self, token: str) -> Failure | None:
        """Return why the unit could not prepare or start the generation `token`, or None."""
        return self.failure if self.failure and self.failure.of == token else None


class InstalledReport(msgspec.Struct, frozen=True):
    """The etcd releases of a unit that has data. Each observation derives it from `Releases`.

    Attributes:
        release: the release that its data was started or prepared with, "" if it has no data.
        staged: the release that is attached but not yet running there, "" for none.
        previous_release: the release that it can roll back to.
        bundled, marked_removed: see `Releases`.
    """

    release: str = ""
    staged: str = ""
    previous_release: str = ""
    bundled: tuple[str, ...] = ()
    marked_removed: tuple[int, ...] = ()


class RolloutReport(msgspec.Struct, frozen=True):
    """What the steps of `cluster.upgrade` have done on a unit.

    Attributes:
        checked_upgrade: number of the last upgrade whose dry run passed on this unit.
        upgrade_failure: the number of an upgrade whose release failed on this unit, and the
            reason. The release failed either in the dry run or when etcd started.
        requested_release: the release that it requests from the members before it joins, or "".
        release_offer: the release that it serves to other units.
    """

    checked_upgrade: int = 0
    upgrade_failure: Failure | None = None
    requested_release: str = ""
    release_offer: ReleaseOffer | None = None


class ConfigReport(msgspec.Struct, frozen=True):
    """The options of a unit's etcd. `hook.context.config_rollout` uses it, and no rule does.

    Attributes:
        options: fingerprint of the options that its etcd was last started with.
        rejected_options: options that etcd rejected on that unit.
        rejected_names: the options at fault, or () if any changed option may be.
    """

    options: str = ""
    rejected_options: Failure | None = None
    rejected_names: tuple[str, ...] = ()


class TlsReport(msgspec.Struct, frozen=True):
    """A unit's progress in a CA rotation. Only the old and new CAs of a rotation are listed.

    Attributes:
        trusted_cas: short fingerprints of the CAs that its running etcd trusts.
        presented_cas: short fingerprints of the CAs that signed the certificates that it presents.
    """

    trusted_cas: tuple[str, ...] = ()
    presented_cas: tuple[str, ...] = ()


class Unit(msgspec.Struct, frozen=True):
    """One unit of the application, as Juju and the unit's databag describe it.

    Attributes:
        alive: Juju lists the unit and is not removing it.
        peer_url: None until the unit is installed and has its certificates.
        client_url: published together with `peer_url`.
        http_port: the port on the host of `client_url` that serves HTTP, or 0 if that URL does.
        member_id: ID of its running member, None if etcd is not running there.
        zone: its machine's availability zone, "" if it has none or has not published it.
        boot: the current boot of its machine.
    """

    name: str
    alive: bool = True
    peer_url: str | None = None
    client_url: str | None = None
    http_port: int = 0
    member_id: int | None = None
    zone: str = ""
    boot: Boot = Boot()
    disk: DiskReport = DiskReport()
    etcd: EtcdReport = EtcdReport()
    cluster: ClusterReport = ClusterReport()
    progress: ProgressReport = ProgressReport()
    installed: InstalledReport = InstalledReport()
    rollout: RolloutReport = RolloutReport()
    config: ConfigReport = ConfigReport()
    tls: TlsReport = TlsReport()


REPORTS: dict[str, type[msgspec.Struct]] = {
    "disk": DiskReport,
    "etcd": EtcdReport,
    "cluster": ClusterReport,
    "progress": ProgressReport,
    "installed": InstalledReport,
    "rollout": RolloutReport,
    "config": ConfigReport,
    "tls": TlsReport,
}
"""The class of each report, by its field in `Unit`."""
