"""Views of the controller's models."""

import os
from typing import Any

from minijuju.model import records, times
lazy from minijuju.model import store

CONTROLLER = "minijuju"
CLOUD = "localhost"
REGION = "localhost"
CONTROLLER_UUID = "6d696e69-6a75-4a75-8000-000000000000"


def show_model(state: store.ModelState, controller: Any = None) -> dict[str, Any]:
    """Return the output of `juju show-model`."""
    model = state.model
    facts = {
        **_model(state),
        "type": "lxd",
        "status": {
            "current": "available" if model.life == records.ALIVE else "destroying",
            "since": times.format_for_status(model.created),
        },
        "users": {
            "admin": {"display-name": "admin", "access": "admin", "last-connection": "just now"}
        },
        "credential": {"name": "localhost", "owner": "admin", "cloud": CLOUD},
    }
    return {model.name: facts}


def models(state: Any, controller: Any) -> dict[str, Any]:
    """Return the output of `juju models`. `state` is not used."""
    store_ = controller.store
    rows = [_model(each) for each in store_.states.values() if each.uuid in store_.models]
    return {"models": rows, "current-model": store_.setting("current-model")}


def _model(state: store.ModelState) -> dict[str, Any]:
    """Return the fields that `show-model` and `models` have in common."""
    model = state.model
    return {
        "name": f"admin/{model.name}",
        "short-name": model.name,
        "model-uuid": model.uuid,
        "model-type": "iaas",
        "controller-uuid": CONTROLLER_UUID,
        "controller-name": CONTROLLER,
        "is-controller": False,
        "owner": "admin",
        "cloud": CLOUD,
        "region": REGION,
        "life": model.life,
        "status": {"current": "available", "since": times.format_for_status(model.created)},
        "machines": {machine.id: {"cores": os.cpu_count() or 1} for machine in state.machines},
        "agent-version": state.behaviour.version,
    }
