"""Add up the rows of etcd's database by key prefix.

Whether a row is current or is history depends on later rows of the same key, so there must be a
record for each key. The records are kept in a temporary SQLite database, which has a fixed cache
and spills to an unnamed file. It holds the keys and their sizes, but no values.
"""

from __future__ import annotations

import contextlib
import functools
import re
import sqlite3
from typing import TYPE_CHECKING

import msgspec

import errors
from etcd.changelog import events

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator

    from etcd.client.api import Client
    from etcd.client.responses import KeyValue
    from etcd.storage.bbolt_live import Row

_CACHE_KIB = 16 << 10
_STEM = re.compile(rb"[A-Za-z]+[-_:.]?")

# `live` is the size of the key's newest row, or 0 if it is deleted. `stored` includes history.
# `live_then` and `stored_then` are the same at the baseline, the earlier state to compare with.
_SCHEMA = f"""
PRAGMA cache_size = -{_CACHE_KIB};
PRAGMA temp_store = FILE;
PRAGMA journal_mode = OFF;
CREATE TABLE keys (
    key BLOB PRIMARY KEY, live, lease, stored, changes, writes, written, grown,
    live_then, stored_then
) WITHOUT ROWID;
"""
_ADD_ROW = """
INSERT INTO keys VALUES (?, ?, ?, ?, 1, ?, ?, ?, 0, 0) ON CONFLICT (key) DO UPDATE SET
    live = excluded.live,
    lease = excluded.lease,
    stored = stored + excluded.stored,
    changes = changes + 1,
    writes = writes + excluded.writes,
    written = written + excluded.written,
    grown = grown + excluded.writes * (excluded.live - live)
"""
_ADD_BASELINE = """
INSERT INTO keys VALUES (?1, 0, NULL, 0, 0, 0, 0, 0, ?2, ?2) ON CONFLICT (key) DO UPDATE SET
    live_then = ?2, stored_then = ?2
"""
_SUM_BY_PREFIX = """
SELECT {group}, SUM(live > 0), SUM(live), SUM(changes - (live > 0)), SUM(stored - live),
    COUNT(lease), COUNT(DISTINCT lease), SUM(writes), SUM(written), SUM(grown),
    SUM((live > 0) - (live_then > 0)) AS gained_keys, SUM(live - live_then) AS gained_live,
    SUM(stored - stored_then) AS gained
FROM keys WHERE key >= :prefix AND (:prefix = x'' OR substr(key, 1, length(:prefix)) = :prefix)
"""
_RANKED = """
GROUP BY 1 HAVING gained OR gained_keys OR gained_live
ORDER BY {order} DESC, gained DESC, 1 LIMIT :top
"""
ORDERS = {
    "size": "gained",
    "keys": "gained_keys",
    "history": "gained - gained_live",
    "writes": "SUM(writes)",
    "leases": "COUNT(DISTINCT lease)",
}
"""The orders in which prefixes can be ranked. Without a baseline, all they have is gained."""
_MAX_PARTS = 3  # slash-separated parts in a prefix


class PrefixUsage(msgspec.Struct, frozen=True):
    """The space that a group of keys takes. Sizes count keys and values, but no bbolt overhead.

    Attributes:
        prefix: what the keys start with. Keys of a longer prefix may form groups of their own.
        keys: the number of keys that exist.
        live_bytes: the size of their current versions.
        old_versions: the number of overwritten versions and deletions that are still stored.
        history_bytes: the size of those old versions. A compaction frees this space.
        leased_keys: the number of keys that are attached to a lease.
        leases: the number of different leases that they are attached to.
        writes: the number of puts and deletes during the sample.
        written_bytes: their size.
        grown_bytes: how much they changed `live_bytes`.
        gained_keys: how much `keys` has changed since the baseline.
        gained_live_bytes: the same for `live_bytes`.
        gained_bytes: the same for `stored_bytes`.
    """

    prefix: bytes
    keys: int = 0
    live_bytes: int = 0
    old_versions: int = 0
    history_bytes: int = 0
    leased_keys: int = 0
    leases: int = 0
    writes: int = 0
    written_bytes: int = 0
    grown_bytes: int = 0
    gained_keys: int = 0
    gained_live_bytes: int = 0
    gained_bytes: int = 0

    @property
    def stored_bytes(self) -> int:
        """The size of the current versions and the history together."""
        return self.live_bytes + self.history_bytes

    @property
    def label(self) -> str:
        """The prefix as text. It comes from clients, so it may hold control characters."""
        return self.prefix.decode(errors="backslashreplace") or "(no prefix)"


def group_of(key: bytes, prefix: bytes, depth: int) -> bytes:
    """Return the prefix under which a key is counted.

    That is `prefix` plus up to `depth` further parts of the key, each ending in a slash. The key's
    last part is not included. If the key has no further slash, its next word is used instead, so
    that `user:1` and `user:2` are both counted under `user:`.
    """
    start = end = len(prefix) + (key[len(prefix) : len(prefix) + 1] == b"/")
    for _ in range(depth):
        if (slash := key.find(b"/", end)) < 0:
            break
        end = slash + 1
    if end == start and (stem := _STEM.match(key, start)):
        end = stem.end()
    return key[:end]


