"""The simulated world: applications, their clusters and machines, and the truth about their data.

etcd's data is not simulated key by key. Every write creates a `State` whose parent is the state
before it. So restored data is real exactly if each replayed state is the child of the previous.
"""

from __future__ import annotations

import dataclasses
import itertools
import random
from typing import TYPE_CHECKING, Any

from backup.catalog.signing import Key, Keys
from etcd.changelog.auth import AuthState

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Iterable, Iterator

    from backup.catalog.manifest import Manifest
    from backup.remote.settings import RemoteSettings
    from cluster.model.generation import Generation
    from etcd.changelog.segment import Header
    from etcd.client.responses import KeyValue
    from simulation.backups.store import Bucket

START = 1_800_000_000.0
HOUR, DAY, WEEK = 3600.0, 86400.0, 7 * 86400.0
FOLDER = "prod-01234567/etcd"


class Violation(BaseException):
    """An invariant does not hold. This is no `Exception`, so that the charm cannot catch it."""


def require(holds: object, violation: str, detail: object = "") -> None:
    if not holds:
        raise Violation(f"{violation}: {detail}")


class Killed(BaseException):
    """The running process dies."""


@dataclasses.dataclass(frozen=True, eq=False)
class State:
    """The data after one write. A higher `number` means a later write."""

    number: int
    revision: int
    parent: State | None = dataclasses.field(repr=False)
    written_at: float = dataclasses.field(default=0.0, repr=False)

    def at(self, revision: int) -> State | None:
        """Return the state that this one had at a revision, or None."""
        state: State | None = self
        while state and state.revision > revision:
            state = state.parent
        return state if state and state.revision == revision else None

    def since(self, revision: int) -> list[State]:
        """Return the states after a revision that led to this one, oldest first."""
        found, state = [], self
        while state and state.revision > revision:
            found.append(state)
            state = state.parent
        return found[::-1]


@dataclasses.dataclass(frozen=True)
class Snapshot:
    """The truth about a database file.

    Attributes:
        deployment: identifies the application that took it.
        damaged: it is from a member whose data was wrong.
        mixed: changes of another history were replayed onto it.
    """

    state: State
    deployment: int
    cluster_id: int
    compacted: int
    auth: AuthState
    taken_at: float
    damaged: bool = False
    on_demand: bool = False
    mixed: bool = False


@dataclasses.dataclass(frozen=True)
class Changes:
    """The truth about a segment: its last state, and when it was finished."""

    header: Header
    state: State | None
    deployment: int
    ended: float


@dataclasses.dataclass
class Cluster:
    """An etcd cluster.

    Attributes:
        leader: the position of the leader among the application's machines.
        key: the election key.
        leases: the member that keeps each lease alive.
        damaged: the members whose data is wrong.
        blocked: it has been restored, and is not confirmed yet.
    """

    id: int
    head: State
    compacted: int = 0
    auth: AuthState = AuthState(1, False)  # noqa: RUF009 - it is immutable
    auth_changed_at: float = 0.0
    leader: int = 0
    key: KeyValue | None = None
    leases: dict[int, str] = dataclasses.field(default_factory=dict)
    alarm: bool = False
    damaged: frozenset[str] = frozenset()
    blocked: bool = False


@dataclasses.dataclass(eq=False)
class Application:
    """One deployment under the name `etcd`.

    Attributes:
        model: the start of its model's UUID.
        options: fields of the keeper's configuration.
        heir_of: the deployments whose backups it has restored or taken over, and its own.
        restored: the generation of its last restore from a backup.
        message: the result of the operator's last command.
        wrote_at: when it last wrote to the primary remote.
        remote: its primary remote, if that is not the one that the operator gives all others.
    """

    deployment: int
    model: str
    cluster: Cluster
    options: dict[str, Any]
    generation: Generation
    heir_of: frozenset[int]
    machines: list[Machine] = dataclasses.field(default_factory=list)
    restored: Generation | None = None
    restoring: bool = False
    down: bool = False
    message: str = ""
    wrote_at: float = 0.0
    remote: RemoteSettings | None = None

    @property
    def keys(self) -> Keys:
        return keys_of(self.deployment)


def keys_of(deployment: int) -> Keys:
    return Keys((Key(f"{deployment:08x}", f"{deployment:064x}", 0.0),))


@dataclasses.dataclass(eq=False)
class Machine:
    """A unit's machine.

    Attributes:
        root: a real directory for its snapshots and segments.
        disk: its state files. They hold values instead of bytes, which saves most of the time.
        skew: the error of its clock.
        suspended: the seconds that its monotonic clock has missed.
        tasks: the threads of its keeper, which run only when the history lets them.
    """

    name: str
    app: Application
    root: pathlib.Path
    disk: dict[str, Any] = dataclasses.field(default_factory=dict)
    config: Any = None
    skew: float = 0.0
    suspended: float = 0.0
    keeper: Any = None
    pace: Any = None
    local_snapshots: Any = None
    has_snapshots: bool = False
    archiver: Any = None
    tasks: dict[Any, Callable[[], None]] = dataclasses.field(default_factory=dict)

    def __post_init__(self) -> None:
        self.member = self.name.replace("/", "-")
        self.status_file = self.root / "etcd-keeper" / "status.json"
        self.data_root = self.root / "data"


