"""The one check before a unit's data is served or moved aside.

Three records say which data is current, and each of them can be the outdated one:

- The disk. It can be an old volume or a reverted snapshot. Such data is moved aside. An
  operator can also have replaced it with etcd's own tools. Such data is never served, and is moved
  aside only when the other members have quorum or a restore or recovery replaces it.
- Juju's generation record. It goes back when the controller is restored from a backup. The units
  then change nothing until the operator makes the record follow the disks.
- A promoted standby's order on the remote. It holds until `reinstate` overrules it.

`judge` compares them, and `cluster.plan` drops any steps that its verdict does not permit.

Generation numbers can be compared only within one deployment of the application. A rollback has a
higher number than the restore that it undoes, so it is never mistaken for an outdated record.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable
from typing import NamedTuple

from cluster.analysis import queries
from cluster.model import steps
from cluster.model.generation import Generation
from cluster.model.steps import Steps
from cluster.model.unit_record import Ahead, Unit
from cluster.model.view import Service, View

ORDER_TIMER = "order"
ORDER_WAIT = 120.0
"""Seconds for which a new unit with a primary's volume tries to read the remote before it starts.

Juju gives a new unit its relations one by one, so its first hooks may not know the remote yet.
"""
_RESTARTS = (steps.Restart, steps.Reboot, steps.EndHold, steps.SwitchBack)


class DataVerdict(enum.Enum):
    """What may happen to this unit's data."""

    SERVE = enum.auto()
    NO_DATA = enum.auto()  # the unit may get the data of the committed generation
    SET_ASIDE = enum.auto()  # the data is of an earlier generation, or of another deployment
    UNRECORDED = enum.auto()  # another deployment's data, from which a first cluster may recover
    FOREIGN = enum.auto()  # an operator has put other data under the current stamp
    FENCED = enum.auto()  # a newer generation runs, and its record has not arrived here
    AWAIT_ORDER = enum.auto()  # see `ORDER_WAIT`
    REPLACED = enum.auto()  # a standby was promoted
    RECORD_OUTDATED = enum.auto()


def judge(view: View) -> DataVerdict:
    """Compare this unit's disk, Juju's record and any promotion order."""
    record = view.generation
    disk = view.disk
    if view.mode.orders:
        return DataVerdict.REPLACED
    if units_ahead(record, view.units):
        return DataVerdict.RECORD_OUTDATED
    if disk.token is None:
        return DataVerdict.NO_DATA
    if record is None:
        return DataVerdict.UNRECORDED
    if disk.token != record.token:
        return DataVerdict.SET_ASIDE
    if disk.foreign:
        return DataVerdict.FOREIGN
    if disk.fenced.number >= record.number:
        return DataVerdict.FENCED
    if view.order_problem and _is_new_to_data(view) and view.elapsed(ORDER_TIMER) <= ORDER_WAIT:
        return DataVerdict.AWAIT_ORDER
    return DataVerdict.SERVE


def permits(view: View, planned: Steps) -> bool:
    """Return whether the verdict allows these steps to start, open or move this unit's data."""
    if any(step.starts_data or isinstance(step, _RESTARTS) for step in planned):
        return judge(view) in (DataVerdict.SERVE, DataVerdict.NO_DATA)
    if any(isinstance(step, steps.SetAside | steps.Open | steps.Finish) for step in planned):
        return judge(view) not in (DataVerdict.REPLACED, DataVerdict.RECORD_OUTDATED)
    return True


def needs_order_check(view: View, planned: Steps) -> bool:
    """Return whether a primary must look for a promotion order before these steps.

    The keeper watches for an order while etcd serves. So a hook looks only before it lets clients
    in, and before it has every unit replace its data.
    """
    is_open = view.disk.token is not None and not view.disk.blocks_clients
    return any(
        isinstance(step, steps.Open | steps.PutBack)
        or (isinstance(step, steps.Start) and is_open)
        or (isinstance(step, steps.Propose) and step.proposal is not None)
        or (isinstance(step, steps.Commit) and step.generation.blocks_clients)
        for step in planned
    )


def timer_keys(view: View) -> list[str]:
    """Return the key of the timer for `ORDER_WAIT`, if it should be running."""
    return [ORDER_TIMER] if _is_new_to_data(view) else []


def _is_new_to_data(view: View) -> bool:
    """Return whether this unit has a stopped primary's volume, and has never started etcd."""
    return (
        bool(view.role_record.folders)
        and view.ready
        and queries.has_own_data(view)
        and view.etcd.members is None
        and view.etcd.service is not Service.RUNNING
        and not queries.own_unit(view).progress.last_started
    )


class ServedData(NamedTuple):
    """The stamp of data that is, or was, open to clients. `ours`: this deployment wrote it."""

    token: str
    number: int
    first_revision: int = 0
    ours: bool = True


def find_ahead(
    record: Generation | None, last_started: int, served: ServedData | None
) -> Ahead | None:
    """Return this unit's evidence that Juju's record has gone back, or None if it has none.

    A unit acts only on records that Juju has stored. So the record has gone back if the machine
    has started a later generation, or if the disk has this deployment's data of one. The stamps of
    earlier charm revisions name no deployment, and count only in the first case.

    `last_started` is the last generation that was started on this machine or on its volume.
    `served` is the last data on this unit's disk that was open to clients.
    """
    started_later = last_started > (record.number if record else 0)
    if served and (served.ours or (started_later and served.number <= last_started)):
        latest = max(last_started, served.number)
        found = Ahead(latest, served.token, served.number, served.first_revision)
    elif started_later:
        found = Ahead(last_started)
    else:
        return None
    return found if found.outdates(record) else None


def units_ahead(record: Generation | None, units: Iterable[Unit]) -> dict[str, Ahead]:
    """Return the evidence of each unit that shows that the record is outdated."""
    return {
        u.name: u.cluster.ahead
        for u in units
        if u.cluster.ahead and u.cluster.ahead.outdates(record)
    }
