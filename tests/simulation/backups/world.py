"""The simulated world: a clock, stores, clusters, applications and their machines.

etcd's data is not simulated key by key. Every write creates a `State` whose parent is the state
before it. So restored data is real exactly if each replayed state is the child of the previous.
"""

from __future__ import annotations

import dataclasses
import itertools
import random
from typing import TYPE_CHECKING, Any

from backup.catalog.signing import Key, Keys
from backup.remote import lsjson
from backup.remote.error_map import Kind, RemoteError
from backup.remote.settings import RemoteSettings

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

START = 1_800_000_000.0
BUCKET = RemoteSettings(config="[s]\ntype = s3\n", path="s:bucket")
SECOND_BUCKET = RemoteSettings(config="[s]\ntype = s3\n", path="s:copies")
SHARE = RemoteSettings(config="", path="/share")


class Violation(BaseException):
    """An invariant does not hold. This is no `Exception`, so that the charm cannot catch it."""


class Killed(BaseException):
    """The running process dies."""


@dataclasses.dataclass(frozen=True, eq=False)
class State:
    """The data after one write. A higher `number` means a later write."""

    number: int
    revision: int
    parent: State | None = dataclasses.field(repr=False)

    def at(self, revision: int) -> State | None:
        """Return the state that this one had at a revision, or None."""
        state: State | None = self
        while state and state.revision > revision:
            state = state.parent
        return state if state and state.revision == revision else None


@dataclasses.dataclass(frozen=True)
class Snapshot:
    """The truth about a backup. `deployment` identifies the application that took it."""

    state: State
    deployment: int
    damaged: bool = False


@dataclasses.dataclass
class Cluster:
    """An etcd cluster. `damaged` has the members whose data is wrong."""

    id: int
    head: State
    compacted: int = 0
    holder: str = ""
    alarm: bool = False
    damaged: frozenset[str] = frozenset()


@dataclasses.dataclass
class Application:
    """One deployment under the name `etcd`.

    Attributes:
        options: fields of the keeper's configuration.
        heir_of: the deployments whose backups it has restored or taken over, and its own.
    """

    deployment: int
    cluster: Cluster
    options: dict[str, Any]
    heir_of: frozenset[int]

    @property
    def keys(self) -> Keys:
        return keys_of(self.deployment)


def keys_of(deployment: int) -> Keys:
    return Keys((Key(f"{deployment:08x}", f"{deployment:064x}", 0.0),))


@dataclasses.dataclass(eq=False)
class Machine:
    """A unit's machine. `keeper` and `archiver` are its processes, and `tasks` their threads."""

    name: str
    disk: dict[str, Any] = dataclasses.field(default_factory=dict)
    skew: float = 0.0
    keeper: Any = None
    archiver: Any = None
    tasks: dict[Any, Callable[[], None]] = dataclasses.field(default_factory=dict)

    @property
    def member(self) -> str:
        return self.name.replace("/", "-")


class Bucket:
    """The objects of one store, each with its content and the true time of its upload."""

    def __init__(self, settings: RemoteSettings) -> None:
        self.settings = settings
        self.objects: dict[str, tuple[bytes, float]] = {}
        self.unmounted: dict[str, tuple[bytes, float]] | None = None
        self.down = self.read_only = False


