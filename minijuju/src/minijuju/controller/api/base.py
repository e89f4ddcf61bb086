"""The state that all API methods share: the store and the machine manager."""

lazy import pathlib

from minijuju.machines import manager
from minijuju.model import errors, store


class ApiBase:
    """The base of the API classes. `controller.Controller` combines all of them."""

    def __init__(self, home: pathlib.Path) -> None:
        self.home = home
        self.store = store.Store(home / "state.db")
        self.manager = manager.Manager(self.store, home)

    def state(self, model: str) -> store.ModelState:
        """Return the records of the model with this name, or of the current model for ""."""
        name = model.rsplit(":", 1)[-1].rsplit("/", 1)[-1] or self.store.setting("current-model")
        if not name:
            raise errors.JujuError("No selected model.\n\nUse `juju switch` to choose one.")
        for record in self.store.models:
            if record.name == name:
                return self.store.states[record.uuid]
        raise errors.JujuError(f"model admin/{name} not found")
