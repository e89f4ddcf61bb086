"""The controller's verbs on models."""

from __future__ import annotations

import uuid
from typing import Any

from minijuju.controller import verbs
from minijuju.model import behaviour, errors, lifecycle, records, store, times

MODEL_DEFAULTS: dict[str, Any] = {
    "automatically-retry-hooks": True,
    "default-base": "",
    "development": False,
    "logging-config": "<root>=INFO",
    "type": "lxd",
    "update-status-hook-interval": "5m",
}
DESTROY_SECONDS = 600.0


class ModelVerbs(verbs.Verbs):
    """See `controller.Controller`."""

    def bootstrap(self, version: str = "") -> str:
        """Choose which Juju models made from now on are; returns its whole version."""
        if version:
            self.store.setting("agent-version", self._named(version))
        return behaviour.of(self._version()).version

    def _version(self) -> str:
        return self.store.setting("agent-version") or behaviour.DEFAULT

    @staticmethod
    def _named(version: str) -> str:
        try:
            return behaviour.of(version).name
        except KeyError:
            known = " or ".join(behaviour.BEHAVIOURS)
            raise errors.JujuError(
                f'unsupported agent version "{version}": minijuju can behave like {known}'
            ) from None

    def add_model(
        self, name: str, config: dict[str, str] | None = None, switch: bool = True
    ) -> dict[str, Any]:
        r"""Make a model. Raises "model \"x\" already exists"; returns {"name", "uuid"}."""
        with self.store.transaction():
            if any(record.name == name for record in self.store.models):
                raise errors.JujuError(
                    f'failed to create new model: model "{name}" for admin already exists'
                )
            record = records.Model(name, str(uuid.uuid4()))
            options = dict(config or {})
            record.agent_version = self._named(options.pop("agent-version", "") or self._version())
            record.config = {key: self._typed(key, text) for key, text in options.items()}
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
        """Remove everything in a model and the model; returns when it is gone.

        With detachable storage left and neither storage flag, refuses as Juju does.
        """
        state = self.state(model)
        if not (destroy_storage or release_storage) and any(i.detachable for i in state.storage):
            raise errors.JujuError(
                f'cannot destroy model "{state.name}"\n\nThe model has persistent storage '
                "remaining. Use --destroy-storage or --release-storage."
            )
        with self.store.transaction():
            state.model.life = records.DYING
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
        self._bury(state)

    def _bury(self, state: store.ModelState) -> None:
        with self.store.transaction():
            for unit in state.units:
                lifecycle.force_out(state, unit)
            for machine in state.machines:
                machine.life = records.DEAD
        self.manager.wait(lambda: not len(state.machines), 60)
        name = state.name
        with self.store.transaction():
            self.store.drop_model(state.uuid)
        self.manager.drop(state)
        if self.store.setting("current-model") == name:
            self.store.setting("current-model", "")

    def switch(self, model: str = "") -> str:
        """Make a model current ("" only asks); returns the current model's name."""
        if model:
            self.store.setting("current-model", self.state(model).name)
        return self.store.setting("current-model")

    def model_config(
        self, model: str, values: dict[str, str] | None = None, reset: list[str] | None = None
    ) -> dict[str, Any]:
        """Set and reset options, then return all as {key: {"Value", "Source"}}."""
        state = self.state(model)
        with self.store.transaction():
            for key in reset or []:
                state.model.config.pop(key, None)
            for key, text in (values or {}).items():
                state.model.config[key] = self._typed(key, text)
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
    def _typed(key: str, text: Any) -> Any:
        if isinstance(MODEL_DEFAULTS.get(key), bool):
            return str(text).lower() in ("true", "1", "t")
        try:  # what agents and leases count with: they would end, and end again
            if key == "update-status-hook-interval":
                times.parse(str(text))
            if key == "minijuju-lease-seconds":
                float(text)
        except (errors.JujuError, ValueError):
            raise errors.JujuError(
                f'invalid {key} in model configuration: time: invalid duration "{text}"'
            ) from None
        return str(text)

    def model_constraints(
        self, model: str, values: dict[str, str] | None = None
    ) -> dict[str, str]:
        """Set (if given) and return the model's constraints."""
        state = self.state(model)
        if values is not None:
            with self.store.transaction(quiet=True):
                state.model.constraints = dict(values)
        return dict(state.model.constraints)
