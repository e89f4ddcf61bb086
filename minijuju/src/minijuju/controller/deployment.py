"""Deploy and refresh applications, and add their units, machines and resources.

Except for `upload_charm`, functions that change records must be called in a transaction.
"""

import hashlib
import pathlib
import re
import shutil
import uuid
from typing import Any

from minijuju.model import charm, errors, records
from minijuju.model.rules import relations, spaces, storage
lazy from minijuju.model import store

DEFAULT_BASE = "ubuntu@24.04"


def upload_charm(state: store.ModelState, home: pathlib.Path, path: str) -> records.Charm:
    """Store a charm, and give it the next revision number among local charms with that name.

    This function opens its own transaction.
    """
    source, digest = pathlib.Path(path), charm_digest(path)
    folder = home / "models" / state.uuid / "charms"
    part = folder / f"part-{uuid.uuid4().hex}"
    try:
        meta = charm.upload(source, part)
        with state.store.transaction():
            revision = state.model.next(f"charm:{meta.name}")
            url = f"local:{meta.name}-{revision}"
            directory = folder / f"{meta.name}-{revision}"
            shutil.rmtree(directory, ignore_errors=True)
            part.rename(directory)
            return state.charms.add(
                url, records.Charm(url, meta.name, revision, str(directory), digest)
            )
    finally:
        shutil.rmtree(part, ignore_errors=True)


def charm_digest(path: str) -> str:
    """Return the SHA-256 of a charm file, or of the names and contents in a charm directory."""
    source = pathlib.Path(path)
    if not source.exists():
        raise errors.JujuError(f'charm or bundle not found: no charm at "{path}"')
    if source.is_file():
        return hashlib.sha256(source.read_bytes()).hexdigest()
    files = sorted(file for file in source.rglob("*") if file.is_file())
    listing = [(str(file.relative_to(source)), records.sha384(file)) for file in files]
    return hashlib.sha256(repr(listing).encode()).hexdigest()


def set_config(
    state: store.ModelState,
    application: records.Application,
    values: dict[str, str],
    reset: list[str],
) -> None:
    """Set options from strings, and reset the options in `reset` to their defaults."""
    meta = relations.application_meta(state, application.name)
    for name in [*values, *reset]:
        if name != "trust" and name not in meta.options:
            raise errors.JujuError(f'unknown option "{name}"')
    for name in reset:
        application.config.pop(name, None)
    for name, text in values.items():
        if name == "trust":
            application.trust = text.lower() in ("1", "t", "true")
        else:
            application.config[name] = meta.options[name].parse(text)


def choose_base(meta: charm.Meta, wanted: str, *, force: bool) -> str:
    """Return the base to show in `juju status`, such as `ubuntu@24.04`.

    The base is only a label, because all machines run the same image.
    """
    if wanted and wanted not in meta.bases and meta.bases and not force:
        raise errors.JujuError(
            f'base "{wanted}/stable" is not supported, supported bases are: '
            f"{', '.join(meta.bases)}"
        )
    return wanted or (meta.bases[0] if meta.bases else DEFAULT_BASE)


def deploy(
    state: store.ModelState,
    home: pathlib.Path,
    uploaded: records.Charm,
    application: str,
    num_units: int | None,
    placement: list[str],
    options: dict[str, Any],
) -> dict[str, Any]:
    """Record a new application and its units."""
    meta = charm.load(pathlib.Path(uploaded.directory))
    name = application or meta.name
    check_name(state, name)
    if not options.get("force"):
        version = [int(part) for part in state.behaviour.version.split(".")]
        charm.check_assumes(meta.raw, tuple(version))
    storage.check_directives(meta, options.get("storage") or {})
    given = storage.find_detached(state, options.get("attach_storage") or [])
    if meta.subordinate and num_units not in (None, 0):
        raise errors.JujuError("cannot use --num-units with subordinate application")
    if meta.subordinate and placement:
        raise errors.JujuError("cannot use --to with subordinate application")
    record = records.Application(
        name,
        uploaded.url,
        subordinate=meta.subordinate,
        trust=bool(options.get("trust")),
        base=choose_base(meta, options.get("base") or "", force=bool(options.get("force"))),
        constraints=options.get("constraints") or {},
        storage=dict(options.get("storage") or {}),
    )
    record.bindings = parse_bindings(state, meta, options.get("bind") or "")
    state.applications.add(name, record)
    set_config(state, record, options.get("config") or {}, [])
    for resource, path in (options.get("resources") or {}).items():
        add_resource(state, home, record, resource, path)
    relations.add_peers(state, name)
    count = 0 if meta.subordinate else 1 if num_units is None else num_units
    units = add_units(state, home, record, count, placement, given)
    return {"application": name, "charm": uploaded.url, "units": units, "messages": []}


