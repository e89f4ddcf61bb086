"""Raw access to the peer databags.

This module also keeps a hook that lost leadership from overwriting what the next leader wrote.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping

import ops

import background
from cluster import leadership
from cluster.leadership import Leadership
from relations.peer import goal_state

ENDPOINT = "cluster"


class LeadershipLostError(Exception):
    """This unit may have lost leadership, so its writes could overwrite another leader's."""


class Databags:
    """The application's databag and this unit's databag.

    Each `set_` method returns whether it changed the databag.

    Attributes:
        read_at: a `time.monotonic()` value from just before the application databag was first
            read.
        wrote_record: whether this hook made a write that is safe only if this unit stayed the
            leader.
    """

    def __init__(self, charm: ops.CharmBase):
        self._charm = charm
        self._leadership = Leadership()
        self.wrote_record = False
        self.read_at = time.monotonic()

    def is_leader(self) -> bool:
        """Return whether this unit has been the Juju leader since it first read the databag.

        If the unit lost leadership even briefly, another leader may have changed the application
        databag since this hook read it.
        """
        now = time.monotonic()
        cached = self._leadership.cached(now)
        if cached is not None:
            return cached
        first = not self._leadership.checked
        leader = self._charm.unit.is_leader() if first else goal_state.is_leader()
        return self._leadership.record_check(leader, now)

    def tracking_leadership(self) -> contextlib.AbstractContextManager[None]:
        """Keep checking leadership in a background thread while a slow step runs.

        Without these checks, the hook could not be sure afterwards that this unit stayed the
        leader, and could not write the step's result.
        """
        return background.repeating("leadership", self.is_leader, leadership.LEASE / 3)

    def check_leadership(self) -> None:
        """Fail the hook if its writes could overwrite the writes of another leader.

        Juju discards the writes of a failed hook, and runs the hook again.

        Raises:
            LeadershipLostError: this hook called `set_record`, and the unit may have lost
                leadership during the hook.
        """
        if self.wrote_record and not self.is_leader():
            raise LeadershipLostError(
                "This hook stalled, and another unit may have become the leader meanwhile. Juju "
                "will discard the hook's changes to relation data, and run the hook again"
            )

    @property
    def relation(self) -> ops.Relation | None:
        """The peer relation, or None before Juju has created it."""
        return self._charm.model.get_relation(ENDPOINT)

    def get_app(self, key: str) -> str:
        """Return a value of the application databag, or "" if it is not set."""
        relation = self.relation
        if relation is None:
            return ""
        if not self._leadership.checked:
            self.is_leader()  # The first leadership check must come before the first read.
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
        """Set a value of the application databag that must not overwrite another leader's value.

        After this write, `check_leadership` fails the hook if the unit may have lost leadership.
        """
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
