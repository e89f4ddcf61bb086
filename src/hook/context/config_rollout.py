"""Applies the options that etcd reads: checks them first, and reverts them if etcd rejects them.

The leader records two things in the application databag: the options in force, and any options
that etcd cannot start with on some unit. While a rejection is recorded, no unit applies those
options, and units that already did revert. It is cleared when the operator changes the options, or
when the unit that rejected them can use them after all.
"""

from __future__ import annotations

import json
import logging
import time
from typing import TYPE_CHECKING

from msgspec import structs

import errors
from cluster.model.repair import Repair
from cluster.model.unit_record import ConfigReport, Failure, Unit
from cluster.model.view import Service
from etcd.server import config as etcd_config
from etcd.server import exit_reason, service
from etcd.server.exit_reason import FailureKind
from hook.context import configurator, inheritance, repair_log, resolution
from hook.context.configurator import EtcdConfigurator
from hook.context.resolution import EtcdRejection
from hook.context.settings import ETCD, Problem, Settings, SettingsError
from machine import files, state_file
from machine.state_file import StateFile
from values.options import Raw

if TYPE_CHECKING:
    from collections.abc import Mapping

    from hook.context.unit import Node, PreparedNode
    from relations.peer.relation import Peers


log = logging.getLogger(__name__)

IN_FORCE = "options-in-force"  # a JSON object; see `resolution.select_for_record`
REFUSED = "refused-options"  # "FINGERPRINT REASON"
REFUSED_BY = "refused-options-by"  # "FINGERPRINT UNIT", and then any options at fault
CONVERTED = StateFile(files.MEMORY / "converted-options", state_file.TEXT, default="")
"""Stands in for `IN_FORCE` on a unit that is refreshed before the leader; see `hook.migration`."""
FAILED = StateFile(
    files.MEMORY / "failed-options",
    state_file.TEXT,
    default="",
)
RETRY = 60.0  # seconds before a configuration check that could not run is repeated
_OPTIONS = (FailureKind.ADDRESS, FailureKind.OTHER)
"""The kinds of start-up failure that new options can cause."""


def read_settings(
    raw: Raw, peers: Peers, application: str, own: ConfigReport | None = None
) -> Settings:
    """Return the settings that this unit should use.

    `raw` is the output of `config-get`. `own` is this unit's report, if it has a rejection that is
    not yet published.

    Raises:
        PeerError: the peer relation cannot be read.
    """
    state = peers.state()
    reports = {unit.name: unit.config for unit in peers.units()}
    if own is not None:
        reports[peers.name] = own
    rejections = [
        EtcdRejection(*report.rejected_options, report.rejected_names)
        for report in reports.values()
        if report.rejected_options
    ]
    fingerprint, _, reason = state.get(REFUSED, "").partition(" ")
    if fingerprint:
        rejections.append(EtcdRejection(fingerprint, reason, _read_rejecting_unit(state)[1]))
    inherited = inheritance.read(state)
    return resolution.resolve(raw, _read_earlier(peers), rejections, application, inherited)


def _read_earlier(peers: Peers) -> Raw:
    """Return the options that were last in force, or {} for a new application."""
    return resolution.parse_record(peers.state().get(IN_FORCE) or CONVERTED.read())


