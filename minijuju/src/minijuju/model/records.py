"""The controller's records, with one dataclass for each kind of entity.

`store.Store` saves them, and they may only be changed in its transactions. Field names are the
keys of the stored JSON, so renaming a field loses its data. Times are Unix seconds.
"""

import dataclasses
import hashlib
import time
from typing import Any
lazy import pathlib

ALIVE = "alive"
DYING = "dying"
DEAD = "dead"


@dataclasses.dataclass
class Status:
    """A status value as `juju status` shows it."""

    current: str = "unknown"
    message: str = ""
    since: float = dataclasses.field(default_factory=time.time)
    data: dict[str, Any] = dataclasses.field(default_factory=dict)


@dataclasses.dataclass
class Model:
    """A model. `sequences` holds the counters for unit, machine and other numbers."""

    name: str
    uuid: str
    index: int = 0
    """The zero-based index of the model's machine network."""
    created: float = dataclasses.field(default_factory=time.time)
    life: str = ALIVE
    config: dict[str, Any] = dataclasses.field(default_factory=dict)
    constraints: dict[str, str] = dataclasses.field(default_factory=dict)
    spaces: dict[str, str] = dataclasses.field(default_factory=dict)
    """The space of each subnet that is not in `alpha`."""
    agent_version: str = ""
    """The Juju version to imitate, as a key of `behaviour.BEHAVIOURS`."""
    ssh_keys: list[str] = dataclasses.field(default_factory=list)
    sequences: dict[str, int] = dataclasses.field(default_factory=dict)
    fails_reveal: bool = False
    """Whether `show-secret --reveal` cannot read the secret backend. This is an injected fault."""

    def next(self, sequence: str) -> int:
        """Return the next number of a sequence, starting at 0. Call this in a transaction."""
        number = self.sequences.get(sequence, 0)
        self.sequences[sequence] = number + 1
        return number


@dataclasses.dataclass
class Charm:
    """An uploaded charm revision. `directory` holds its unpacked files on the host."""

    url: str
    """The URL, in the form `local:NAME-REVISION`."""
    name: str
    revision: int
    directory: str
    sha256: str = ""


@dataclasses.dataclass
class Lease:
    """Which unit is an application's leader, and until when.

    `expiry` is set only while the leader's agent is disconnected.
    """

    holder: str = ""
    renewed: float = 0.0
    expiry: float | None = None


@dataclasses.dataclass
class Databag:
    """Relation data or leader settings. `version` increases when `data` changes."""

    data: dict[str, str] = dataclasses.field(default_factory=dict)
    version: int = 0
    in_scope: bool = False


@dataclasses.dataclass
class Application:
    """An application."""

    name: str
    charm_url: str
    charm_modified_version: int = 0
    """Incremented by each refresh and resource upload, to make the units run `upgrade-charm`."""
    force_units: bool = False
    subordinate: bool = False
    life: str = ALIVE
    created: float = dataclasses.field(default_factory=time.time)
    config: dict[str, Any] = dataclasses.field(default_factory=dict)
    """The values that the user set, converted to the options' types."""
    trust: bool = False
    exposed: bool = False
    base: str = "ubuntu@24.04"
    constraints: dict[str, str] = dataclasses.field(default_factory=dict)
    bindings: dict[str, str] = dataclasses.field(default_factory=dict)
    storage: dict[str, str] = dataclasses.field(default_factory=dict)
    """The directive `[pool,][count,][size]` for each storage name."""
    lease: Lease = dataclasses.field(default_factory=Lease)
    status: Status | None = None
    """The status that the leader set with `status-set --application`, if any."""
    destroy_storage: bool = False
    leader_settings: Databag = dataclasses.field(default_factory=Databag)


