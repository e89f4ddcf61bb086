"""On a standby's leader: records the options and the remotes of the export as inherited.

They are the application's own copy, so a promoted application no longer needs `standby-of`.
`hook.context.inheritance` and `hook.backups.remotes` apply them.
"""

from __future__ import annotations

import hashlib
import json
import re
from typing import TYPE_CHECKING

import msgspec

from backup.catalog import repository
from hook.backups import remotes
from hook.context import inheritance
from hook.context.inheritance import COPY, FOLDER, INTERVAL, REMOTE

if TYPE_CHECKING:
    from hook.context.unit import Node
    from hook.standby.export import Export
    from relations.peer.relation import Peers
    from values.options import Raw

_SUFFIX = re.compile(r"-[0-9a-f]{8}$")


def inherit(peers: Peers, export: Export, *, is_drill: bool) -> bool:
    """Record what the application inherits. Return whether that has changed."""
    options = _select_options(peers, export, is_drill=is_drill)
    record = json.dumps(options, sort_keys=True) if options else ""
    changed = peers.set_state(inheritance.KEY, record)
    if export.remotes is None:
        return peers.set_state(remotes.INHERITED, "") or changed
    text = msgspec.json.encode(export.remotes).decode()
    peers.set_secret(remotes.INHERITED, {"remotes": text})
    return peers.set_state(remotes.INHERITED, export.keys.digest(text)) or changed


def _select_options(peers: Peers, export: Export, *, is_drill: bool) -> Raw:
    options = {k: v for k, v in export.options.items() if k not in inheritance.NOT_INHERITED}
    if export.remotes:  # The primary's remote may come from a relation.
        paths = (each.path for each in export.remotes.settings)
        options |= dict(zip((REMOTE, COPY), paths, strict=False))
    application, model, uuid = peers.identity
    if export.remotes or export.folder == repository.folder(model, uuid, application):
        # No two applications share a folder, even if one takes the other's name and model.
        suffix = hashlib.sha256(peers.deployment.encode()).hexdigest()[:8]
        options[FOLDER] = f"{_SUFFIX.sub('', export.folder)}-{suffix}"
    if is_drill:
        options.pop(COPY, None)
    return options


def list_lacking(node: Node, given: Raw, export: Export, *, has_relation: bool) -> Raw:
    """Return the primary's options that this application lacks, and the operator has not set.

    `given` is the output of `config-get`. `export` must have its newest update applied.
    """
    wanted = inheritance.select_applicable(export.options, given, has_relation=has_relation)
    # A drill must not send clients to production's address, or take backups.
    unwanted = ("client-address", INTERVAL, COPY) if node.mode.drill else ()
    return {
        name: value
        for name, value in wanted.items()
        if name not in (REMOTE, *unwanted) and node.settings.raw.get(name) != value
    }