def apply_options(node: PreparedNode, *, options_only: bool) -> None:
    """Write etcd's configuration, without any group of new options that etcd rejects.

    `options_only` means that no other part of the configuration can have changed.

    Raises:
        SettingsError: etcd rejects the options, and none can take their place.
    """
    rejection = node.state.me.config.rejected_options
    if rejection and rejection.of != node.settings.requested_fingerprint:
        node.state.update_config(rejected_options=None, rejected_names=())
    started = node.root.stamp() is not None
    if options_only and (
        not started or configurator.FINGERPRINT_FILE.read() == node.settings.fingerprint
    ):
        return
    try:
        _configure(node, started=started)
    except errors.OptionsError as error:  # etcd already runs with these options.
        log.warning("Keeping etcd's current configuration: %s", error)
        if isinstance(error, errors.SettingError):  # The release has changed under them.
            configurator.FINGERPRINT_FILE.remove()  # Check again in every hook.
            problem = Problem(("extra-settings",), f"{error}. Change the option extra-settings")
            _add_problem(node, node.settings, problem)
    except errors.EtcdError as error:
        if not started:
            raise
        log.warning("Cannot check etcd's new configuration, will retry: %s", error)
        # Revert the settings, or this unit would publish a port that etcd does not listen on.
        wanted = node.settings
        failure = Failure(wanted.requested_fingerprint, str(error))
        own = structs.replace(node.state.me.config, rejected_options=failure, rejected_names=())
        kept = read_settings(node.options, node.peers, node.application, own)
        kept = structs.replace(kept, problems=wanted.problems)
        _add_problem(node, kept, Problem(tuple(ETCD), str(error)))
        node.schedule_reconcile(RETRY)


def _configure(node: PreparedNode, *, started: bool) -> None:
    """Check and write the configuration. Each round drops a group, until etcd accepts the rest.

    Raises:
        errors.OptionsError: the check fails with the options that etcd already runs with.
    """
    while True:
        try:
            if started:
                EtcdConfigurator(node).refresh()
            elif node.ready and not etcd_config.CONFIG.exists():
                EtcdConfigurator(node).check_options()
            return
        except errors.OptionsError as error:
            if node.settings.fingerprint == node.state.me.config.options:
                raise
            log.warning("etcd cannot start with the new options: %s", error)
            _reject(node, *_find_culprits(node, str(error)))


def _add_problem(node: Node, settings: Settings, problem: Problem) -> None:
    node.state.settings = structs.replace(settings, problems=(*settings.problems, problem))


def _find_culprits(node: Node, reason: str) -> tuple[str, tuple[str, ...]]:
    """Return why etcd cannot start, and the options at fault. Each change is tried alone."""
    wanted, earlier = node.settings, _read_earlier(node.peers)
    changed = resolution.list_changed_groups(wanted, earlier)
    base = dict(wanted.raw)
    for group in changed:
        base |= resolution.fall_back(group, earlier)[0]
    culprits: dict[tuple[str, ...], str] = {}
    for group in changed if len(changed) > 1 else ():
        alone = Settings.load(base | {name: wanted.raw[name] for name in group.names})
        try:
            _check(node, alone)
        except errors.OptionsError as error:
            culprits[group.names] = str(error)
    culprits = culprits or {group.names: reason for group in changed}
    names = tuple(name for group in culprits for name in group)
    return "; ".join(dict.fromkeys(culprits.values())) or reason, names


def _check(node: Node, settings: Settings) -> None:
    """Check other settings than those in force. See `EtcdConfigurator.check_options`."""
    used, node.state.settings = node.settings, settings
    try:
        EtcdConfigurator(node).check_options()
    finally:
        node.state.settings = used


def _reject(node: Node, reason: str, names: tuple[str, ...] = ()) -> None:
    """Publish that etcd cannot use some options, by default all changed ones, and revert them.

    Raises:
        SettingsError: that would change nothing. No rejection is published.
    """
    rejection = Failure(node.settings.requested_fingerprint, f"{reason} ({node.unit})")
    own = node.state.me.config
    names = (*own.rejected_names, *names) if names else ()
    own = structs.replace(own, rejected_options=rejection, rejected_names=names)
    reverted = read_settings(node.options, node.peers, node.application, own)
    if reverted.fingerprint == node.settings.fingerprint:
        raise SettingsError(
            f"etcd cannot start with these options: {rejection.reason}. Nothing was changed. "
            f"Set other values with `juju config {node.application}`"
        )
    node.state.update_me(config=own)
    node.state.settings = reverted
    summary = f"returned to the previous options on {node.unit}"
    repair_log.update(node, Repair(int(time.time()), "options", summary, reason))


