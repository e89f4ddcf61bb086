"""Separates the relations that exist from those that Juju only still lists.

The controller can delete a relation before a unit has run `relation-broken`. Juju 4.0.15 does so
for a relation to another model. The unit's agent then keeps the relation in `relation-ids`, and
may serve the other side's databags from its cache. Every call that reaches the controller fails.

Get relations from an `Endpoint` or from `live_relations`, and change their databags with `write`.
"""

from __future__ import annotations

import contextlib
import logging
import re
import weakref
from collections.abc import Mapping
from typing import ClassVar

import ops
from ops import hookcmds

log = logging.getLogger(__name__)

_GONE = re.compile(r"relation\b.* not found|permission denied")
"""Juju's errors for a deleted relation. The wording depends on the version and the hook tool."""
_CHECKED: weakref.WeakSet[ops.Relation] = weakref.WeakSet()
"""Each relation is checked once, so that all parts of a hook get the same result."""


class Endpoint:
    """The relations that exist on the endpoint `NAME`, during one hook.

    A charm that was packed with `--without-new-endpoints`, for a refresh on Juju 4.0, lacks some
    endpoints. It behaves as if nothing were related on them.
    """

    NAME: ClassVar[str]

    def __init__(self, charm: ops.CharmBase):
        self._charm = charm

    @property
    def _relations(self) -> list[ops.Relation]:
        return live_relations(self._charm.model, self.NAME)

    @property
    def _relation(self) -> ops.Relation | None:
        return next(iter(self._relations), None)

    @property
    def related(self) -> bool:
        """Whether any application is related."""
        return bool(self._relations)

    @property
    def application(self) -> str:
        """The first related application, or "". Juju may omit it from a relation that ends."""
        relation = self._relation
        return relation.app.name if relation and relation.app else ""


def live_relations(model: ops.Model, endpoint: str) -> list[ops.Relation]:
    """Return an endpoint's relations that exist, or [] if the charm was packed without it."""
    listed = model.relations.get(endpoint, [])
    for relation in listed:
        if not relation.active or relation in _CHECKED:
            continue
        _CHECKED.add(relation)
        if not _has_own_data(relation, model.unit) and is_gone(relation.id, model.unit.name):
            log.debug("Ignoring %s:%d, which the controller has deleted", endpoint, relation.id)
            relation.active = False  # ops keeps this object for the rest of the hook.
    return [relation for relation in listed if relation.active]


def live_ids(model: ops.Model) -> tuple[int, ...]:
    """Return the IDs of the relations to other applications."""
    endpoints = sorted(model.relations.keys() - {"cluster"})
    return tuple(each.id for endpoint in endpoints for each in live_relations(model, endpoint))


def is_gone(relation_id: int, unit: str) -> bool:
    """Ask Juju whether a relation was deleted. `unit` is the name of this unit.

    A unit may always read its own databag, and its agent does not cache that between hooks. An
    unknown error gives False, because a client must not lose access when the controller is down.
    """
    try:
        hookcmds.relation_get(relation_id, unit=unit)
    except hookcmds.Error as error:
        return _GONE.search(error.stderr) is not None
    except OSError as error:
        log.warning("Cannot check whether relation %d exists: %s", relation_id, error)
    return False


def write(bag: ops.RelationDataContent, values: Mapping[str, str]) -> None:
    """Update a databag, unless its relation was deleted during this hook."""
    with contextlib.suppress(ops.RelationNotFoundError):
        bag.update(values)


def _has_own_data(relation: ops.Relation, unit: ops.Unit) -> bool:
    """Return whether the unit's databag has content, such as the address that Juju puts there.

    This saves most calls of `is_gone`: ops caches the databag, and reads a deleted one as empty.
    """
    try:
        return bool(relation.data[unit])
    except ops.ModelError:
        return False
