"""Raw access to the peer databags, and the check that only an unbroken leader writes records."""

from __future__ import annotations

import contextlib
import threading
import time
from typing import TYPE_CHECKING

from cluster import leadership
from cluster.leadership import Leadership
from relations.peer import goal_state

if TYPE_CHECKING:
    from collections.abc import Generator, Mapping

    import ops


class LeadershipLostError(Exception):
    """This hook's writes could overwrite newer records of another leader."""


class Databags:
    """The application's databag and this unit's. Each `set_` method returns whether it wrote.

    Attributes:
        read_at: when the application databag was first read, or earlier; `time.monotonic()`.
        wrote_record: this hook changed something that must not overwrite another leader's work.
    """

    def __init__(self, charm: ops.CharmBase, endpoint: str):
        self._charm = charm
        self._endpoint = endpoint
        self._leadership = Leadership()
        self.wrote_record = False
        self.read_at = time.monotonic()

    def is_leader(self) -> bool:
        """Return whether this unit has been the Juju leader ever since this hook read the records.

        If its leadership was interrupted, another leader may have replaced those records.
        """
        now = time.monotonic()
        cached = self._leadership.cached(now)
        if cached is not None:
            return cached
        first = not self._leadership.checked
        leader = self._charm.unit.is_leader() if first else goal_state.is_leader()
        return self._leadership.record_check(leader, now)

    @contextlib.contextmanager
    def tracking_leadership(self) -> Generator[None]:
        """Check leadership in the background, so that a slow step can still write a record."""
        done = threading.Event()

        def poll() -> None:
            while not done.wait(leadership.LEASE / 3):
                self.is_leader()

        thread = threading.Thread(target=poll, daemon=True)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()

    def check_leadership(self) -> None:
        """Fail the hook if its records could overwrite those of another leader.

        Juju discards the writes of a failed hook, and runs the hook again.

        Raises:
            LeadershipLostError: this unit wrote a record, and may have lost leadership meanwhile.
        """
        if self.wrote_record and not self.is_leader():
            raise LeadershipLostError(
                "Another unit may have been the leader while this hook was stalled. The hook's "
                "changes to relation data are discarded, and Juju will run it again"
            )

    @property
    def relation(self) -> ops.Relation | None:
        """The peer relation, or None before Juju has created it."""
        return self._charm.model.get_relation(self._endpoint)

    def get_app(self, key: str) -> str:
        """Return a value of the application databag, or "" if it is not set."""
        relation = self.relation
        if relation is None:
            return ""
        if not self._leadership.checked:
            self.is_leader()  # Leadership must be known from before the first read.
            self.read_at = time.monotonic()
        return relation.data[self._charm.app].get(key, "")

    def unit(self) -> Mapping[str, str]:
        """Return this unit's databag."""
        relation = self.relation
        return relation.data[self._charm.unit] if relation else {}

    def set_app(self, key: str, value: str) -> bool:
        """Set a value of the application databag. Leader only."""
        return self._set(self._charm.app, key, value)

    def set_record(self, key: str, value: str) -> bool:
        """Do the same as `set_app`, and make `check_leadership` guard the write."""
        written = self.set_app(key, value)
        self.wrote_record |= written
        return written

    def set_unit(self, key: str, value: str) -> bool:
        """Set a value of this unit's databag."""
        return self._set(self._charm.unit, key, value)

    def _set(self, owner: ops.Application | ops.Unit, key: str, value: str) -> bool:
        relation = self.relation
        if relation is None or relation.data[owner].get(key, "") == value:
            return False
        relation.data[owner][key] = value
        return True