class World:
    """Everything that exists in one history.

    Attributes:
        app: the production application. `other` is a second one that uses the same folder.
        machine: the machine whose code is running.
        files: the truth about each snapshot and segment, by its content.
        known_damaged: the backups whose comparison showed that they are damaged.
        tied: the backups for which no majority could vouch.
        unwanted: the backups that the operator asked to delete.
        replaced_at: when a restore or a takeover replaced each cluster.
        promised: the retention options under which each deployment's backups are kept.
        options_used: the values of each deployment's options that an heir may still apply.
        reverted: an application has gone back in time.
        skewed: a clock has been wrong.
        corrupted: an object has been damaged.
        disturbed: another fault has happened, and the keepers may not have recovered from it.
        tampered_at: when something last took objects from a store, or damaged one.
        commanding: an operator's command is running.
        secret: the fields of `backup-passphrase`, or None if the option is not set.
        requests: what the running step has asked of the stores. See `pace`.
    """

    def __init__(self, seed: int, root: pathlib.Path) -> None:
        self.random = random.Random(seed)
        self.root = root
        self.now = START
        self.trace: list[str] | None = None
        self._numbers = itertools.count(1)
        self.buckets: dict[str, Bucket] = {}
        self.files: dict[bytes, Any] = {}
        self.snapshots: dict[str, Snapshot] = {}  # by backup ID
        self.deployments: dict[str, Application] = {}  # by the token of each generation
        self.known_damaged: set[str] = set()
        self.tied: set[str] = set()
        self.unwanted: set[str] = set()
        self.replaced_at: dict[int, float] = {}
        self.promised: dict[int, tuple[str, float]] = {}
        self.options_used: dict[int, dict[str, set]] = {}
        self.reverted = self.skewed = self.corrupted = self.commanding = False
        self.disturbed = False
        self.tampered_at = 0.0
        self.secret: dict[str, str] | None = None
        self.folders: dict[str, Any] = {}  # see `records.read_folder`
        self.requests: list[str] = []
        self.last_verified: tuple[Manifest, Snapshot]
        self.app: Application
        self.other: Application | None = None
        self.machine: Machine
        self.on_request: Callable[[], None] | None = None
        self.on_change: Callable[[str, str, Bucket], None] = lambda *_: None

    def log(self, text: str) -> None:
        if self.trace is not None:
            self.trace.append(f"{self.now - START:8.0f} {self.machine.name} {text}")

    @property
    def is_calm(self) -> bool:
        """Whether no fault, present or past, excuses a keeper from its duties."""
        lasting = self.reverted or self.skewed or self.tampered_at or self.tied
        return not (self.disturbed or lasting or self.known_damaged)

    @property
    def running(self) -> list[Machine]:
        """The machines of both applications that are switched on."""
        apps = (each for each in (self.app, self.other) if each and not each.down)
        return [machine for each in apps for machine in each.machines]

    def visit(self, machines: Iterable[Machine] | None = None) -> Iterator[Machine]:
        """Make each machine, by default of production, the running one in turn."""
        for machine in self.app.machines if machines is None else machines:
            self.machine = machine
            yield machine

    def next_number(self) -> int:
        return next(self._numbers)

    def add_file(self, truth: Snapshot) -> bytes:
        """Return the content of a new snapshot file."""
        content = b"file %8d" % self.next_number()
        self.files[content] = truth
        return content

    def start_cluster(self, revision: int) -> Cluster:
        number = self.next_number()
        return Cluster(0xC000 + number, State(number, revision, None), compacted=revision)

    def write(self, count: int = 1, cluster: Cluster | None = None) -> None:
        cluster = cluster or self.app.cluster
        for _ in range(0 if cluster.alarm or cluster.blocked else count):
            head = cluster.head
            cluster.head = State(self.next_number(), head.revision + 1, head, self.now)

    def end_lease(self, cluster: Cluster, lease: int) -> None:
        cluster.leases.pop(lease, None)
        if cluster.key and cluster.key.lease == lease:
            cluster.key = None
            self.write(1, cluster)


class Clock:
    """The clocks of the running machine."""

    world: World

    def time(self) -> float:
        return self.world.now + self.world.machine.skew

    def time_ns(self) -> int:
        return int(self.time() * 1e9)

    def monotonic(self) -> float:
        return self.world.now - self.world.machine.suspended

    def sleep(self, seconds: float) -> None:
        self.world.now += seconds


CLOCK = Clock()
"""The clock of the history that is being played. It is also how the ports find the world."""