@dataclasses.dataclass
class Hook:
    """A hook, with the details that its environment variables need."""

    name: str
    """The full name, such as `install`, `db-relation-joined` or `data-storage-attached`."""
    relation: int | None = None
    remote_unit: str = ""
    remote_app: str = ""
    departing: str = ""
    storage: str = ""
    secret: str = ""
    secret_label: str = ""
    secret_revision: int | None = None

    @property
    def kind(self) -> str:
        """The name without its endpoint or storage prefix, such as `relation-joined`."""
        for family in ("relation", "storage"):
            subject = self.relation if family == "relation" else self.storage
            if subject not in (None, ""):
                return f"{family}-{self.name.rsplit('-', 1)[1]}"
        return self.name


@dataclasses.dataclass
class LocalRelation:
    """What a unit's charm has been told about a relation by the hooks that have run so far."""

    members: dict[str, int] = dataclasses.field(default_factory=dict)
    """For each joined remote unit, the databag version that `relation-changed` last announced."""
    app_version: int = 0
    changed_pending: str = ""
    """The remote unit whose `relation-changed` must run next, because it has just joined."""
    dropped: Relation | None = None
    """The relation without its databags, if the controller has dropped it."""
    departs: bool = False
    """Whether `relation-departed` runs for the members of the dropped relation."""
    reloaded: bool = False
    """Whether the agent has restarted since it entered the relation.

    It has then forgotten the remote application's name, and whether this is a peer relation.
    """


@dataclasses.dataclass
class AgentState:
    """The state of a unit's agent that survives a restart of the agent."""

    hook: Hook | None = None
    step: str = ""
    """The state of `hook`: `queued` (not started) or `pending` (running, failed or killed)."""
    context_id: str = ""
    """The last script's `JUJU_CONTEXT_ID`. After a restart, the agent kills processes with it."""
    deployed: bool = False
    installed: bool = False
    started: bool = False
    stopped: bool = False
    removed: bool = False
    leader: bool = False
    leader_settings_version: int | None = None
    """The version that `leader-settings-changed` last announced. An agent restart resets it."""
    status_set: bool = False
    config_hash: str = ""
    trust_hash: str = ""
    address_hash: str = ""
    relations: dict[int, LocalRelation] = dataclasses.field(default_factory=dict)
    storage: list[str] = dataclasses.field(default_factory=list)
    """The IDs of the storage instances whose `storage-attached` hook has finished."""
    secrets_seen: dict[str, int] = dataclasses.field(default_factory=dict)
    """The latest revision for which `secret-changed` has run, by secret ID."""
    secrets_obsolete: dict[str, list[int]] = dataclasses.field(default_factory=dict)
    """The revisions for which `secret-remove` has run, by secret ID."""
    charm_state: dict[str, str] = dataclasses.field(default_factory=dict)
    """The values that the charm stored with `state-set`."""
    occasions: dict[str, int] = dataclasses.field(default_factory=dict)
    """How often the awkward mode has considered each liberty, by its name and subject."""


@dataclasses.dataclass
class Unit:
    """A unit. `charm_url` is the revision that it runs, which can lag behind the application's."""

    name: str
    application: str
    number: int
    machine: str
    principal: str = ""
    life: str = ALIVE
    created: float = dataclasses.field(default_factory=time.time)
    workload: Status = dataclasses.field(
        default_factory=lambda: Status("waiting", "waiting for machine")
    )
    agent: Status = dataclasses.field(default_factory=lambda: Status("allocating"))
    """allocating, executing, idle, failed, rebooting, or error (shown as a workload status)."""
    charm_url: str = ""
    charm_modified_version: int = -1
    workload_version: str = ""
    resolved: str = ""
    """Set to `retry` or `no-retry` by `juju resolved`, until the agent acts on it."""
    ports: list[dict[str, Any]] = dataclasses.field(default_factory=list)
    """Opened ranges, with the keys `protocol`, `from`, `to` and `endpoint` ("" means all)."""
    force_at: float | None = None
    """The time at which a forced removal stops waiting for the agent."""
    destroy_storage: bool = False
    deleted_at_stop: bool = False
    """The controller deletes this dying unit as its `stop` hook begins."""
    state: AgentState = dataclasses.field(default_factory=AgentState)


