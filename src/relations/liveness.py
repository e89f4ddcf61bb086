"""Separates the relations that exist from those that Juju only still lists.

The controller can delete a relation before a unit has run `relation-broken`. Juju 4.0.15 does so
for a relation to another model. The unit's agent then keeps the relation in `relation-ids`, and
may serve the other side's databags from its cache. Every call that reaches the controller fails.

Get relations from `live_relations`, and change their databags with `write`.
"""

from __future__ import annotations

import contextlib
import logging
import re
import weakref
from typing import TYPE_CHECKING

import ops
from ops import hookcmds

if TYPE_CHECKING:
    from collections.abc import Mapping

log = logging.getLogger(__name__)

_GONE = re.compile(r"relation\b.* not found|permission denied")
"""Juju's errors for a deleted relation. The wording depends on the version and the hook tool."""
_CHECKED: weakref.WeakSet[ops.Relation] = weakref.WeakSet()
"""Each relation is checked once, so that all parts of a hook get the same result."""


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
