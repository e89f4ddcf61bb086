"""Applies the options that etcd reads: checks them first, and reverts them if etcd rejects them.

The leader records two things in the application databag: the options that all units last ran
with, and any options that etcd cannot start with on some unit. While a rejection is recorded, no
unit applies those options, and units that already did revert. It is cleared when the operator
changes the options, or when the unit that rejected them can use them after all.
"""

from __future__ import annotations

import contextlib
import json
import logging
import time
from typing import TYPE_CHECKING, cast

from msgspec import structs

import errors
from cluster.model.repair import Repair
from cluster.model.view import Failure, Service, Unit
from etcd.server import config as etcd_config
from etcd.server import exit_reason, service
from etcd.server.exit_reason import FailureKind
from hook.context import configurator, repair_log
from hook.context import settings as charm_settings
from hook.context.configurator import EtcdConfigurator
from hook.context.settings import Settings, SettingsError
from machine import files, state_file, untrusted
from machine.state_file import StateFile
from machine.untrusted import InputError

if TYPE_CHECKING:
    from collections.abc import Mapping

    from hook.context.unit import Node, PreparedNode
    from relations.peer.relation import Peers


log = logging.getLogger(__name__)

AGREED = "options"
REFUSED = "refused-options"  # "FINGERPRINT REASON"
REFUSED_BY = "refused-options-by"  # "FINGERPRINT UNIT"
FAILED = StateFile(
    files.MEMORY / "failed-options",
    state_file.TEXT,
    default="",
)
RETRY = 60.0  # seconds before a configuration check that could not run is repeated
_OPTIONS = (FailureKind.ADDRESS, FailureKind.OTHER)
"""The kinds of start-up failure that new options can cause."""


def read_settings(
    raw: charm_settings.Raw,
    peers: Peers,
    application: str,
    own: Failure | None = None,
) -> Settings:
    """Return the settings that this unit should use.

    `raw` is the output of `config-get`. `own` is a rejection by this unit's etcd that is not yet
    published.

    Raises:
        SettingsError: the options are unusable, and there are no previous ones.
        PeerError: the peer relation cannot be read.
    """
    state = peers.state()
    fingerprint, _, reason = state.get(REFUSED, "").partition(" ")
    refused = {fingerprint: reason} if fingerprint else {}
    published = [unit.rejected_options for unit in peers.units()]
    refused |= {each.of: each.reason for each in (*published, own) if each}
    return charm_settings.resolve(raw, _agreed(state.get(AGREED, "")), refused, application)


def _agreed(text: str) -> charm_settings.Raw:
    if not text:
        return {}
    try:
        return cast("charm_settings.Raw", untrusted.json_object(text))
    except InputError:
        log.warning("Ignoring the record of the previous options, because it is malformed")
        return {}


def apply_options(node: PreparedNode, *, options_only: bool) -> None:
    """Write etcd's configuration, or keep the current one if etcd rejects the new options.

    `options_only` means that no other part of the configuration can have changed.

    Raises:
        SettingsError: etcd rejects the options, and there are no previous ones.
    """
    if (
        node.state.me.rejected_options
        and node.state.me.rejected_options.of != node.settings.requested_fingerprint
    ):
        node.state.update_me(rejected_options=None)
    started = node.root.stamp() is not None
    if options_only and (
        not started or configurator.FINGERPRINT_FILE.read() == node.settings.fingerprint
    ):
        return
    try:
        if started:
            EtcdConfigurator(node).refresh()
        elif node.ready and not etcd_config.CONFIG.exists():
            EtcdConfigurator(node).check_options()
    except errors.OptionsError as error:
        if node.settings.fingerprint == node.state.me.options:
            log.warning("Keeping etcd's current configuration: %s", error)
            if isinstance(error, errors.SettingError):  # The release has changed under them.
                configurator.FINGERPRINT_FILE.remove()  # Check again in every hook.
                problem = f"{error}. Change the option extra-settings"
                node.state.settings = structs.replace(node.settings, problem=problem)
            return  # etcd already runs with these options, so they are not the cause.
        log.warning("etcd cannot start with the new options: %s", error)
        _reject(node, str(error))
        EtcdConfigurator(node).refresh()
    except errors.EtcdError as error:
        if not started:
            raise
        log.warning("Cannot check etcd's new configuration, will retry: %s", error)
        # Revert the settings, or this unit would publish a port that etcd does not listen on.
        with contextlib.suppress(SettingsError):
            _revert(node, Failure(node.settings.fingerprint, str(error)))
        node.state.settings = structs.replace(node.settings, problem=str(error))
        node.schedule_reconcile(RETRY)