def check_name(state: store.ModelState, name: str) -> None:
    """Raise `errors.JujuError` if an application name is invalid or already in use."""
    if not charm.NAME.fullmatch(name):
        raise errors.JujuError(f'invalid application name "{name}"')
    if name in state.applications:
        raise errors.JujuError(
            f'cannot add application "{name}": application "{name}" already exists'
        )


def parse_bindings(state: store.ModelState, meta: charm.Meta, bind: str) -> dict[str, str]:
    """Return the space of each endpoint, given `--bind "SPACE ENDPOINT=SPACE..."`.

    The key "" holds the default space.
    """
    endpoints = ("", *meta.endpoints, *meta.extra_bindings)
    chosen: dict[str, str] = {}
    for word in bind.split():
        endpoint, _, space = word.rpartition("=")
        if space not in spaces.names(state.model):
            raise errors.JujuError(f'space "{space}" not found')
        if endpoint not in endpoints:
            raise errors.JujuError(f'endpoint "{endpoint}" not found')
        chosen[endpoint] = space
    default = chosen.get("", spaces.ALPHA)
    return {endpoint: chosen.get(endpoint, default) for endpoint in endpoints}


def add_units(
    state: store.ModelState,
    home: pathlib.Path,
    application: records.Application,
    count: int,
    placement: list[str],
    given: list[records.StorageInstance],
) -> list[str]:
    """Add units and return their names. Each gets a new machine, unless `placement` names one.

    `given` lists detached storage instances to attach to the new unit.
    """
    if application.subordinate and count:
        raise errors.JujuError(
            f'application "{application.name}" is a subordinate: cannot add unit to it'
        )
    if application.life != records.ALIVE:
        raise errors.JujuError(f'application "{application.name}" is not alive')
    if given and count != 1:
        raise errors.JujuError("--attach-storage cannot be used with more than one unit", 2)
    names: list[str] = []
    for index in range(count):
        where = placement[index] if index < len(placement) else ""
        if where and not where.startswith("zone="):
            record = _existing_machine(state, where)
        else:
            siblings = [unit.machine for unit in state.units_of(application.name)]
            record = new_machine(
                state, application.base, application.constraints, placement=where, avoid=siblings
            )
        number = state.model.next(f"unit:{application.name}")
        unit = records.Unit(f"{application.name}/{number}", application.name, number, record.id)
        state.units.add(unit.name, unit)
        storage.create_all(state, unit, home, given)
        names.append(unit.name)
    return names


def _existing_machine(state: store.ModelState, where: str) -> records.MachineRecord:
    record = state.machines.get(where)
    if record is None and re.fullmatch(r"[a-z]+:.*|[a-z].*", where):
        raise errors.JujuError(
            f'placement "{where}" is not supported: use a machine ID or zone=ZONE'
        )
    if record is None or record.life != records.ALIVE:
        raise errors.JujuError(f"machine {where} not found")
    return record


def new_machine(
    state: store.ModelState,
    base: str,
    constraints: dict[str, str],
    *,
    placement: str = "",
    avoid: list[str] | None = None,
    keep: bool = False,
) -> records.MachineRecord:
    """Record a new machine. The manager creates it in the background.

    Args:
        state: the model.
        base: the base that `juju status` shows.
        constraints: these override the model's constraints. Only `zones` has an effect.
        placement: `zone=ZONE`, or "" to choose a zone from the `zones` constraint.
        avoid: IDs of the machines whose zones are chosen last. The default is all machines.
        keep: whether the machine stays while it waits for its first unit.
    """
    zone = _choose_zone(state, state.model.constraints | constraints, placement, avoid)
    number = state.model.next("machine")
    name = f"juju-{state.uuid.split('-')[-1][-6:]}-{number}"
    record = records.MachineRecord(str(number), name, name, base=base, keep=keep, zone=zone)
    return state.machines.add(record.id, record)


def _choose_zone(
    state: store.ModelState, constraints: dict[str, str], placement: str, avoid: list[str] | None
) -> str:
    """Return the availability zone of a new machine, or "" if no zone was requested."""
    allowed = [zone for zone in constraints.get("zones", "").split(",") if zone]
    if not placement:
        used = [machine.zone for machine in state.machines if avoid is None or machine.id in avoid]
        return min(allowed, key=used.count, default="")
    zone = placement.removeprefix("zone=")
    if zone.split() != [zone]:
        raise errors.JujuError(f'invalid availability zone "{zone}"')
    if allowed and zone not in allowed:
        raise errors.JujuError(
            f'availability zone "{zone}" is not allowed by the constraint '
            f"zones={','.join(allowed)}"
        )
    return zone


