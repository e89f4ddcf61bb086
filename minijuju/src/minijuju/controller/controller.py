"""The controller's API, which the command line calls through the daemon.

Each public method is an API method. The daemon passes its name, with dashes or underscores, and
its JSON parameters to `Controller.call`. Most methods only record a change, and agents act on it
later. Results can be serialised as JSON. A user's mistake raises `errors.JujuError`.

The `model` parameter is a name in any form that jubilant uses (`m`, `admin/m` or
`minijuju:admin/m`), or "" for the current model.
"""

from typing import Any

from minijuju.controller import bundles, deployment, views
from minijuju.controller.api.models import ModelApi
from minijuju.controller.api.secrets import SecretApi
from minijuju.controller.api.storage import StorageApi
from minijuju.controller.api.tasks import TaskApi
from minijuju.model import bundle, errors
from minijuju.model.rules import lifecycle, relations, storage


class Controller(
    ModelApi,
    StorageApi,
    SecretApi,
    TaskApi,
):
    """The controller's complete API, of which the daemon has one instance.

    This class defines the methods for applications and queries. It inherits all other methods from
    the classes in the `api` package.
    """

    def start(self) -> None:
        """Start the background threads that run machines and agents."""
        self.manager.start()

    def stop(self) -> None:
        """Stop the background threads, and close the store. The machines keep running."""
        self.manager.stop()
        self.store.close()

    def call(self, method: str, params: dict[str, Any]) -> Any:
        """Call the API method with this name."""
        name = method.replace("-", "_")
        function = getattr(self, name, None)
        if name.startswith("_") or name in ("call", "start", "stop", "state") or function is None:
            raise errors.JujuError(f'unknown API method "{method}"', 2)
        if name not in ("ssh", "attach_console"):
            params = {k: v for k, v in params.items() if k not in ("fds", "caller")}
        return function(**params)

    # -- Applications, units and relations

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
        """Deploy a local charm. `charm` is the absolute path of a `.charm` file or a directory.

        `config` holds strings, which are converted to the options' types. `resources` maps names
        to absolute host paths, and `storage` maps names to directives.

        Returns:
            A dictionary with `application`, `charm` (the URL), `units` (their names) and
            `messages` (lines for stderr).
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

        `machine_map` maps machine IDs in the bundle to machine IDs in the model. With
        `use_existing`, an ID that is not in `machine_map` refers to the model's machine with the
        same ID, if that machine exists.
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
        """Switch an application to a new revision of its charm. Return `{"charm": URL}`."""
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
        """Add units, and return their names."""
        state = self.state(model)
        with self.store.transaction():
            record = state.application(application)
            given = storage.find_detached(state, attach_storage or [])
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

        If `num_units` is given, `units` names one application, and its newest units are removed.

        Returns:
            A dictionary with `messages` (lines for stdout), `errors` (lines for stderr) and `code`
            (the exit code).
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
                messages += storage.removal_messages(state, unit, destroy=destroy_storage)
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
        """Remove applications. The result has the same keys as that of `remove_unit`."""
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
                    messages += storage.removal_messages(state, unit, destroy=destroy_storage)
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
        """Relate two `APPLICATION[:ENDPOINT]` arguments. Return the relation's `id` and `key`."""
        state = self.state(model)
        with self.store.transaction():
            relation = relations.integrate(state, first, second)
        return {"id": relation.id, "key": relation.key}

    def remove_relation(
        self, model: str, first: str, second: str = "", force: bool = False
    ) -> None:
        """Remove the relation between the endpoints `first` and `second`.

        If `second` is empty, `first` is the ID of the relation.
        """
        state = self.state(model)
        with self.store.transaction():
            relation = relations.find(state, first, second)
            relations.destroy(state, relation, force=force)

    def drop_relations(self, model: str, ids: list[str], departed: bool) -> None:
        """Delete the relations with these IDs, without `relation-broken`."""
        state = self.state(model)
        with self.store.transaction():
            for number in ids:
                relations.drop(state, relations.find(state, number, ""), departed=departed)

    def set_relations_suspended(self, model: str, ids: list[int], suspended: bool) -> None:
        """Suspend or resume the relations with these IDs."""
        state = self.state(model)
        with self.store.transaction():
            for number in ids:
                relation = relations.find(state, str(number), "")
                relations.set_suspended(relation, suspended=suspended)

    def config(
        self,
        model: str,
        application: str,
        values: dict[str, str] | None = None,
        reset: list[str] | None = None,
        from_file: bool = False,
    ) -> None:
        """Set the options in `values`, and reset the options in `reset` to their defaults.

        The values are strings. The caller must replace an `@FILE` value with the file's content.
        `from_file` says that they come from `--file`.
        """
        state = self.state(model)
        if from_file and not state.behaviour.config_file:
            raise errors.JujuError("config yaml not supported not implemented")
        with self.store.transaction():
            record = state.application(application)
            deployment.set_config(state, record, values or {}, reset or [])

    def trust(self, model: str, application: str, remove: bool = False) -> None:
        """Grant or remove an application's access to the cloud credential."""
        state = self.state(model)
        with self.store.transaction():
            state.application(application).trust = not remove

    def expose(self, model: str, application: str, exposed: bool = True) -> None:
        """Set whether the status shows an application as exposed."""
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
        """Make units that are in error retry their failed hook, or skip it with `no_retry`."""
        state = self.state(model)
        with self.store.transaction():
            if everything:
                units = [unit.name for unit in state.units if unit.agent.current == "error"]
            for name in units:
                unit = state.unit(name)
                if unit.agent.current != "error":
                    raise errors.JujuError(f'unit "{name}" is not in an error state')
                unit.resolved = "no-retry" if no_retry else "retry"

    # -- Resources

    def attach_resource(self, model: str, application: str, name: str, path: str) -> None:
        """Upload a host file as a new revision of a resource."""
        state = self.state(model)
        with self.store.transaction():
            record = state.application(application)
            deployment.add_resource(state, self.home, record, name, path)

    # -- Queries

    def view(self, model: str, name: str, **params: Any) -> Any:
        """Return the data for a read-only command, by calling a function of `views.BY_NAME`.

        The function runs with the store locked. It gets the model's `store.ModelState`, or the
        whole `store.Store` if `model` is "*".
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
        """Return log records, oldest first, with entity, time, level, module and message."""
        return self.manager.log(self.state(model)).read(limit, include, level)

    def status_history(self, model: str, entity: str, limit: int = 20) -> list[dict[str, Any]]:
        """Return an entity's statuses, oldest first, with kind, since, status and message."""
        return self.store.history(self.state(model), entity, limit)