def _reject(node: Node, reason: str) -> None:
    """Publish that etcd cannot use the current options, and revert to the previous ones."""
    # The reason must end with the unit's name, because a leader that runs an earlier charm
    # revision reads the name from there.
    rejection = Failure(node.settings.fingerprint, f"{reason} ({node.unit})")
    node.state.update_me(rejected_options=rejection)
    _revert(node, rejection)
    summary = f"returned to the previous options on {node.unit}"
    repair_log.update(node, Repair(int(time.time()), "options", summary, reason))


def _revert(node: Node, rejection: Failure) -> None:
    node.state.settings = read_settings(node.options, node.peers, node.application, rejection)


def retry_rejected(node: Node) -> None:
    """Check rejected options again, and withdraw this unit's rejection if they now pass.

    The cause may be gone: the database has shrunk, etcd was upgraded, or a port is free. Options
    that passed the check but failed at the restart are not retried, because every retry would
    cost another restart.
    """
    used = node.settings
    wanted = node.settings.rejected
    if wanted is None or node.state.me.rejected_options is None:
        return
    if FAILED.read() == wanted.fingerprint:
        return
    node.state.settings = wanted
    try:
        EtcdConfigurator(node).check_options()
        node.state.update_me(rejected_options=None)
    except errors.EtcdError as error:
        log.info("etcd still cannot start with the new options: %s", error)
    finally:
        node.state.settings = used


def revert_if_failed(node: Node, wait: float) -> None:
    """Revert to the previous options if etcd failed at its rolling restart with new ones.

    Wait up to `wait` seconds for etcd to be ready with the previous options.
    """
    if node.state.me.options in ("", node.settings.fingerprint):
        return
    if service.state() is not Service.FAILED:
        return
    failure = exit_reason.read_last_failure()
    if failure is None or failure.kind not in _OPTIONS:
        return
    log.warning("Reverting the options, because etcd failed with them: %s", failure.message)
    FAILED.write(node.settings.fingerprint)
    try:
        _reject(node, failure.message)
    except SettingsError as error:
        log.warning("Cannot revert, because there are no previous options: %s", error)
        # Withdraw this unit's rejection of the options. There are no previous options to revert
        # to, so a recorded rejection would leave every unit without usable options.
        node.state.update_me(rejected_options=None)
        return
    EtcdConfigurator(node).configure()
    service.restart(wait)


def record_outcome(node: Node, *, healthy: bool) -> None:
    """Record the options that all units run with, and any options that a unit rejected.

    Only the Juju leader records anything. `healthy` means that all members are healthy.
    """
    if not node.peers.is_leader():
        return
    used = node.settings
    living = [node.state.me, *(u for u in node.peers.units() if u.alive and u.name != node.unit)]
    _record_rejection(node.peers, used.requested_fingerprint, living)
    same = all(u.options == used.fingerprint and not u.stale for u in living)
    if healthy and same and not used.problem:
        record_agreed(node)


def record_agreed(node: Node) -> None:
    """Record the options in effect as those to return to if later ones fail. Leader only."""
    node.peers.set_state(AGREED, json.dumps(dict(node.settings.raw), sort_keys=True))


def _record_rejection(peers: Peers, wanted: str, living: list[Unit]) -> None:
    """Record or clear the rejection of the options with the fingerprint `wanted`.

    A rejection stays recorded after the unit that reported it is removed. Otherwise, removing that
    unit would make the other units apply the rejected options.
    """
    for unit in sorted(living, key=lambda unit: unit.name):
        if unit.rejected_options and unit.rejected_options.of == wanted:
            peers.set_state(REFUSED, f"{wanted} {unit.rejected_options.reason}")
            peers.set_state(REFUSED_BY, f"{wanted} {unit.name}")
            return
    state = peers.state()
    if REFUSED not in state and REFUSED_BY not in state:
        return
    outdated = state.get(REFUSED, "").partition(" ")[0] != wanted
    withdrawn = _rejecting_unit(state) in (unit.name for unit in living)
    if outdated or withdrawn:
        peers.set_state(REFUSED, "")
        peers.set_state(REFUSED_BY, "")


def _rejecting_unit(state: Mapping[str, str]) -> str:
    """Return the unit whose rejection is recorded.

    A leader of an earlier charm revision neither writes nor clears `REFUSED_BY`. It names the
    unit only at the end of the reason, as `(etcd/1)`.
    """
    fingerprint, _, reason = state.get(REFUSED, "").partition(" ")
    recorded_for, _, unit = state.get(REFUSED_BY, "").partition(" ")
    if recorded_for == fingerprint:
        return unit
    return reason.rpartition("(")[2].removesuffix(")")
