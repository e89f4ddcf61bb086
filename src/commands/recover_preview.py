"""What an operator is told before a recovery: what is kept, and what may still serve."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.model.view import DiskFacts, Service
from etcd.admin import formatting
from etcd.offline import integrity
from etcd.server import service
from hook.backups import fencing
from hook.context.unit import Node
from keeper import fencing as keeper_fencing
from keeper.fencing import Known

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


def left_behind_by(node: Node) -> tuple[dict[str, str], str]:
    """Which other members of the cluster this unit reaches, and what follows, in words."""
    known = Known.read()
    members: Mapping[str, str] = known.members if known is not None else {}
    lost: list[str] = []
    if not members:
        members, lost = _heard_of(node)
    answers = fencing.ask(node, members)
    reached = [keeper_fencing.place(members, url) for url in members if url in answers]
    silent = [keeper_fencing.place(members, url) for url in members if url not in answers] + lost
    keys = formatting.labels(
        [name.replace("/", "-").replace(" ", "-") for name in members.values()]
    )
    told = {
        key: f"{url} {'answers' if url in answers else 'cannot be reached'}"
        for key, url in zip(keys, members, strict=True)
    }
    return told, left_behind(node.unit, reached, silent)


def _heard_of(node: Node) -> tuple[dict[str, str], list[str]]:
    """The other members by the word of all units: no quorum ever answered one that just joined.

    Returns:
        Peer URL to unit, and the units whose addresses nobody tells any more.
    """
    committed, units = node.peers.generation(), node.peers.units()
    if committed is None:
        return {}, []
    at = {founder.unit: founder.peer_url for founder in committed.founders}
    voters = {name for u in units if u.voters_of == committed.token for name in u.voters}
    names = sorted((voters or at.keys()) - {node.unit})
    at |= {unit.name: unit.peer_url for unit in units if unit.peer_url}
    return {at[name]: name for name in names if name in at}, [n for n in names if n not in at]


def left_behind(unit: str, reached: Sequence[str], silent: Sequence[str]) -> str:
    """What the other members may still do after a recovery, in words.

    Args:
        unit: who has looked.
        reached: members whose etcd answers, each with its address.
        silent: those that do not answer.
    """
    words: list[str] = []
    if silent:
        words.append(
            f"{unit} cannot reach {', '.join(silent)}: make sure that these machines are off, or "
            "run `systemctl disable --now etcd-keeper etcd` on each of them; a majority that runs "
            "on out of reach takes writes, which are lost, until it reaches the new cluster"
        )
    if reached:
        words.append(
            f"{', '.join(reached)} can be reached: etcd stops there before clients are let in "
            "to the new cluster"
        )
    return "; ".join(words)


def nowhere(others: Sequence[str]) -> str:
    """Why there is no disk to recover from, in words.

    Args:
        others: units with the cluster's data that cannot found: they leave, or did not tell.
    """
    if not others:
        return (
            "no unit has told of data to recover from: once all of them have looked, juju status "
            "names what to do"
        )
    return (
        f"only {', '.join(others)} may have data of the cluster, and may serve it: start the "
        "machine, or mend the network to it; only where that brings no quorum back, leave the "
        "machine as it is, copy `member/snap/db` from the data directory there, and restore the "
        "copy with `path=` and `allow-missing-hash=true`"
    )


def damage_warning(node: Node, unit: str, facts: DiskFacts) -> str:
    """Return what a recovery from the damaged data of `unit` loses, or "" if it is not damaged."""
    if unit == node.unit:
        # A running etcd has read its log successfully, and is still writing to it.
        damaged = node.peers.me().broken or (
            service.state() is not Service.RUNNING and integrity.log_broken(node.root.etcd_dir)
        )
    else:
        damaged = any(each.broken for each in node.peers.units() if each.name == unit)
    if not damaged:
        return ""
    if not facts.revision:
        return (
            f"The database file of {unit} cannot be read, so this recovery will probably fail. "
            "Choose another unit, or restore a backup"
        )
    return (
        f"etcd cannot start on the data of {unit}. If only its write-ahead log is damaged, the "
        f"recovery uses its database file, which is at revision {facts.revision}. Later writes "
        "are lost: none after a clean stop, and normally less than a second of them after a "
        "crash. The damaged data is kept on the unit"
    )


def loss(unit: str, disks: Mapping[str, DiskFacts], silent: Sequence[str]) -> str:
    """What a recovery from `unit` keeps and loses, in words.

    Args:
        unit: whose disk is used.
        disks: what is known of each disk, by unit.
        silent: units with the cluster's data that leave, or whose disks nobody knows.
    """
    kept = disks[unit].revision
    behind = max(facts.revision for facts in disks.values()) - kept
    words = f"{unit} holds up to revision {kept}, {behind} behind the newest disk here; "
    if not silent:
        return f"{words}what only the missing members acknowledged would be lost"
    removal = f"`juju remove-unit --force {' '.join(silent)}`"
    return (
        f"{words}{', '.join(silent)} did not report, and may still serve clients: what only they "
        "or the missing members acknowledged would be lost; bring their machines back instead, if "
        f"you can; where they are gone for good, run {removal} first: the recovered cluster "
        "starts when they have stopped, or have left Juju"
    )
