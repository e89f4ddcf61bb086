"""The records of a proof run, and their file format. `judge` checks them.

One process records everything, so all times (`at`, `invoked` and `answered`) are seconds of the
same `time.monotonic()` clock. Revisions, terms and IDs are etcd's, and are 0 if etcd did not
report them. Units have their Juju names, such as `etcd/0`.
"""

import collections.abc
import dataclasses
import enum
import json
import types
import typing


class Kind(enum.Enum):
    """The kind of request.

    The "else" branch of every transaction reads its key, so that a failed comparison can be
    checked like a get.
    """

    GET = "get"  # Read `key`.
    LIST = "list"  # Read all keys with the prefix `key`, without a limit.
    PUT = "put"  # Put `key` = `value`, with prev_kv.
    CAS = "cas"  # If mod_revision(key) == expected, put `value` with prev_kv, else get `key`.
    DELETE = "delete"  # If `key` exists, delete it with prev_kv and put `marker`, else get it.
    LEASE_GRANT = "lease-grant"  # `key` is the lease's ID in decimal, and `ttl` its time to live.
    LEASE_REVOKE = "lease-revoke"  # `key` is the lease's ID in decimal.
    LEASE_LIST = "lease-list"  # `names` holds the IDs of all leases, in decimal.
    USER_ADD = "user-add"  # `key` is the user's name.
    USER_DELETE = "user-delete"
    USER_LIST = "user-list"  # `names` holds all users.
    ROLE_ADD = "role-add"
    ROLE_DELETE = "role-delete"
    ROLE_LIST = "role-list"


class Outcome(enum.Enum):
    """The effect of an operation, as far as the client knows."""

    OK = "ok"  # It was acknowledged. For a transaction, also see `succeeded`.
    REFUSED = "refused"  # etcd's error, or a failure to connect, proves that it had no effect.
    UNKNOWN = "unknown"  # There was no response, or an inconclusive error such as a timeout.


@dataclasses.dataclass(frozen=True)
class Header:
    """The header of an etcd response.

    Attributes:
        cluster_id: the cluster that responded.
        member_id: the member that responded.
        revision: the store's revision at the time of the response.
        raft_term: the member's raft term.
    """

    cluster_id: int
    member_id: int
    revision: int
    raft_term: int = 0


@dataclasses.dataclass(frozen=True)
class KV:
    """One version of a key, like etcd's `KeyValue`. A delete event has only key and revision."""

    key: str
    value: str
    create_revision: int
    mod_revision: int
    version: int
    lease: int = 0


@dataclasses.dataclass(frozen=True)
class Operation:
    """One request of a client, and its result.

    Attributes:
        client: the client's name. A client runs one operation at a time.
        kind: the kind of request.
        invoked: the time when it was sent, in seconds.
        key: the key, the prefix of a LIST, or the user, role or lease.
        value: a value that is unique in the run. PUT and CAS write it, and DELETE puts it in
            `marker`.
        marker: the key that DELETE writes `value` to. It has the same prefix as `key`.
        expected: the mod revision that CAS compares with. 0 means that the key must not exist.
        lease: the lease that a PUT attaches to `key`, or 0.
        ttl: the time to live of a LEASE_GRANT, in seconds.
        linearizable: False for a serializable read, which may be stale.
        pinned: the only unit that this client talks to, or "" if it uses all endpoints.
        endpoint: the `host:port` that the request was sent to.
        answered: the time of the response or error in seconds, or None if there was neither.
        outcome: what is known about its effect.
        error: the error's text, or "".
        header: the response's header, or None.
        succeeded: whether the comparison of a CAS or DELETE was true.
        prev: the content that a PUT, CAS or DELETE replaced, or None if the key did not exist.
        kvs: the result of a GET, a LIST, or the "else" branch of a CAS or DELETE.
        names: the result of a USER_LIST, ROLE_LIST or LEASE_LIST.
    """

    client: str
    kind: Kind
    invoked: float
    key: str
    value: str = ""
    marker: str = ""
    expected: int = 0
    lease: int = 0
    ttl: float = 0
    linearizable: bool = True
    pinned: str = ""
    endpoint: str = ""
    answered: float | None = None
    outcome: Outcome = Outcome.UNKNOWN
    error: str = ""
    header: Header | None = None
    succeeded: bool = True
    prev: KV | None = None
    kvs: tuple[KV, ...] = ()
    names: tuple[str, ...] = ()


@dataclasses.dataclass(frozen=True)
class Event:
    """One event of a watch.

    Attributes:
        kv: the new content. For a deletion, it has only the key and the `mod_revision`.
        deleted: whether it is a deletion.
        prev: the previous content, or None if there was none or it was compacted.
    """

    kv: KV
    deleted: bool = False
    prev: KV | None = None