def check_resource(
    state: store.ModelState, application: records.Application, name: str, path: str
) -> None:
    """Raise `errors.JujuError` unless the file at `path` can be uploaded as this resource."""
    declared = relations.application_meta(state, application.name).resources.get(name)
    if declared is None:
        raise errors.JujuError(f'unrecognized resource "{name}"')
    source = pathlib.Path(path)
    if not source.is_file():
        raise errors.JujuError(f'resource "{name}": open {path}: no such file or directory')
    expected = _extension(declared["filename"])
    if declared.get("type", "file") == "file" and _extension(source.name) != expected:
        raise errors.JujuError(
            f'incorrect extension on resource upload "{source.name}", expected "{expected}"'
        )


def add_resource(
    state: store.ModelState,
    home: pathlib.Path,
    application: records.Application,
    name: str,
    path: str,
) -> None:
    """Store a file as the next revision of a resource. Existing units then run `upgrade-charm`."""
    check_resource(state, application, name, path)
    key = f"{application.name}/{name}"
    revision = state.model.next(f"resource:{key}") + 1
    folder = home / "models" / state.uuid / "resources"
    folder.mkdir(parents=True, exist_ok=True)
    stored = folder / f"{application.name}-{name}-{revision}"
    shutil.copyfile(path, stored)
    old = state.resources.get(key)
    digest, size = records.sha384(stored), stored.stat().st_size
    state.resources.add(
        key, records.Resource(application.name, name, revision, str(stored), digest, size)
    )
    if old:
        pathlib.Path(old.path).unlink(missing_ok=True)
    if state.units_of(application.name):
        application.charm_modified_version += 1


def _extension(name: str) -> str:
    """Return a file name's extension, including the dot.

    As in Go and unlike in `pathlib`, the extension of `.profile` is `.profile`.
    """
    return name[name.rindex(".") :] if "." in name else ""


def refresh(
    state: store.ModelState,
    home: pathlib.Path,
    application: records.Application,
    uploaded: records.Charm | None,
    options: dict[str, Any],
) -> None:
    """Apply the settings in `options` to an application.

    If `uploaded` is given, first switch the application to that charm revision.
    """
    if uploaded is not None:
        _check_refresh(state, application, charm.load(pathlib.Path(uploaded.directory)))
        application.charm_url = uploaded.url
        application.charm_modified_version += 1
        application.force_units = bool(options.get("force_units"))
        known = relations.application_meta(state, application.name).options
        application.config = {k: v for k, v in application.config.items() if k in known}
        relations.add_peers(state, application.name)
    storage.check_directives(
        relations.application_meta(state, application.name), options.get("storage") or {}
    )
    application.storage.update(options.get("storage") or {})
    if options.get("trust"):
        application.trust = True
    set_config(state, application, options.get("config") or {}, [])
    for resource, path in (options.get("resources") or {}).items():
        add_resource(state, home, application, resource, path)


def _check_refresh(
    state: store.ModelState, application: records.Application, meta: charm.Meta
) -> None:
    old = relations.application_meta(state, application.name)
    if old.name != meta.name:
        raise errors.JujuError(
            f'cannot refresh "{application.name}": charm name "{meta.name}" does not match '
            f'"{old.name}"'
        )
    bound = {*meta.endpoints, *meta.extra_bindings}
    if bound - {*old.endpoints, *old.extra_bindings} and not state.behaviour.new_endpoints:
        raise errors.JujuError(
            f'setting application "{application.name}" charm: one or more of the provided '
            f'endpoints "{", ".join(sorted({*bound, "juju-info"}))}" do not exist'
        )
    if old.subordinate != meta.subordinate:
        raise errors.JujuError("cannot change an application's subordinacy")
    for relation in state.relations_of(application.name):
        end = relation.end(application.name)
        declared = meta.endpoint(end.name)
        unfit = declared is None or (declared.role, declared.interface) != (
            end.role,
            end.interface,
        )
        if unfit and not (relation.peer and not state.units_of(application.name)):
            raise errors.JujuError(
                f'cannot upgrade application "{application.name}" to charm: would break '
                f'relation "{relation.key}"'
            )
    for instance in state.storage:
        in_use = instance.owner.rsplit("/", 1)[0] == application.name
        if in_use and instance.name not in meta.storage:
            raise errors.JujuError(
                f'cannot upgrade application "{application.name}": in-use storage '
                f'"{instance.name}" removed'
            )