class Tally:
    """The sizes of all keys. See `create`."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    def add_current(self, entries: Iterable[KeyValue]) -> None:
        """Add the sizes of keys that were read through etcd's API, and so have no history."""
        sizes = ((each.key, len(each.key) + len(each.value)) for each in entries)
        self._database.executemany(_ADD_ROW, ((k, size, None, size, 0, 0, 0) for k, size in sizes))

    def add(self, rows: Iterable[Row], *, sampled: bool = False) -> None:
        """Count rows, which must be newer than those counted before.

        Args:
            rows: in the order of their revisions.
            sampled: they were written during the sample, and count towards the write rate.

        Raises:
            IndexError, ValueError: a row is malformed.
        """
        self._database.executemany(_ADD_ROW, _to_records(rows, int(sampled)))

    def mark_baseline(self) -> None:
        """Make the rows that were counted so far the baseline."""
        self._database.execute("UPDATE keys SET live_then = live, stored_then = stored")

    def set_baseline(self, entries: Iterable[KeyValue]) -> None:
        """Make keys that were read from another server the baseline. They have no history."""
        self._database.execute("UPDATE keys SET live_then = 0, stored_then = 0")
        self._database.executemany(
            _ADD_BASELINE, ((each.key, _row_size(each)) for each in entries)
        )

    def total(self, prefix: bytes = b"") -> PrefixUsage:
        """Return the sums over all keys with a prefix."""
        query = _SUM_BY_PREFIX.format(group=":prefix")
        _, *sums = self._database.execute(query, {"prefix": prefix}).fetchone()
        return PrefixUsage(prefix, *(each or 0 for each in sums))

    def by_prefix(
        self, prefix: bytes, depth: int, top: int, order: str = "size"
    ) -> list[PrefixUsage]:
        """Group the keys under `prefix` by sub-prefix, and return the usage of the top groups.

        `group_of` explains how `depth` forms the groups. They are ranked by `order`, which is one
        of `ORDERS`, and the first `top` groups are returned. Groups that are the same as at the
        baseline are left out.
        """
        group = functools.partial(group_of, prefix=prefix, depth=depth)
        self._database.create_function("group_of", 1, group)
        query = _SUM_BY_PREFIX.format(group="group_of(key)") + _RANKED.format(order=ORDERS[order])
        found = self._database.execute(query, {"prefix": prefix, "top": top})
        return [PrefixUsage(*columns) for columns in found]


@contextlib.contextmanager
def create() -> Generator[Tally]:
    """Yield an empty tally, and free its memory and its temporary file afterwards.

    Raises:
        errors.UnreadableError: there is no room for the temporary file.
    """
    try:
        with contextlib.closing(sqlite3.connect("")) as database:
            database.executescript(_SCHEMA)
            yield Tally(database)
    except sqlite3.Error as error:
        raise errors.UnreadableError(
            f"Cannot add up the sizes of the keys: {error}. Free some space in /var/tmp, and try "
            "again"
        ) from error


def _row_size(entry: KeyValue) -> int:
    """Return the size of a key's row in etcd's database, which is a `mvccpb.KeyValue`."""
    texts = (len(entry.key), len(entry.value))
    numbers = (entry.create_revision, entry.mod_revision, entry.version, entry.lease % (1 << 64))
    # Each field that is not empty has a tag, and its value or length in groups of seven bits.
    return sum(texts) + sum(1 + (n.bit_length() + 6) // 7 for n in (*texts, *numbers) if n)


def _to_records(rows: Iterable[Row], sampled: int) -> Iterator[tuple[object, ...]]:
    for _, deleted, value in rows:
        if key := events.key_of(value):  # a restore leaves a row without a key
            size = len(value)
            live, lease = (0, 0) if deleted else (size, events.lease_of(value))
            # A lease ID may need all 64 bits, and SQLite's integers are signed.
            lease_id = f"{lease:x}" if lease else None
            yield key, live, lease_id, size, sampled, sampled * size, sampled * live


def find_largest(client: Client, top: int = 3) -> tuple[list[PrefixUsage], int]:
    """Return the largest prefixes, largest first, and the bytes of all keys. History is ignored.

    This reads the keys through etcd's API, because the keeper is not allowed to open etcd's files.

    The depth is chosen separately for each prefix. For example, `/registry/` is replaced by its
    largest sub-prefixes if they make up most of its size. But `/sessions/` is not split if it
    consists of many small sub-prefixes.

    This reads every key and value once, a page at a time. It works under a NOSPACE alarm.
    """
    with create() as sizes:
        sizes.add_current(client.iter_prefix(""))
        largest = sizes.by_prefix(b"", 1, top)
        for _ in range(_MAX_PARTS - 1):
            parts = [part for each in largest for part in _split(sizes, each, top)]
            largest = sorted(parts, key=lambda each: -each.live_bytes)[:top]
        return largest, sizes.total().live_bytes


def _split(sizes: Tally, group: PrefixUsage, top: int) -> list[PrefixUsage]:
    """Return the largest sub-prefixes of `group`, if together they are over half of its size.

    Otherwise return a list that holds only `group`.
    """
    if not group.prefix.lstrip(b"/").endswith(b"/"):
        return [group]
    parts = [
        each
        for each in sizes.by_prefix(group.prefix, 1, top)
        if each.prefix.endswith(b"/") and each.prefix != group.prefix
    ]
    return parts if 2 * sum(each.live_bytes for each in parts) > group.live_bytes else [group]
