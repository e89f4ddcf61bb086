"""Pieces of sentences that operators read, written one way everywhere."""

from __future__ import annotations

from cluster.model.view import Member, View


def run(view: View, action: str) -> str:
    """The command that runs `action` with its parameters on Juju's leader, as it is typed."""
    return f"`juju run {view.me.rpartition('/')[0]}/leader {action}`"


def listed(names: list[str]) -> str:
    """The names in a row: `a`, `a and b`, `a, b and c`."""
    return " and ".join(filter(None, (", ".join(names[:-1]), names[-1])))


def name_of(member: Member) -> str:
    """The name of `member`; etcd learns it only when the member starts."""
    return member.name or f"the new member {member.id:x}"
