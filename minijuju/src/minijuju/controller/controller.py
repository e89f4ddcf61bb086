"""The controller's verbs: what the command line asks for.

The daemon calls `Controller.call(verb, params)` with a verb that is a public method's name (dashes
allowed) and JSON parameters. A verb records its change and returns; agents act later. Results are
JSON-ready. What a user did wrong raises `errors.JujuError(text, code)`.

Every verb takes `model`: a name as jubilant writes it (`m`, `admin/m`, `minijuju:admin/m`), or ""
for the current model. `view` runs a pure function of the `views` module over the stored records.
"""

from __future__ import annotations

from typing import Any

from minijuju.controller import (
    bundles,
    deployment,
    model_verbs,
    secret_verbs,
    storage_verbs,
    task_verbs,
    views,
)
from minijuju.model import bundle, errors, lifecycle, relations, storage


class Controller(
    model_verbs.ModelVerbs,
    storage_verbs.StorageVerbs,
    secret_verbs.SecretVerbs,
    task_verbs.TaskVerbs,
):
    """All verbs. One instance lives in the daemon of one $MINIJUJU_HOME."""

    def start(self) -> None:
        """Begin to act on what is recorded."""
        self.manager.start()

    def stop(self) -> None:
        """Stop acting; machines run on."""
        self.manager.stop()
        self.store.close()

    def call(self, verb: str, params: dict[str, Any]) -> Any:
        """Run a verb by name."""
        name = verb.replace("-", "_")
        method = getattr(self, name, None)
        if name.startswith("_") or name in ("call", "start", "stop", "state") or method is None:
            raise errors.JujuError(f'unknown verb "{verb}"', 2)
        if name not in ("ssh", "attach_console"):
            params = {k: v for k, v in params.items() if k not in ("fds", "caller")}
        return method(**params)

    # -- applications and units

    def deploy(
        self,
        model: str,
        charm: str,
        application: str = "",
        num_units: int | None = None,
        config: dict[str, str] | None = None,
        resources: dict[str, str] | None = None,
        storage: dict[str, str] | None = None,
        attach_storage: list[str] | None = None,
        to: list[str] | None = None,
        base: str = "",
        constraints: dict[str, str] | None = None,
        bind: str = "",
        trust: bool = False,
        force: bool = False,
    ) -> dict[str, Any]:
        """Deploy a local charm: an absolute path of a `.charm` file or of a charm directory.

        `config` values are strings as typed (the option's type decides); `resources` maps names to
        absolute host paths; `storage` maps names to directives. Returns {"application", "charm"
        (URL), "units": [names], "messages": [lines for stderr]}.
        """
        state = self.state(model)
        if application:
            deployment.check_name(state, application)
        uploaded = deployment.upload_charm(state, self.home, charm)
        options: dict[str, Any] = {
            "config": config,
            "resources": resources,
            "storage": storage,
            "attach_storage": attach_storage,
            "base": base,
            "constraints": constraints,
            "bind": bind,
            "trust": trust,
            "force": force,
        }
        with self.store.transaction():
            return deployment.deploy(
                state,
                self.home,
                state.charms[uploaded.url],
                application,
                num_units,
                to or [],
                options,
            )

    def deploy_bundle(
        self,
        model: str,
        document: bundle.Document,
        machine_map: dict[str, str] | None = None,
        use_existing: bool = False,
        force: bool = False,
        dry_run: bool = False,
    ) -> list[str]:
        """Deploy a bundle whose overlays are already merged, and return a list of the changes.

        `machine_map` maps the bundle's machine IDs to the model's. With `use_existing`, each other
        ID in the bundle means the model's machine with the same ID, if there is one.
        """
        state = self.state(model)
        wanted = bundle.parse(document)
        with self.store.lock:
            existing = {name: name for name in state.machines.names()} if use_existing else {}
        machines = existing | (machine_map or {})
        job = bundles.BundleDeployment(state, self.home, wanted, machines, force=force)
        return job.run(dry_run=dry_run)

    def refresh(
        self,
        model: str,
        application: str,
        charm: str = "",
        config: dict[str, str] | None = None,
        resources: dict[str, str] | None = None,
        storage: dict[str, str] | None = None,
        trust: bool = False,
        force: bool = False,
        force_units: bool = False,
    ) -> dict[str, Any]:
        """Upload `charm` as a new revision and switch the application to it; returns {"charm"}."""
        state = self.state(model)
        state.application(application)
        uploaded = deployment.upload_charm(state, self.home, charm) if charm else None
        options: dict[str, Any] = {
            "config": config,
            "resources": resources,
            "storage": storage,
            "trust": trust,
            "force_units": force_units or force,
        }
        with self.store.transaction():
            record = state.application(application)
            deployment.refresh(state, self.home, record, uploaded, options)
            return {"charm": record.charm_url}

    def add_unit(
        self,
        model: str,
        application: str,
        num_units: int = 1,
        to: list[str] | None = None,
        attach_storage: list[str] | None = None,
    ) -> list[str]:
        """Add units; returns their names."""
        state = self.state(model)
        with self.store.transaction():
            record = state.application(application)
            given = storage.detached(state, attach_storage or [])
            return deployment.add_units(state, self.home, record, num_units, to or [], given)

    def remove_unit(
        self,
        model: str,
        units: list[str],
        num_units: int | None = None,
        force: bool = False,
        no_wait: bool = False,
        destroy_storage: bool = False,
        dry_run: bool = False,
    ) -> dict[str, Any]:
        """Remove units.

        Returns {"messages": [stdout lines `will remove unit x/0` ...], "errors": [stderr texts],
        "code"}. With `num_units`, `units` is one application, whose newest units go.
        """
        state = self.state(model)
        messages: list[str] = []
        failed: list[str] = []
        with self.store.transaction():
            if num_units is not None:
                state.application(units[0])
                newest = [unit.name for unit in state.units_of(units[0])][-num_units:]
                units = newest if num_units else []
            for name in units:
                unit = state.units.get(name)
                if unit is None:
                    failed.append(f'removing unit {name} failed: unit "{name}" not found')
                    continue
                if unit.principal:
                    failed.append(
                        f'removing unit {name} failed: unit "{name}" is a subordinate, to remove '
                        "use remove-relation. Note: this will remove all units of "
                        f'"{unit.application}"'
                    )
                    continue
                messages.append(f"will remove unit {name}")
                messages += storage.farewell(state, unit, destroy=destroy_storage)
                if not dry_run:
                    lifecycle.destroy_unit(
                        state, unit, force=force, no_wait=no_wait, destroy_storage=destroy_storage
                    )
        return {"messages": messages, "errors": failed, "code": 1 if failed else 0}

    def remove_application(
        self,
        model: str,
        applications: list[str],
        force: bool = False,
        no_wait: bool = False,
        destroy_storage: bool = False,
        dry_run: bool = False,
    ) -> dict[str, Any]:
        """Remove applications; returns the same shape as `remove_unit`."""
        state = self.state(model)
        messages: list[str] = []
        failed: list[str] = []
        with self.store.transaction():
            for name in applications:
                record = state.applications.get(name)
                if record is None:
                    failed.append(
                        f'removing application {name} failed: application "{name}" not found'
                    )
                    continue
                messages.append(f"will remove application {name}")
                for unit in state.units_of(name):
                    messages.append(f"- will remove unit {unit.name}")
                    messages += storage.farewell(state, unit, destroy=destroy_storage)
                if not dry_run:
                    lifecycle.destroy_application(
                        state,
                        record,
                        force=force,
                        no_wait=no_wait,
                        destroy_storage=destroy_storage,
                    )
        return {"messages": messages, "errors": failed, "code": 1 if failed else 0}

    def integrate(self, model: str, first: str, second: str) -> dict[str, Any]:
        """Relate `app[:endpoint]` to `app[:endpoint]`; returns {"id", "key"}."""
        state = self.state(model)
        with self.store.transaction():
            relation = relations.integrate(state, first, second)
        return {"id": relation.id, "key": relation.key}

    def remove_relation(
        self, model: str, first: str, second: str = "", force: bool = False
    ) -> None:
        """Remove a relation given by two endpoints, or by id in `first`."""
        state = self.state(model)
        with self.store.transaction():
            relation = relations.find(state, first, second)
            relations.destroy(state, relation, force=force)

    def config(
        self,
        model: str,
        application: str,
        values: dict[str, str] | None = None,
        reset: list[str] | None = None,
    ) -> None:
        """Set options (strings as typed; `@file` is the command line's work) and reset others."""
        state = self.state(model)
        with self.store.transaction():
            record = state.application(application)
            deployment.set_config(state, record, values or {}, reset or [])

    def trust(self, model: str, application: str, remove: bool = False) -> None:
        """Give or take the application's access to the cloud credential."""
        state = self.state(model)
        with self.store.transaction():
            state.application(application).trust = not remove

    def expose(self, model: str, application: str, exposed: bool = True) -> None:
        """Mark an application exposed or not."""
        state = self.state(model)
        with self.store.transaction(quiet=True):
            state.application(application).exposed = exposed

    def resolved(
        self,
        model: str,
        units: list[str],
        no_retry: bool = False,
        everything: bool = False,
    ) -> None:
        """End a unit's hook error."""
        state = self.state(model)
        with self.store.transaction():
            if everything:
                units = [unit.name for unit in state.units if unit.agent.current == "error"]
            for name in units:
                unit = state.unit(name)
                if unit.agent.current != "error":
                    raise errors.JujuError(f'unit "{name}" is not in an error state')
                unit.resolved = "no-retry" if no_retry else "retry"

    # -- resources and storage

    def attach_resource(self, model: str, application: str, name: str, path: str) -> None:
        """Upload a host file as a new revision of a resource."""
        state = self.state(model)
        with self.store.transaction():
            record = state.application(application)
            deployment.add_resource(state, self.home, record, name, path)

    # -- reading

    def view(self, model: str, name: str, **params: Any) -> Any:
        """Call a view of `views.BY_NAME` under the store's lock.

        `state` is the `store.ModelState`, or the whole `store.Store` for model "*".
        """
        function = views.BY_NAME.get(name.replace("-", "_"))
        if function is None:
            raise errors.JujuError(f'unknown view "{name}"', 2)
        with self.store.lock:
            scope = self.store if model == "*" else self.state(model)
            return function(scope, self, **params)

    def debug_log(
        self, model: str, limit: int = 0, include: list[str] | None = None, level: str = ""
    ) -> list[dict[str, Any]]:
        """Log records, oldest first: {"entity", "time", "level", "module", "message"}."""
        return self.manager.log(self.state(model)).read(limit, include, level)

    def status_history(self, model: str, entity: str, limit: int = 20) -> list[dict[str, Any]]:
        """Status changes of an entity: {"kind", "since", "status", "message"}, oldest first."""
        return self.store.history(self.state(model), entity, limit)
