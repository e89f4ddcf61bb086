"""Deploy a bundle: add to a model whatever the bundle has and the model lacks.

Nothing is ever removed. All changes are made in one transaction, so a bundle with an error changes
nothing. A dry run makes the same changes and then rolls the transaction back.
"""

import contextlib
import json
import pathlib
import shutil
lazy from collections.abc import Iterator

from minijuju.controller import deployment
from minijuju.model import bundle, charm, errors, records
from minijuju.model.rules import relations
lazy from minijuju.model import store


class _DryRunError(Exception):
    """Raised to roll back the transaction of a dry run."""


class BundleDeployment:
    """One deployment of a bundle to a model."""

    def __init__(
        self,
        state: store.ModelState,
        home: pathlib.Path,
        wanted: bundle.Bundle,
        machine_map: dict[str, str],
        *,
        force: bool,
    ) -> None:
        """`machine_map` maps the bundle's machine IDs to IDs of existing machines."""
        self._state, self._home, self._bundle, self._force = state, home, wanted, force
        self._machine_map = dict(machine_map)
        self._uploaded: dict[str, records.Charm] = {}
        self._resources: list[tuple[str, str, str]] = []
        self._changes: list[str] = []

    def run(self, *, dry_run: bool) -> list[str]:
        """Deploy the bundle, and return a description of each change.

        Raises:
            errors.JujuError: the bundle does not fit its charms or the model.
        """
        with contextlib.suppress(_DryRunError), self._transaction():
            self._apply()
            if dry_run:
                raise _DryRunError
            # Store the resources last. Storing one deletes its previous file, and rolling back
            # the transaction would not bring that file back.
            for name, resource, path in self._resources:
                record = self._state.applications[name]
                deployment.add_resource(self._state, self._home, record, resource, path)
        return self._changes

    @contextlib.contextmanager
    def _transaction(self) -> Iterator[None]:
        """Open a transaction that also deletes the uploaded charms if it is rolled back."""
        with self._state.store.lock:
            try:
                with self._state.store.transaction():
                    yield
            except BaseException:
                for uploaded in self._uploaded.values():
                    shutil.rmtree(uploaded.directory, ignore_errors=True)
                raise

    def _apply(self) -> None:
        problems: list[str] = []
        for name, application in self._bundle.applications.items():
            try:
                self._apply_application(name, application)
            except errors.JujuError as error:
                problems.append(f'application "{name}": {error.text}')
        if problems:
            raise bundle.invalid(problems)
        try:
            for first, second in self._bundle.relations:
                self._add_relation(first, second)
            self._infer_machine_map()
            for name, application in self._bundle.applications.items():
                if application.num_units:
                    self._ensure_unit(name, application.num_units - 1, ())
        except errors.JujuError as error:
            raise bundle.invalid([error.text]) from None

    def _apply_application(self, name: str, application: bundle.Application) -> None:
        is_new = name not in self._state.applications
        if is_new:
            self._deploy(name, application)
        record = self._state.applications[name]
        if not is_new:
            self._update(record, application)
        if record.subordinate and application.num_units:
            raise errors.JujuError("a subordinate application cannot have num_units")
        before = dict(record.config)
        options = _options_as_text(relations.application_meta(self._state, name), application)
        deployment.set_config(self._state, record, options, [])
        if record.config != before and not is_new:
            self._changes.append(f"set application options for {name}")
        if application.expose and not record.exposed:
            record.exposed = True
            self._changes.append(f"expose all endpoints of {name}")
        for resource, path in application.resources.items():
            deployment.check_resource(self._state, record, resource, path)
            current = self._state.resources.get(f"{name}/{resource}")
            if current is None or current.sha384 != records.sha384(pathlib.Path(path)):
                self._resources.append((name, resource, path))
                self._changes.append(f"upload resource {resource} for {name}")

    def _deploy(self, name: str, application: bundle.Application) -> None:
        bind = " ".join(f"{end}={space}" for end, space in application.bindings.items() if space)
        options = {
            "storage": application.storage,
            "base": application.base,
            "constraints": application.constraints,
            "bind": bind,
            "trust": application.trust,
            "force": self._force,
        }
        uploaded = self._upload(application.charm)
        deployment.deploy(self._state, self._home, uploaded, name, 0, [], options)
        self._changes.append(f"deploy application {name} using {uploaded.url}")

    def _update(self, record: records.Application, application: bundle.Application) -> None:
        """Update the charm, constraints and trust of an existing application."""
        if record.life != records.ALIVE:
            raise errors.JujuError("the application is being removed")
        current = self._state.charms[record.charm_url]
        if current.sha256 != deployment.charm_digest(application.charm):
            uploaded = self._upload(application.charm)
            options = {"storage": application.storage, "force_units": self._force}
            deployment.refresh(self._state, self._home, record, uploaded, options)
            self._changes.append(f"upgrade {record.name} using {uploaded.url}")
        if application.constraints and application.constraints != record.constraints:
            record.constraints = application.constraints
            self._changes.append(f"set constraints for {record.name}")
        if application.trust and not record.trust:
            record.trust = True
            self._changes.append(f"trust {record.name}")

    def _upload(self, path: str) -> records.Charm:
        if path not in self._uploaded:
            self._uploaded[path] = deployment.upload_charm(self._state, self._home, path)
            self._changes.append(f"upload charm {path}")
        return self._uploaded[path]

    def _add_relation(self, first: str, second: str) -> None:
        try:
            ends, _ = relations.match_endpoints(self._state, first, second)
            if any(r.endpoints == ends and r.life == records.ALIVE for r in self._state.relations):
                return
            relations.integrate(self._state, first, second)
        except errors.JujuError as error:
            raise errors.JujuError(f'relation ["{first}" "{second}"]: {error.text}') from None
        self._changes.append(f"add relation {first} - {second}")

    def _live_units(self, name: str) -> list[records.Unit]:
        return [unit for unit in self._state.units_of(name) if unit.life == records.ALIVE]

    def _infer_machine_map(self) -> None:
        """Match the bundle's machines to the model's, based on where existing units run.

        If the bundle places a unit on one of its machines and that unit already exists, map the
        bundle's machine to the unit's machine. Entries already in the map are kept.
        """
        for name, application in self._bundle.applications.items():
            for placement, unit in zip(application.to, self._live_units(name), strict=False):
                if placement in self._bundle.machines:
                    self._machine_map.setdefault(placement, unit.machine)

    def _ensure_unit(self, name: str, index: int, waiting: tuple[str, ...]) -> records.Unit:
        """Add units to an application until it has one at `index`, and return that unit.

        `waiting` lists the units that cannot be placed until this unit exists. It is used to
        detect a cycle in the bundle's placement directives.
        """
        record = self._state.applications[name]
        while (count := len(self._live_units(name))) <= index:
            if f"{name}/{count}" in waiting:
                raise errors.JujuError(f"cycle in placement directives for: {', '.join(waiting)}")
            placement = self._bundle.applications[name].placement(count)
            machines = self._resolve_placement(placement, record, (*waiting, f"{name}/{count}"))
            (unit,) = deployment.add_units(self._state, self._home, record, 1, machines, [])
            self._changes.append(f"add unit {unit} to machine {self._state.units[unit].machine}")
        return self._live_units(name)[index]

    def _resolve_placement(
        self, placement: str, application: records.Application, waiting: tuple[str, ...]
    ) -> list[str]:
        """Convert a bundle's placement to the `placement` argument of `deployment.add_units`.

        That is a list with one machine ID, or an empty list for a new machine.
        """
        if placement == "new":
            return []
        name, _, index = placement.partition("/")
        if index:
            return [self._ensure_unit(name, int(index), waiting).machine]
        if placement not in self._machine_map:
            declared = self._bundle.machines[placement]
            self._machine_map[placement] = deployment.new_machine(
                self._state, declared.base or application.base, declared.constraints
            ).id
        return [self._machine_map[placement]]


def _options_as_text(meta: charm.Meta, application: bundle.Application) -> dict[str, str]:
    """Return an application's options as they would be typed on the command line.

    Like Juju, reject a string option whose YAML value is an unquoted number or boolean.
    """
    options: dict[str, str] = {}
    for name, value in application.options.items():
        options[name] = value if isinstance(value, str) else json.dumps(value)
        declared = meta.options.get(name)
        if declared and declared.type == "string" and not isinstance(value, str):
            raise errors.JujuError(f'option "{name}" expected string, got {options[name]}')
    return options
