"""Manual membership changes, with the same safety checks as the charm's own policy."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence

import errors
from cluster.analysis import absence, queries
from cluster.model.unit_record import Unit
from cluster.model.view import Member
from etcd.client.api import Client
from values.invalid import AmbiguousValueError, InvalidValueError, quote


class OperatorError(errors.EtcdError):
    """The operator's request was rejected. The message says why, and what to do."""


def find(members: Sequence[Member], which: str) -> Member:
    """Return the member that a member name, a unit name or an ID refers to.

    Raises:
        OperatorError: no member fits, or several do.
    """
    try:
        found = parse_member(which, {member.id: member.name for member in members})
    except InvalidValueError as error:
        raise OperatorError(f"Cannot find the member {quote(which)}. {error}") from error
    return next(member for member in members if member.id == found)


def remove(client: Client, which: str, units: Iterable[Unit]) -> Member:
    """Remove a member, unless it belongs to a unit or removing it would lose quorum.

    `which` names the member in any form that `find` accepts.

    Raises:
        OperatorError: the member does not exist, belongs to a unit, or is needed for quorum.
    """
    members = client.observe().members
    member = find(members, which)
    unit = next((u for u in units if u.alive and queries.is_member_of(member, u)), None)
    if unit is not None:
        raise OperatorError(
            f"{which} was not removed. It belongs to the unit {unit.name}, which would rejoin. "
            f"Run `juju remove-unit {unit.name}` instead"
        )
    if not absence.may_be_away(members, member, absence.Absence.REMOVAL):
        reason = (
            "A defragmentation is in progress. Try again when it has finished"
            if any(each.defragmenting for each in members)
            else "Quorum would need more healthy voting members than would remain. Repair an "
            "unhealthy member first, or let it catch up"
        )
        raise OperatorError(f"{member.name or which} was not removed. {reason}")
    client.remove(member.id)
    return member


def move_leader(client: Client, which: str = "") -> Member:
    """Transfer raft leadership to a member, by default the most up-to-date other voter.

    Raises:
        OperatorError: the member does not exist, or cannot become leader.
    """
    members = client.observe().members
    leader = client.leader()
    able = [m for m in members if not m.learner and m.healthy and m.id != leader]
    if which:
        chosen = find(members, which)
        if chosen.id == leader:
            return chosen
        if chosen not in able:
            raise OperatorError(
                f"{which} cannot become leader, because it is a learner or is not responding"
            )
    elif able:
        chosen = max(able, key=lambda m: m.raft_index)
    else:
        raise OperatorError("Leadership was not moved. No other voting member is healthy")
    client.move_leader(chosen.id)
    return chosen


def parse_member(text: str, names: Mapping[int, str]) -> int:
    """Return the ID of the member that the text refers to.

    An exact match of a name or a hexadecimal ID, as `member-list` prints them, takes precedence.
    Otherwise the text may be:

    - a unit name, or a member name in different letter case;
    - a hexadecimal ID in upper case or with leading zeros;
    - a decimal ID, as `etcdctl -w json` prints it. Juju and jq round large numbers to 53 bits, so
      a rounded ID matches too.

    `names` maps member IDs to names. A member that never started has an empty name.

    Raises:
        AmbiguousValueError: the text fits several members.
        InvalidValueError: the text fits no member.
    """
    text = text.strip()
    for member, name in names.items():
        if text and text in (name, f"{member:x}", f"0x{member:x}"):
            return member
    text = text.lower()
    found = {m for m, name in names.items() if name and name.lower() == text.replace("/", "-")}
    if re.fullmatch(r"(0x)?[0-9a-f]{1,32}", text):
        found.add(int(text, 16))
    if re.fullmatch(r"[0-9]{1,32}", text):
        exact = {int(text)} & names.keys()
        found |= exact or {member for member in names if float(member) == float(text)}
    found &= names.keys()
    if len(found) == 1:
        return found.pop()
    if found:
        ids = " or ".join(f"0x{member:x}" for member in sorted(found))
        raise AmbiguousValueError(f"It matches several members. Give one of these IDs: {ids}")
    known = ", ".join(f"{name or 'unstarted'} ({member:x})" for member, name in names.items())
    raise InvalidValueError(f"The members are {known}")