def retry_rejected(node: Node) -> None:
    """Check rejected options again, and withdraw this unit's rejection if they now pass.

    The cause may be gone: the database has shrunk, etcd was upgraded, or a port is free. Options
    that passed the check but failed at the restart are not retried, because every retry would
    cost another restart.
    """
    wanted = node.settings.rejected
    if wanted is None or node.state.me.config.rejected_options is None:
        return
    if FAILED.read() == wanted.fingerprint:
        return
    try:
        _check(node, wanted)
        node.state.update_config(rejected_options=None, rejected_names=())
    except errors.EtcdError as error:
        log.info("etcd still cannot start with the new options: %s", error)


def revert_if_failed(node: Node, wait: float) -> None:
    """Revert to the previous options if etcd failed at its rolling restart with new ones.

    Wait up to `wait` seconds for etcd to be ready with the previous options.
    """
    if node.state.me.config.options in ("", node.settings.fingerprint):
        return
    if service.state() is not Service.FAILED:
        return
    failure = exit_reason.read_last_failure()
    if failure is None or failure.kind not in _OPTIONS:
        return
    log.warning("Reverting the options, because etcd failed with them: %s", failure.message)
    FAILED.write(node.settings.requested_fingerprint)
    try:
        _reject(node, failure.message)
    except SettingsError as error:
        log.warning("Cannot revert, because there are no previous options: %s", error)
        return
    EtcdConfigurator(node).configure()
    service.restart(wait)


def record_outcome(node: Node, *, healthy: bool) -> None:
    """Record the options in force, and any options that a unit rejected.

    Only the Juju leader records anything. `healthy` means that all members are healthy.
    """
    if not node.peers.is_leader():
        return
    used = node.settings
    living = [node.state.me, *(u for u in node.peers.units() if u.alive and u.name != node.unit)]
    _record_rejection(node.peers, used.requested_fingerprint, living)
    same = all(u.config.options == used.fingerprint and not u.etcd.stale for u in living)
    record_in_force(node, etcd_runs_them=healthy and same)


def record_in_force(node: Node, *, etcd_runs_them: bool) -> None:
    """Record the options in force as those to return to if later ones fail. Leader only."""
    earlier = _read_earlier(node.peers)
    record = resolution.select_for_record(node.settings, earlier, etcd_runs_them=etcd_runs_them)
    node.peers.set_state(IN_FORCE, json.dumps(record, sort_keys=True))


def _record_rejection(peers: Peers, wanted: str, living: list[Unit]) -> None:
    """Record or clear the rejection of the options with the fingerprint `wanted`.

    A rejection stays recorded after the unit that reported it is removed. Otherwise, removing that
    unit would make the other units apply the rejected options.
    """
    for unit in sorted(living, key=lambda unit: unit.name):
        if unit.config.rejected_options and unit.config.rejected_options.of == wanted:
            peers.set_state(REFUSED, f"{wanted} {unit.config.rejected_options.reason}")
            peers.set_state(REFUSED_BY, " ".join((wanted, unit.name, *unit.config.rejected_names)))
            return
    state = peers.state()
    if REFUSED not in state and REFUSED_BY not in state:
        return
    outdated = state.get(REFUSED, "").partition(" ")[0] != wanted
    withdrawn = _read_rejecting_unit(state)[0] in (unit.name for unit in living)
    if outdated or withdrawn:
        peers.set_state(REFUSED, "")
        peers.set_state(REFUSED_BY, "")


def _read_rejecting_unit(state: Mapping[str, str]) -> tuple[str, tuple[str, ...]]:
    """Return the unit whose rejection is recorded, and the options at fault."""
    fingerprint = state.get(REFUSED, "").partition(" ")[0]
    match state.get(REFUSED_BY, "").split():
        case [recorded_for, unit, *names] if recorded_for == fingerprint:
            return unit, tuple(names)
        case _:
            return "", ()
