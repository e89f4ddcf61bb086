"""Stands in for Juju, and calls the outermost functions that hooks and actions use for backups.

Everything here acts on the running machine.
"""

from __future__ import annotations

import contextlib
import re
import types
from typing import TYPE_CHECKING, Any, NamedTuple

import errors
from backup import keeper_files
from backup.local.catalog import LocalCatalog
from backup.pitr.archive import DamagedError
from backup.remote import encryption, selection
from backup.remote.error_map import RemoteError
from backup.restore import fetch
from cluster.analysis import revision_bump
from cluster.maintenance.model import Hold
from cluster.model.generation import RemoteBackup
from cluster.model.mode import Mode, Stage
from cluster.model.unit_record import DiskReport, Unit
from commands.framework.action_base import ActionError
from commands.recovery import restore_source
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import STAMP_FILE
from hook.backups import damage_reports, last_writes
from hook.backups.manager import Backups
from hook.backups.sources import RestoreSources
from hook.context.settings import Settings
from simulation.backups import etcd
from simulation.backups.world import CLOCK, FOLDER, Violation
from support import keeper_config
from support.any_record import replace

if TYPE_CHECKING:
    from backup.admin.operations import Operations
    from backup.remote.encryption import Passphrases
    from backup.remote.settings import RemoteSettings
    from cluster.model.generation import Snapshot as Source
    from simulation.backups.world import Application, Machine, Snapshot

REFUSALS = (errors.Error, RemoteError, ActionError)


class Peers:
    """The peer relation. `reported` has what this unit has published."""

    def __init__(self, app: Application) -> None:
        self._app = app
        self.identity = ("etcd", "prod" if app.model in FOLDER else "other", f"{app.model}-89ab")
        self.reported: dict[str, str] = {}

    def generation(self) -> Any:
        return self._app.generation

    def restored(self) -> Any:
        return self._app.restored

    def upgrade(self) -> None:
        return None

    def state(self) -> dict[str, str]:
        return {}

    def ensure_backup_keys(self, _: object) -> Any:
        return self._app.keys

    def units(self) -> list[Unit]:
        disk = DiskReport(token=self._app.generation.token)
        return [Unit(each.name, peer_url="url", disk=disk) for each in self._app.machines]

    def extras(self, unit: str) -> dict[str, str]:
        machine = next(each for each in self._app.machines if each.name == unit)
        snapshots = LocalCatalog(unit, machine.data_root).to_json()
        return {"local-snapshots": snapshots, **self.reported}

    def set_extra(self, key: str, value: str) -> None:
        self.reported[key] = value


class Node:
    """The parts of `hook.context.unit.Node` that backups use."""

    application = "etcd"
    local_url = "here"
    mode = Mode(Stage.OWN_CLUSTER)

    def __init__(self, machine: Machine) -> None:
        options = machine.app.options
        self.unit, self.peers = machine.name, Peers(machine.app)
        self.root = types.SimpleNamespace(path=machine.data_root)
        self.download_dir = machine.data_root / "fetched"
        self.settings = Settings(
            backup_interval=options["interval"],
            backup_retention=options["retention"],
            archive=bool(options["archive_interval"]),
            archive_retention=options["archive_retention"],
            cluster_name="" if machine.app.model in options["folder"] else options["folder"],
            recover_total_loss=True,
        )

    def unit_endpoints(self) -> tuple[str, ...]:
        return ("here",)

    def current_admin_tls(self) -> None:
        return None

    def client(self) -> etcd.Client:
        return etcd.CLIENT


def _find_settings(bucket: str) -> RemoteSettings:
    world = CLOCK.world
    return (bucket == "primary" and world.machine.app.remote) or world.buckets[bucket].settings


def add_passphrases(
    settings: RemoteSettings,
    secret: dict[str, str] | None,
    inherited: Passphrases = encryption.NONE,
) -> RemoteSettings:
    """Return a remote as a hook finds it, given `backup-passphrase` and an export."""
    choices = selection.Choice(selection.RemoteState.READY, settings), selection.OFF
    return selection.encrypt(choices, secret, None, inherited)[0].settings


class SimulatedBackups(Backups):
    """Gives the operator's commands the simulated cluster and ports."""

    def build_operations(self) -> Operations:
        return replace(super().build_operations(), cluster=etcd.CLIENT, host=etcd.HOST)


def build_backups(node: Node | None = None) -> Backups:
    world = CLOCK.world
    options = world.machine.app.options

    def choose(name: str, wanted: bool) -> selection.Choice:
        ready = selection.Choice(selection.RemoteState.READY, _find_settings(name))
        return ready if wanted and options["remote"] else selection.OFF

    copy = choose("copy", options["copy"])
    remotes = choose("primary", True), options["folder"], copy
    return SimulatedBackups(node or Node(world.machine), *remotes, etcd.HOST.store)


