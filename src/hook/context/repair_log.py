"""The log of automatic repairs, which every unit keeps for the whole cluster.

Each unit merges its own records with those in the other units' databags, and publishes the result.
So a record outlives the unit that made it. The copy on the machine serves `health` and `report`,
and survives a hook whose databag writes Juju discards.
"""

from __future__ import annotations

import contextlib
import logging
import time
from typing import TYPE_CHECKING

import msgspec

from backup import archiver_status
from cluster.model import repair
from cluster.model.repair import Repair
from keeper.maintenance import store as maintenance_store
from machine import codec, state_file
from machine.state_file import StateFile
from machine.untrusted import InputError
from relations.peer.schema import PeerError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from hook.context.unit import Node

log = logging.getLogger(__name__)

_KEY = "repairs"  # in the `extras` of a unit's databag


class _Log(msgspec.Struct, frozen=True):
    repairs: tuple[Repair, ...] = ()


_TEXT = codec.Form(sanitize=True, max_length=300)
_CODEC = codec.Codec(_Log, {"at": codec.Form(maximum=1e11), "summary": _TEXT, "cause": _TEXT})
FILE = StateFile(
    state_file.CHARM_DIR / "repairs.json",
    state_file.record(_CODEC),
    default=_Log(),
    mode=0o600,
    folder_mode=0o755,
)


def read() -> tuple[Repair, ...]:
    """Return the repairs that this unit knew of at its last hook, newest first."""
    return FILE.read().repairs


def update(node: Node, *new: Repair) -> tuple[Repair, ...]:
    """Add `new` and the other units' records to the log, and return the log, newest first."""
    for each in new:
        if each.kind != repair.REQUESTED:
            cause = each.cause or "not recorded"
            log.warning("Automatic repair: %s. Cause: %s", each.summary, cause)
    known = read()
    # Decode the new records first, so that they equal the copies that other units send back.
    new = _CODEC.read_json(_CODEC.to_json(_Log(new))).repairs
    merged = repair.keep_newest((*known, *new, *_published(node), *_nospace_repairs(node.unit)))
    if not merged:
        return ()
    node.peers.set_extra(_KEY, _CODEC.to_json(_Log(merged)))
    if merged != known:
        with contextlib.suppress(OSError):  # The disk may be full. The next hook tries again.
            FILE.write(_Log(merged))
    return merged


def _published(node: Node) -> Iterator[Repair]:
    for unit in node.peers.units():
        with contextlib.suppress(PeerError, InputError):
            yield from _CODEC.read_json(node.peers.extras(unit.name).get(_KEY, "{}")).repairs


def _may_have_gap_since(at: float) -> bool:
    """Return False if this unit's archiver has skipped nothing since a Unix time.

    It may have received the compacted changes already, and only not have uploaded them.
    """
    archiver = archiver_status.FILE.read()
    return not archiver.is_active(time.time()) or archiver.gap_at >= at


def _nospace_repairs(unit: str) -> Iterator[Repair]:
    """Yield the repairs of the keeper, which cannot write to the log itself."""
    report = maintenance_store.REPORT.read()
    if at := report.compacted_at:
        yield Repair(int(at), "nospace", "compacted old revisions", "the database needed room")
    if (at := report.unarchived_at) and _may_have_gap_since(at):
        cause = "writes could not wait for the archive, which may have a gap. Check the backups"
        yield Repair(int(at), "history", "discarded history that was not archived", cause)
    for at in report.recoveries:
        yield Repair(int(at), "nospace", f"freed space on {unit}", "NOSPACE blocked writes")
