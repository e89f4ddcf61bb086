"""The files of a support report that only Juju can provide."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import msgspec

from commands.diagnostics import redaction
from etcd.admin import formatting
from machine import processes

if TYPE_CHECKING:
    from commands.diagnostics.report_sections import Sections
    from commands.framework.action_base import CharmInterface

_STATUS_TIMEOUT = 60.0  # seconds


def for_charm(charm: CharmInterface) -> Sections:
    """Return the sections. None needs a `Node`, which invalid options or a lost disk prevent."""
    return {
        # Collect the status first, before the action adds its own progress to it.
        "juju/status.json": lambda: _statuses(charm),
        "juju/options.json": lambda: _options(charm),
        "juju/peers.json": lambda: _peers(charm),
    }


def _statuses(charm: CharmInterface) -> str:
    """Return this unit's status as text. On the leader, add the other units' statuses."""
    model = charm.model
    own = charm.model.unit.status
    found: dict[str, Any] = {
        "juju-version": str(model.juju_version),
        "model": model.name,
        "leader": model.unit.is_leader(),
        "status": {"status": own.name, "message": own.message},
        "relations": [
            f"{relation.name}:{relation.id} {relation.app.name}"
            for relations in model.relations.values()
            for relation in relations
        ],
    }
    # Call `status-get` directly, because ops omits the statuses of the other units.
    if found["leader"]:
        command = ["status-get", "--application", "--include-data", "--format=json"]
        done = processes.hook_tool(command, _STATUS_TIMEOUT)
        found |= {} if done.returncode else json.loads(done.stdout)
    return formatting.to_json(redaction.clean_record(found))


def _options(charm: CharmInterface) -> str:
    """Return the options. Those of type `secret` hold only the secret's ID."""
    options = charm.model.config.items()
    return formatting.to_json({name: redaction.clean_option(value) for name, value in options})


def _peers(charm: CharmInterface) -> str:
    """Return the state in the peer relation as JSON.

    This covers the current cluster, any proposed restore or recovery, any upgrade, the restart
    lock, and the data that each unit has published about itself.
    """
    peers = charm.peers
    records = {
        "generation": peers.generation(),
        "proposal": peers.proposal(),
        "upgrade": peers.upgrade(),
        "restart-lock": peers.restart_lock(),
        **{unit.name: unit for unit in peers.units()},
    }
    plain = msgspec.to_builtins(records, enc_hook=str)
    return json.dumps(redaction.clean_record(plain), indent=2)