def build_operations() -> Operations:
    return build_backups().build_operations()


def verify(wanted: str) -> None:
    """Run `verify-backup`."""
    with etcd.judging_verification():
        build_operations().verify(wanted)


def configure_keeper() -> None:
    """Write the keeper's files, as a hook does."""
    world = CLOCK.world
    machine, app = world.machine, world.machine.app
    claimant, options = build_backups().claimant, dict(app.options)
    remote, copy = (_find_settings(name) for name in ("primary", "copy"))
    options["copy"] = copy.fingerprint if options["copy"] and options["remote"] else ""
    options["remote"] = remote.fingerprint if options["remote"] else ""
    machine.config = keeper_config.build(
        machine.name, "here", ca="", cert="", key="",
        generation=app.generation.number, token=app.generation.token,
        highest_revision=revision_bump.highest_known(app.generation),
        application="etcd", model=claimant.model, model_uuid=claimant.model_uuid,
        restored_from=claimant.continues, owner_wrote_at=claimant.owner_wrote_at,
        workdir=f"{machine.data_root}/backup", keys=app.keys.fingerprint,
        local_snapshot_interval=3600.0, )  # fmt: skip
    machine.config = replace(machine.config, **options)
    keeper_files.update(keeper_files.SECRETS, remote=remote, copy=copy, keys=app.keys)
    hold = Hold.RESTORE if app.restoring else Hold.NONE
    keeper_files.update(keeper_files.INPUTS, optional_config=machine.config, hold=hold)


class Chosen(NamedTuple):
    """What `restore` is going to restore, and what it tells the operator."""

    source: Source
    warnings: tuple[str, ...]
    message: str


def choose_source(**params: object) -> Chosen:
    """Return the source for the parameters of `restore`. Raise one of `REFUSALS` if it stops."""
    node = Node(CLOCK.world.machine)
    charm = types.SimpleNamespace(build_backups=build_backups)
    params = {name.replace("_", "-"): value for name, value in params.items()}
    with restore_source.open_source(charm, node, params) as found:
        for each in found.warnings:
            CLOCK.world.log(each)
        return Chosen(found.detail, found.warnings, "; ".join((*found.warnings, *found.notes)))


def choose_latest() -> Chosen | None:
    """Return the source that a dry run of `restore time=latest` finds, or None if that stops."""
    with contextlib.suppress(*REFUSALS):
        return choose_source(time="latest", dry_run=True)
    return None


def find_anyway(refusal: str) -> dict[str, object]:
    """Return the parameters with which a refused restore offers to proceed, or none."""
    found = re.search(r"anyway, start with `.*? (revision|backup-id)=([^ `]+)", refusal)
    return {found[1]: int(found[2]) if found[2].isdecimal() else found[2]} if found else {}


def prepare(source: Source) -> Snapshot:
    """Return the data that a unit builds from a source. Raise one of `REFUSALS` if it cannot."""
    world, backups = CLOCK.world, build_backups()
    remotes = backups.remotes_for(source) if isinstance(source, RemoteBackup) else (None, None)
    with etcd.work_directory() as folder:
        fetched = fetch.fetch(
            source, folder, remotes[0], None, remotes[1], backups.keys, snapshots=etcd.SNAPSHOTS
        )
    found = etcd.read(fetched.path)
    if found.mixed:
        raise Violation(f"a restore mixes two histories: {source}")
    if found.state.revision != source.revision:
        raise Violation(f"a restore does not reach its revision: {source}")
    world.log(f"prepared {source.id} at {source.revision}")
    return found


def recover() -> tuple[Source, Snapshot] | None:
    """Return what an automatic recovery from total loss reaches, or None if it waits."""
    node = Node(CLOCK.world.machine)
    for _ in range(4):
        source, _ = RestoreSources(build_backups(node)).find_recovery_source()
        if source is None:
            return None
        try:
            return source, prepare(source)
        except DamagedError as error:
            damage_reports.add(node, error.objects)
        except REFUSALS:
            return None
    return None


def take_last_backup() -> None:
    """Make one attempt to save the last writes, as the last unit's removal does."""
    config = keeper_files.read_config()
    if config and (target := last_writes.find_target(config.storage, config.backups)):
        current = DataRoot(config.workspace.data_root).current
        current.mkdir(exist_ok=True)
        STAMP_FILE.inside(current).write(etcd.HOST.etcd.read_stamp())
        remote = etcd.HOST.store.connect(target.settings)
        with contextlib.suppress(*REFUSALS):
            last_writes.save(config, remote, archives=False, member=etcd.HOST.etcd)