@dataclasses.dataclass(frozen=True)
class WatchResponse:
    """One message of a watch stream, or the end of the stream.

    A stream starts with `created`. After `broken` or `canceled`, the watcher reconnects with the
    next `connection` number. Like clientv3, it resumes after its last event or progress
    notification. After a compaction, it lists the prefix and resumes after the revision of that
    list. The list is recorded as an `Operation` whose client is the watcher's name.

    Attributes:
        watcher: the watcher's name.
        prefix: the watched prefix. Watches always request prev_kv.
        connection: the number of this stream among the watcher's streams, starting at 1.
        asked: the start revision of this stream, or 0 for "from now".
        at: the time when the message arrived, in seconds.
        pinned: the only unit that this watcher talks to, or "" if it uses all endpoints.
        endpoint: the `host:port` of the stream.
        header: the message's header, or None if the stream broke.
        created: whether etcd accepted the watch.
        canceled: whether etcd ended the watch.
        compact_revision: the oldest watchable revision if a compaction canceled it, or else 0.
        reason: the error message of a canceled or broken stream.
        progress: whether it says that all events up to the header's revision have been sent.
        fragment: whether more events of this response follow in the next message.
        broken: whether the connection failed or was lost. Such a record is not from etcd.
        events: the events, in the order in which they arrived.
    """

    watcher: str
    prefix: str
    connection: int
    asked: int
    at: float
    pinned: str = ""
    endpoint: str = ""
    header: Header | None = None
    created: bool = False
    canceled: bool = False
    compact_revision: int = 0
    reason: str = ""
    progress: bool = False
    fragment: bool = False
    broken: bool = False
    events: tuple[Event, ...] = ()


@dataclasses.dataclass(frozen=True)
class Probe:
    """The result of a `Status` request to one member, which may have left the cluster.

    Attributes:
        at: the time of the request, in seconds.
        unit: the unit whose machine was asked.
        answered: whether there was a response. If not, all of the following are 0.
        cluster_id: the member's cluster ID.
        member_id: the member's ID.
        revision: the revision of its store.
        raft_term: its raft term.
        leader: the ID of the member that it considers the leader, or 0.
    """

    at: float
    unit: str
    answered: bool
    cluster_id: int = 0
    member_id: int = 0
    revision: int = 0
    raft_term: int = 0
    leader: int = 0


BACK = "back"
"""The `Announcement.action` that marks when removed units' machines become reachable again."""


@dataclasses.dataclass(frozen=True)
class Announcement:
    """The result of an action or command that announces a new generation, or that failed.

    Attributes:
        at: the time of the announcement, in seconds.
        action: the action or command, such as `restore`, `recover`, `rollback` or `remove-unit`.
        unit: the unit that ran it.
        failed: whether the action failed. If so, only `text` is meaningful.
        generation: the number of the new generation, or 0 if it was not stated.
        revision: the revision of the snapshot or survivor that it starts from, or 0 if not stated.
        lost: the revision above which acknowledged writes will be lost, or None if none will be.
        text: the full output.
        base: if an archive was replayed, the revision of the backup under it, and otherwise 0.
            The archive has only keys, so later changes to users, roles and leases may be lost.
    """

    at: float
    action: str
    unit: str = ""
    failed: bool = False
    generation: int = 0
    revision: int = 0
    lost: int | None = None
    text: str = ""
    base: int = 0


@dataclasses.dataclass(frozen=True)
class Status:
    """A workload status from `juju status`. It is recorded whenever it changes.

    Attributes:
        at: the time when it was first seen, in seconds.
        unit: the name of the unit or the application.
        status: the status, such as `active`, `blocked` or `waiting`.
        message: the status message.
    """

    at: float
    unit: str
    status: str
    message: str


@dataclasses.dataclass(frozen=True)
class Kept:
    """Data that a unit has moved aside.

    Attributes:
        token: the token of the data's generation, or "" if it is unreadable.
        generation: the number of that generation.
    """

    token: str
    generation: int


@dataclasses.dataclass(frozen=True)
class Machine:
    """The state of a unit's machine at the end of a run.

    Attributes:
        unit: the unit that is or was on the machine.
        removed: whether Juju has removed the unit.
        reachable: False if the machine is down. Nothing else is known then.
        etcd_running: whether an etcd process is running.
        number: the number of the newest generation record that the unit knows, or 0.
        token: the token of that record.
        confirmed: whether that record is confirmed.
        data_token: the token in the stamp of the current data, or "".
        data_generation: the generation number in that stamp.
        cluster_id: the cluster ID of the running member, or 0.
        kept: the data that was moved aside.
    """

    unit: str
    removed: bool = False
    reachable: bool = True
    etcd_running: bool = False
    number: int = 0
    token: str = ""
    confirmed: bool = False
    data_token: str = ""
    data_generation: int = 0
    cluster_id: int = 0
    kept: tuple[Kept, ...] = ()


