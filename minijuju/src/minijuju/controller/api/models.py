"""API methods for models."""

import uuid
from typing import Any

from minijuju.controller.api.base import ApiBase
from minijuju.model import behaviour, errors, records, store, times
from minijuju.model.rules import lifecycle, storage

MODEL_DEFAULTS: dict[str, Any] = {
    "automatically-retry-hooks": True,
    "default-base": "",
    "development": False,
    "logging-config": "<root>=INFO",
    "type": "lxd",
    "update-status-hook-interval": "5m",
}
DESTROY_SECONDS = 600.0


class ModelApi(ApiBase):
    """The model methods of `controller.Controller`."""

    def bootstrap(self, version: str = "", awkward: str | None = None) -> str:
        """Return the full number of the Juju version that new models get.

        If `version` is given, first make it the version for new models. If `awkward` is given, it
        becomes their seed for the awkward mode, and "" turns that mode off.
        """
        seed = None if awkward is None else self._parse_option(behaviour.AWKWARD_OPTION, awkward)
        if version:
            self.store.setting("agent-version", self._version_name(version))
        self.store.setting(behaviour.AWKWARD_OPTION, seed)
        return behaviour.for_version(self._default_version()).version

    def _default_version(self) -> str:
        return self.store.setting("agent-version") or behaviour.DEFAULT

    @staticmethod
    def _version_name(version: str) -> str:
        try:
            return behaviour.for_version(version).name
        except KeyError:
            known = ", ".join(behaviour.BEHAVIOURS)
            raise errors.JujuError(
                f'unsupported agent version "{version}": minijuju can behave like {known}'
            ) from None

    def add_model(
        self, name: str, config: dict[str, str] | None = None, switch: bool = True
    ) -> dict[str, Any]:
        """Create a model, and return its `name` and `uuid`."""
        with self.store.transaction():
            if any(record.name == name for record in self.store.models):
                raise errors.JujuError(
                    f'failed to create new model: model "{name}" for admin already exists'
                )
            record = records.Model(name, str(uuid.uuid4()))
            options = dict(config or {})
            if seed := self.store.setting(behaviour.AWKWARD_OPTION):
                options.setdefault(behaviour.AWKWARD_OPTION, seed)
            record.agent_version = self._version_name(
                options.pop("agent-version", "") or self._default_version()
            )
            record.config = {key: self._parse_option(key, text) for key, text in options.items()}
            self.store.new_model(record)
        if switch:
            self.store.setting("current-model", name)
        return {"name": name, "uuid": record.uuid}

    def destroy_model(
        self,
        model: str,
        force: bool = False,
        destroy_storage: bool = False,
        release_storage: bool = False,
        timeout: float | None = None,
        no_wait: bool = False,
    ) -> None:
        """Remove a model and everything in it, and wait until it is gone.

        As in Juju, a model with detachable storage needs `destroy_storage` or `release_storage`.
        """
        state = self.state(model)
        if not (destroy_storage or release_storage) and any(i.detachable for i in state.storage):
            raise errors.JujuError(
                f'cannot destroy model "{state.name}"\n\nThe model has persistent storage '
                "remaining. Use --destroy-storage or --release-storage."
            )
        with self.store.transaction():
            state.model.life = records.DYING
            storage.lose_attachments(state)
            for application in state.applications:
                lifecycle.destroy_application(
                    state, application, force=force, no_wait=True, destroy_storage=destroy_storage
                )
            for machine in state.machines:
                if not state.units_on(machine.id):
                    machine.life = records.DEAD
        gone = self.manager.wait(
            lambda: not len(state.machines) and not len(state.units),
            timeout or DESTROY_SECONDS,
        )
        if not gone and not force:
            raise errors.JujuError("timeout: model is still being destroyed")
        self._remove_model(state)

    def _remove_model(self, state: store.ModelState) -> None:
        with self.store.transaction():
            for unit in state.units:
                lifecycle.force_remove_unit(state, unit)
            for machine in state.machines:
                machine.life = records.DEAD
        self.manager.wait(lambda: not len(state.machines), 60)
        name = state.name
        with self.store.transaction():
            self.store.drop_model(state.uuid)
        self.manager.remove_model_files(state)
        if self.store.setting("current-model") == name:
            self.store.setting("current-model", "")

    def switch(self, model: str = "") -> str:
        """Switch to `model` if it is given, and return the name of the current model."""
        if model:
            self.store.setting("current-model", self.state(model).name)
        return self.store.setting("current-model")

    def model_config(
        self, model: str, values: dict[str, str] | None = None, reset: list[str] | None = None
    ) -> dict[str, Any]:
        """Set and reset model options. Return the `Value` and `Source` of every option."""
        state = self.state(model)
        with self.store.transaction():
            for key in reset or []:
                state.model.config.pop(key, None)
            for key, text in (values or {}).items():
                state.model.config[key] = self._parse_option(key, text)
        merged = {
            key: {"Value": value, "Source": "default"} for key, value in MODEL_DEFAULTS.items()
        }
        for key, value in state.model.config.items():
            merged[key] = {"Value": value, "Source": "model"}
        merged["agent-version"] = {"Value": state.behaviour.version, "Source": "model"}
        merged["name"] = {"Value": state.name, "Source": "model"}
        merged["uuid"] = {"Value": state.uuid, "Source": "model"}
        return dict(sorted(merged.items()))

    @staticmethod
    def _parse_option(key: str, text: Any) -> Any:
        if isinstance(MODEL_DEFAULTS.get(key), bool):
            return str(text).lower() in ("true", "1", "t")
        if key == behaviour.AWKWARD_OPTION and text != "" and not str(text).isdecimal():
            raise errors.JujuError(
                f'invalid seed "{text}" for the awkward mode: give a whole number, or "" to turn '
                "the mode off"
            )
        try:  # Reject an invalid duration now. If stored, it would crash background threads.
            if key == "update-status-hook-interval":
                times.parse(str(text))
            if key == "minijuju-lease-seconds":
                float(text)
        except errors.JujuError, ValueError:
            raise errors.JujuError(
                f'invalid {key} in model configuration: time: invalid duration "{text}"'
            ) from None
        return str(text)

    def model_constraints(
        self, model: str, values: dict[str, str] | None = None
    ) -> dict[str, str]:
        """Replace the model's constraints if `values` is given, and return the constraints."""
        state = self.state(model)
        if values is not None:
            with self.store.transaction(quiet=True):
                state.model.constraints = dict(values)
        return dict(state.model.constraints)
