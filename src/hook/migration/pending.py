"""Finds out cheaply whether anything awaits its conversion. Every hook loads this module."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from backup import keeper_files
from hook.context import config_rollout
from relations.peer.schema import PeerError

if TYPE_CHECKING:
    from relations.peer.relation import Peers

# Keys in the application's `state`.
OLD_OPTIONS = "options"  # the options in force, up to release 2.0
SHARED_CERTIFICATE = "shared-certificate"  # set until `records` has revoked that certificate
DRILL_CA = "drill-ca"  # set until `drill` has given an earlier release's drill a CA of its own


def has_old_files(peers: Peers) -> bool:
    """Return whether this unit has yet to convert its machine."""
    return has_old_keeper_files() or has_old_options(peers)


def has_old_keeper_files() -> bool:
    """Return whether the keeper's files are still those of a release before 2.0."""
    return any(path.exists() for path in keeper_files.list_old_paths())


def has_old_options(peers: Peers) -> bool:
    """Return whether the options in force are still only in the record of an earlier release."""
    with contextlib.suppress(PeerError):  # The reconcile reports this.
        state = peers.state()
        is_old = OLD_OPTIONS in state and config_rollout.IN_FORCE not in state
        return is_old and not config_rollout.CONVERTED.exists()
    return False


def has_old_records(peers: Peers) -> bool:
    """Return whether the leader has yet to convert the application's records."""
    state = peers.state()
    is_due = any(key in state for key in (OLD_OPTIONS, SHARED_CERTIFICATE, DRILL_CA))
    return is_due or not peers.has_current_format()