class World:
    """Everything that exists in one history. `machine` is the one whose code is running."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.now = START
        self.trace: list[str] | None = None
        self._numbers = itertools.count(1)
        self.buckets = {"primary": Bucket(BUCKET), "copy": Bucket(SECOND_BUCKET)}
        self.snapshots: dict[str, Snapshot] = {}  # by backup ID
        self.segments: dict[str, State] = {}  # the last state of each, by file name
        self.deployments: dict[str, int] = {}  # by the token of each generation
        self.known_damaged: set[str] = set()
        self.tied: set[str] = set()  # the backups for which no majority could vouch
        self.reverted = False
        self.machines: list[Machine] = []
        self.machine = Machine("nobody/0")
        self.app: Application
        self.on_request: Callable[[], None] | None = None
        self.on_change: Callable[[str, str, Bucket], None] = lambda *_: None

    def log(self, text: str) -> None:
        if self.trace is not None:
            self.trace.append(f"{self.now - START:8.0f} {self.machine.name} {text}")

    def visit(self) -> Iterator[Machine]:
        """Make each machine the running one in turn."""
        for machine in self.machines:
            self.machine = machine
            yield machine

    def next_number(self) -> int:
        return next(self._numbers)

    def start_cluster(self, revision: int) -> Cluster:
        number = self.next_number()
        return Cluster(0xC000 + number, State(number, revision, None), compacted=revision)

    def write(self, count: int = 1) -> None:
        cluster = self.app.cluster
        for _ in range(0 if cluster.alarm else count):
            cluster.head = State(self.next_number(), cluster.head.revision + 1, cluster.head)


class Remote:
    """The parts of `rclone.Remote` that backups use, for one folder of a bucket."""

    location = "the store"

    def __init__(self, world: World, bucket: Bucket, place: str = "") -> None:
        self._world, self._bucket, self._place = world, bucket, place
        self.settings = bucket.settings

    def _request(self, *, writes: bool = False) -> dict[str, tuple[bytes, float]]:
        if self._world.on_request:
            self._world.on_request()
        if self._bucket.down:
            raise RemoteError(Kind.UNREACHABLE, "the store is down")
        if writes and self._bucket.read_only:
            raise RemoteError(Kind.READ_ONLY, "the store is read-only")
        return self._bucket.objects

    def child(self, folder: str) -> Remote:
        return Remote(self._world, self._bucket, f"{self._place}{folder}/")

    def with_rate_limit(self, _: float) -> Remote:
        return self

    def check(self) -> None:
        self._request(writes=True)

    def abort_uploads(self, _: float) -> None:
        pass

    def list_folders(self, *_: object, **__: object) -> tuple[str, ...]:
        return ()

    def read_all(self, prefix: str = "") -> dict[str, tuple[bytes, float]]:
        place = f"{self._place}{prefix}/" if prefix else self._place
        objects = self._request().items()
        return {name[len(place) :]: each for name, each in objects if name.startswith(place)}

    def list(self, prefix: str = "") -> list[lsjson.RemoteObject]:
        found = sorted(self.read_all(prefix).items())
        return [lsjson.RemoteObject(name, len(data), at) for name, (data, at) in found]

    def scan(self, prefix: str, on_entry: Callable[[lsjson.RemoteObject], object]) -> None:
        for entry in self.list(prefix):
            on_entry(entry)

    def find(self, name: str) -> lsjson.RemoteObject | None:
        found = self._request().get(self._place + name)
        return found and lsjson.RemoteObject(name, len(found[0]), found[1])

    def put(self, data: bytes, name: str, **_: object) -> None:
        self.put_bytes(name, data)

    def put_bytes(self, name: str, data: bytes) -> None:
        objects = self._request(writes=True)
        self._world.on_change("put", self._place + name, self._bucket)
        objects[self._place + name] = data, self._world.now

    def delete(self, name: str) -> bool:
        objects = self._request(writes=True)
        if self._place + name in objects:
            self._world.on_change("delete", self._place + name, self._bucket)
        return objects.pop(self._place + name, None) is not None

    def delete_all(self, names: Iterable[str]) -> None:
        for name in names:
            self.delete(name)


class File:
    """The parts of `pathlib.Path` that the keeper uses, on the running machine's disk."""

    def __init__(self, world: World, name: str) -> None:
        self._world, self.name = world, name

    def __truediv__(self, name: str) -> File:
        return File(self._world, f"{self.name}/{name}")

    def with_name(self, name: str) -> File:
        return File(self._world, name)

    def with_suffix(self, suffix: str) -> File:
        return File(self._world, self.name.partition(".")[0] + suffix)

    def exists(self) -> bool:
        return self.name in self._world.machine.disk

    def unlink(self, **_: object) -> None:
        self._world.machine.disk.pop(self.name, None)
