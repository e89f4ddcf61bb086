"""Views build the output of commands from the stored records, and change nothing.

Each view takes a `store.ModelState` and the controller, and returns the structure that `juju`
prints as JSON. A view of all models gets the `store.Store` instead of a `store.ModelState`.
"""

from typing import Any
lazy from collections.abc import Callable

from minijuju.controller.views import applications, models, secrets, status, tasks

BY_NAME: dict[str, Callable[..., Any]] = {
    "actions": applications.actions,
    "config": applications.config,
    "machines": status.machines,
    "models": models.models,
    "operations": tasks.operations,
    "resources": applications.resources,
    "secrets": secrets.secrets,
    "show_application": applications.show_application,
    "show_model": models.show_model,
    "show_secret": secrets.show_secret,
    "show_unit": applications.show_unit,
    "status": status.status,
    "storage": status.storage,
    "task": tasks.task,
}
"""The views that `controller.Controller.view` can call."""
