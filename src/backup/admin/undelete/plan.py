"""The keys that an undelete restores or skips. They are kept on disk, as they may be many."""

from __future__ import annotations

import contextlib
import enum
import pathlib
import sqlite3
from collections.abc import Generator, Iterator

from backup.admin.undelete.ordering import WritePosition
from errors import BackupError
from etcd.client.bulk import NewKey

_SCHEMA = """
PRAGMA journal_mode = OFF;
PRAGMA synchronous = OFF;
CREATE TABLE keys (
    id INTEGER PRIMARY KEY, key BLOB, skipped TEXT, wave INTEGER, revision INTEGER, depth INTEGER
);
CREATE INDEX write_order ON keys (wave, revision, depth, id);
CREATE TABLE contents (
    id INTEGER PRIMARY KEY, lease INTEGER, replaces INTEGER, deletes INTEGER, value BLOB
);
"""


class SkipReason(enum.Enum):
    """Why a key is skipped. The values are part of the output."""

    EXISTS = "exists"
    WRITTEN_LATER = "written-later"
    CREATED = "created"
    LEASE_EXPIRED = "lease-expired"
    LOCK = "lock"
    IN_USE = "in-use"
    EXCLUDED = "excluded"
    TRANSIENT = "transient"
    TERMINATING = "terminating"
    TOO_LARGE = "too-large"


class KeyAction(enum.Enum):
    """How a plan changes a key."""

    CREATE = enum.auto()
    REPLACE = enum.auto()
    DELETE = enum.auto()


class UndeletePlan:
    """A list of keys, each either to be restored or skipped for a reason."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    def add(self, entry: NewKey, position: WritePosition) -> int:
        """Add a key to restore, and return the row number that identifies it in this plan."""
        number = self._database.execute(
            "INSERT INTO keys VALUES (NULL, ?, NULL, ?, ?, ?)", (entry.key, *position)
        ).lastrowid
        self._database.execute(
            "INSERT INTO contents VALUES (?, ?, ?, ?, ?)",
            (number, entry.lease, entry.replaces, entry.deletes, entry.value),
        )
        return number or 0

    def add_skipped(self, key: bytes, reason: SkipReason) -> None:
        """Add a key that is not restored."""
        self._database.execute(
            "INSERT INTO keys (key, skipped) VALUES (?, ?)", (key, reason.value)
        )

    def move(self, number: int, position: WritePosition) -> None:
        """Change a key's place in the order of writing."""
        self._database.execute(
            "UPDATE keys SET wave = ?, revision = ?, depth = ? WHERE id = ?", (*position, number)
        )

    def skip(self, number: int, reason: SkipReason) -> None:
        """Record that a key could not be restored after all."""
        self._database.execute("UPDATE keys SET skipped = ? WHERE id = ?", (reason.value, number))

    def clear(self) -> None:
        """Remove all keys."""
        self._database.executescript("DELETE FROM keys; DELETE FROM contents")

    def count(self, reason: SkipReason | None = None) -> int:
        """Return how many keys are skipped for `reason`, or are to be restored if it is None."""
        query = "SELECT count(*) FROM keys WHERE skipped IS ?"
        return self._database.execute(query, (reason and reason.value,)).fetchone()[0]

    def iter_skipped(self, reason: SkipReason) -> Iterator[bytes]:
        """Yield the keys that are skipped for a reason, in order."""
        query = "SELECT key FROM keys WHERE skipped IS ? ORDER BY id"
        return (key for (key,) in self._database.execute(query, (reason.value,)))

    def iter_changes(self) -> Iterator[tuple[bytes, KeyAction]]:
        """Yield the keys to restore, in order, each with how it is changed."""
        rows = self._database.execute(
            "SELECT key, replaces, deletes FROM keys JOIN contents USING (id) "
            "WHERE skipped IS NULL ORDER BY id"
        )
        for key, replaces, deletes in rows:
            if deletes:
                yield key, KeyAction.DELETE
            else:
                yield key, KeyAction.REPLACE if replaces else KeyAction.CREATE

    def iter_writes(self) -> Iterator[tuple[int, int, NewKey]]:
        """Yield (row number, wave, entry) for each key to restore, in the order of writing.

        A wave is a group of keys that are written without a pause in between.
        """
        rows = self._database.execute(
            "SELECT id, wave, key, value, lease, replaces, deletes "
            "FROM keys INDEXED BY write_order CROSS JOIN contents USING (id) "
            "WHERE skipped IS NULL ORDER BY wave, revision, depth, id"
        )
        return ((number, wave, NewKey(*entry)) for number, wave, *entry in rows)


@contextlib.contextmanager
def create_plan(folder: pathlib.Path) -> Generator[UndeletePlan]:
    """Yield an empty plan in a private directory, which the caller removes afterwards.

    Raises:
        BackupError: the plan cannot be stored, for example because the disk is full.
    """
    try:
        with contextlib.closing(sqlite3.connect(folder / "plan")) as database:
            database.executescript(_SCHEMA)
            yield UndeletePlan(database)
    except sqlite3.OperationalError as error:
        raise BackupError(
            f"Cannot store the list of keys in {folder.parent}: {error}. Free some space, and run "
            "the command again"
        ) from error