@dataclasses.dataclass
class MachineRecord:
    """The controller's record of a machine. `machine.Machine` controls the actual container."""

    id: str
    hostname: str
    instance_id: str
    address: str = ""
    gateway: str = ""
    mac: str = ""
    """The MAC address of the machine's interface, known once the machine is up."""
    base: str = "ubuntu@24.04"
    life: str = ALIVE
    created: float = dataclasses.field(default_factory=time.time)
    keep: bool = False
    """Whether the machine stays while it waits for its first unit, as after `add-machine`."""
    wanted: str = "running"
    """`running`, or `stopped` if it was killed or shut down and must not be started again."""
    status: Status = dataclasses.field(default_factory=lambda: Status("pending"))
    """The instance status: pending, allocating, running, stopped or `provisioning error`."""
    agent: Status = dataclasses.field(default_factory=lambda: Status("pending"))
    """The agent status: pending, started, down or stopped."""
    zone: str = ""
    """The availability zone, or "" if none was requested."""
    constraints: dict[str, str] = dataclasses.field(default_factory=dict)
    ignores_reboots: bool = False
    """Whether `juju-reboot` only restarts the machine's agent. This is an injected fault."""


@dataclasses.dataclass
class Endpoint:
    """One end of a relation."""

    application: str
    name: str
    interface: str
    role: str
    """`provider`, `requirer` or `peer`."""
    implicit: bool = False


@dataclasses.dataclass
class Relation:
    """A relation. A peer relation has only one endpoint."""

    id: int
    endpoints: list[Endpoint]
    scope: str = "global"
    """`global` or `container`."""
    life: str = ALIVE
    created: float = dataclasses.field(default_factory=time.time)
    units: dict[str, Databag] = dataclasses.field(default_factory=dict)
    apps: dict[str, Databag] = dataclasses.field(default_factory=dict)
    suspended: bool = False

    @property
    def active(self) -> bool:
        """Whether the relation is neither dying nor suspended."""
        return self.life == ALIVE and not self.suspended

    @property
    def key(self) -> str:
        """The relation's key, such as `wordpress:db mysql:server` or `etcd:cluster`."""
        return " ".join(f"{end.application}:{end.name}" for end in self.endpoints)

    @property
    def peer(self) -> bool:
        """Whether this is a peer relation."""
        return len(self.endpoints) == 1

    def end(self, application: str) -> Endpoint:
        """Return this application's endpoint."""
        return next(end for end in self.endpoints if end.application == application)

    def other(self, application: str) -> Endpoint:
        """Return the endpoint that is not `application`'s, or the only one of a peer relation."""
        return next((e for e in self.endpoints if e.application != application), self.endpoints[0])

    def endpoint(self, application: str) -> Endpoint:
        """Return this application's endpoint."""
        return next(end for end in self.endpoints if end.application == application)

    def involves(self, application: str) -> bool:
        """Return whether this application has an endpoint in the relation."""
        return any(end.application == application for end in self.endpoints)


@dataclasses.dataclass
class Revision:
    """A revision of a secret, with its values in plain text.

    A value is any bytes. Those that are not UTF-8 are kept as `surrogateescape` decodes them.

    `expired_told` is the time at which `secret-expired` last ran for it, or 0.
    """

    number: int
    data: dict[str, str]
    checksum: str
    created: float = dataclasses.field(default_factory=time.time)
    expires: float | None = None
    expired_told: float = 0.0


@dataclasses.dataclass
class Consumer:
    """The revision of a secret that a unit tracks, and the unit's label for the secret."""

    revision: int
    label: str = ""