@dataclasses.dataclass(frozen=True)
class Fault:
    """A fault, the end of a fault, or an operator's command. It is informative, and not judged.

    Attributes:
        at: the time when it started, in seconds.
        name: its name, such as `kill`, `pause`, `restore` or `heal`.
        target: the unit or machine, or "".
        until: the time when it ended, or None if it lasted to the end of the run.
        text: further details.
    """

    at: float
    name: str
    target: str = ""
    until: float | None = None
    text: str = ""


Record = Operation | WatchResponse | Probe | Announcement | Status | Machine | Fault


@dataclasses.dataclass(frozen=True)
class History:
    """Everything that was recorded in one run.

    Attributes:
        prefix: the prefix of the traffic's keys. No other client writes there.
        began: the time when the traffic started, in seconds.
        ended: the time when it stopped, in seconds. All faults ended before that.
        operations: the operations, in any order.
        responses: the watch messages, in the order in which each watcher received them.
        probes: the probes, in any order.
        announcements: the announcements, in any order.
        statuses: the statuses, in any order.
        machines: a record for each unit, including removed ones.
        faults: the faults and commands, in any order.
    """

    prefix: str
    began: float
    ended: float
    operations: tuple[Operation, ...] = ()
    responses: tuple[WatchResponse, ...] = ()
    probes: tuple[Probe, ...] = ()
    announcements: tuple[Announcement, ...] = ()
    statuses: tuple[Status, ...] = ()
    machines: tuple[Machine, ...] = ()
    faults: tuple[Fault, ...] = ()

    @classmethod
    def of(
        cls, prefix: str, began: float, ended: float, records: collections.abc.Iterable[Record]
    ) -> History:
        """Build a history from records, keeping their order within each type."""
        sorted_: dict[str, list[typing.Any]] = {name: [] for name in _TYPES}
        for record in records:
            sorted_[_NAMES[type(record)]].append(record)
        return cls(prefix, began, ended, **{name: tuple(all_) for name, all_ in sorted_.items()})

    def records(self) -> collections.abc.Iterator[Record]:
        """Yield all records, grouped by type."""
        for name in _TYPES:
            yield from getattr(self, name)

    def lines(self) -> collections.abc.Iterator[str]:
        """Yield the history as JSON lines with newlines. The first line is the header."""
        yield _json({"prefix": self.prefix, "began": self.began, "ended": self.ended})
        for record in self.records():
            yield line(record)

    @classmethod
    def read(cls, lines: collections.abc.Iterable[str]) -> History:
        """Parse the output of `lines`.

        If there are several headers, the last one counts. So a recorder can write a provisional
        header, then the records as they occur, and finally a header with the real end time.

        Raises:
            ValueError: there is no header, or a line is not a valid record.
        """
        head: dict[str, typing.Any] = {}
        records: list[Record] = []
        number = 0
        try:
            for text in lines:
                number += 1
                raw = json.loads(text)
                if "type" in raw:
                    records.append(_read(_TYPES[raw.pop("type")], raw))
                else:
                    head = raw
            began, ended, prefix = head["began"], head["ended"], head["prefix"]
        except (KeyError, TypeError, ValueError) as error:
            raise ValueError(f"line {number} is not of a history: {error!r}") from error
        return cls.of(prefix, began, ended, records)


_TYPES: dict[str, type[typing.Any]] = {
    "operations": Operation,
    "responses": WatchResponse,
    "probes": Probe,
    "announcements": Announcement,
    "statuses": Status,
    "machines": Machine,
    "faults": Fault,
}
_NAMES = {type_: name for name, type_ in _TYPES.items()}


def line(record: Record) -> str:
    """Return a record as a JSON line with a newline, omitting fields that have their default."""
    return _json({"type": _NAMES[type(record)], **_raw(record)})


def _json(raw: dict[str, typing.Any]) -> str:
    return json.dumps(raw, separators=(",", ":")) + "\n"


def _raw(value: typing.Any) -> typing.Any:
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, tuple):
        return [_raw(item) for item in value]
    if not dataclasses.is_dataclass(value):
        return value
    found = ((field, getattr(value, field.name)) for field in dataclasses.fields(value))
    return {field.name: _raw(item) for field, item in found if item != field.default}


_hints: dict[type[typing.Any], dict[str, typing.Any]] = {}


def _read(kind: typing.Any, raw: typing.Any) -> typing.Any:
    """Convert parsed JSON to `kind`: a type of this module, a tuple, a union or a plain type."""
    origin = typing.get_origin(kind)
    if origin is tuple:
        item = typing.get_args(kind)[0]
        return tuple(_read(item, each) for each in raw)
    if origin in (typing.Union, types.UnionType):
        inner = next(arg for arg in typing.get_args(kind) if arg is not type(None))
        return None if raw is None else _read(inner, raw)
    if isinstance(kind, type) and issubclass(kind, enum.Enum):
        return kind(raw)
    if dataclasses.is_dataclass(kind):
        hints = _hints.get(kind)
        if hints is None:
            hints = _hints[kind] = typing.get_type_hints(kind)
        return kind(**{name: _read(hints[name], item) for name, item in raw.items()})
    return raw