@dataclasses.dataclass
class Grant:
    """Permission for an application or unit to read a secret.

    The permission ends when `relation` is removed. For a user secret, `relation` is None.
    """

    target: str
    """The name of the application or unit that may read the secret."""
    relation: int | None = None


@dataclasses.dataclass
class Secret:
    """A secret. `owner` is an application, a unit, or "" for a user secret.

    `rotate_told` is the time of the last `secret-rotate` hook that left the secret still due for
    rotation. It is 0 if there has been no such hook.
    """

    id: str
    owner: str
    label: str = ""
    """The owner's label, or the name of a user secret."""
    description: str = ""
    rotate: str = "never"
    next_rotate: float | None = None
    rotate_told: float = 0.0
    auto_prune: bool = False
    created: float = dataclasses.field(default_factory=time.time)
    updated: float = dataclasses.field(default_factory=time.time)
    revisions: dict[int, Revision] = dataclasses.field(default_factory=dict)
    grants: list[Grant] = dataclasses.field(default_factory=list)
    consumers: dict[str, Consumer] = dataclasses.field(default_factory=dict)
    latest: int = 0


@dataclasses.dataclass
class StorageInstance:
    """A storage instance, such as `data/0`."""

    id: str
    name: str
    pool: str
    size: int
    """The size in MiB."""
    number: int = 0
    """The number in the filesystem's ID."""
    kind: str = "filesystem"
    owner: str = ""
    """The unit that it is attached to, also while attaching or detaching, or "" if detached."""
    machine: str = ""
    location: str = ""
    life: str = ALIVE
    attachment: str = ""
    """`attaching` (the host is preparing it), `attached`, `detaching`, or "" if detached."""
    attachment_lost: bool = False
    """Whether the controller has deleted the attachment, although the agent still lists it."""
    remove_after_detach: bool = False
    directory: str = ""
    """The host directory of a detachable instance, or "" if it is on the machine's own disk."""
    since: float = dataclasses.field(default_factory=time.time)

    @property
    def detachable(self) -> bool:
        """Whether the instance outlives its unit."""
        return bool(self.directory)


def sha384(path: pathlib.Path) -> str:
    """Return the hexadecimal SHA-384 of a file, which is Juju's fingerprint of a resource."""
    digest = hashlib.sha384()
    with path.open("rb") as file:
        while block := file.read(1 << 20):
            digest.update(block)
    return digest.hexdigest()


@dataclasses.dataclass
class Resource:
    """The uploaded file of an application's resource. Its key in the table is `APP/NAME`."""

    application: str
    name: str
    revision: int
    path: str
    """The path of the stored copy on the host."""
    sha384: str
    size_bytes: int
    created: float = dataclasses.field(default_factory=time.time)


@dataclasses.dataclass
class Task:
    """An action or command on one unit or machine. Tasks and operations share an ID counter."""

    id: str
    operation: str
    receiver: str
    """The unit's name, or the machine's ID for `exec --machine`."""
    name: str
    """The action's name, or `juju-exec` for a command."""
    params: dict[str, Any] = dataclasses.field(default_factory=dict)
    status: str = "pending"
    """pending, running, completed, failed, cancelled, aborting, aborted or error."""
    message: str = ""
    results: dict[str, Any] = dataclasses.field(default_factory=dict)
    log: list[tuple[float, str]] = dataclasses.field(default_factory=list)
    enqueued: float = dataclasses.field(default_factory=time.time)
    started: float | None = None
    completed: float | None = None
    parallel: bool = False
    execution_group: str = ""

    @property
    def done(self) -> bool:
        """Whether the task has reached a final status."""
        return self.status in ("completed", "failed", "cancelled", "aborted", "error")


@dataclasses.dataclass
class Operation:
    """The tasks that one `juju run` or `juju exec` created."""

    id: str
    summary: str
    tasks: list[str] = dataclasses.field(default_factory=list)
    enqueued: float = dataclasses.field(default_factory=time.time)
