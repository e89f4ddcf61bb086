"""What `recover` tells the operator: which writes are lost, and which members may still run."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from backup import keeper_files
from cluster.model.unit_record import DiskFacts
from cluster.model.view import Service
from etcd.admin import formatting
from etcd.offline import integrity
from etcd.server import service
from hook.backups import fencing
from hook.context.unit import Node
from keeper import fencing as keeper_fencing
from values import juju_run, plurals


def check_other_members(node: Node, chosen: str) -> tuple[dict[str, str], str]:
    """Contact the other members. Return the state of each one, and advice for the operator.

    The recovery needs the machine of the `chosen` unit, so the advice is never to switch it off.
    """
    known = keeper_files.INPUTS.read().peers
    members: Mapping[str, str] = known.members if known is not None else {}
    without_address: list[str] = []
    if not members:
        members, without_address = _members_from_databags(node)
    responses = fencing.query_generations(node, members)
    reached = [keeper_fencing.describe_peer(members, url) for url in members if url in responses]
    unreachable = [
        keeper_fencing.describe_peer(members, url)
        for url, name in members.items()
        if url not in responses and name != chosen
    ]
    unreachable += [name for name in without_address if name != chosen]
    keys = formatting.result_key_labels(
        [name.replace("/", "-").replace(" ", "-") for name in members.values()]
    )
    states = {
        key: f"{url} {'answers' if url in responses else 'cannot be reached'}"
        for key, url in zip(keys, members, strict=True)
    }
    return states, describe_other_members(node.unit, reached, unreachable)


def _members_from_databags(node: Node) -> tuple[dict[str, str], list[str]]:
    """Return the other members according to the peer databags.

    The databags are used because a unit that has just joined may never have read the member list
    from etcd.

    Returns:
        A map from each member's peer URL to its unit name, and a list of the units whose address
        is no longer published.
    """
    committed = node.peers.generation()
    units = node.peers.units()
    if committed is None:
        return {}, []
    urls = {each.unit: each.peer_url for each in committed.initial_members}
    voters = {
        name for u in units if u.cluster.voters_of == committed.token for name in u.cluster.voters
    }
    names = sorted((voters or urls.keys()) - {node.unit})
    urls |= {unit.name: unit.peer_url for unit in units if unit.peer_url}
    return {urls[name]: name for name in names if name in urls}, [
        n for n in names if n not in urls
    ]


def describe_other_members(unit: str, reached: Sequence[str], unreachable: Sequence[str]) -> str:
    """Return what the other members may do after a recovery, and how to prevent it.

    `unit` has tried to contact them. Each member in `reached` comes with its address.
    """
    sentences: list[str] = []
    if unreachable:
        sentences.append(
            f"{unit} cannot reach {', '.join(unreachable)}\n"
            "Make sure that these machines are off, or run "
            "`sudo systemctl disable --now etcd-keeper etcd` on each\n"
            "Otherwise a majority of the old members may keep accepting writes, which will be lost"
        )
    if reached:
        sentences.append(
            f"{', '.join(reached)} can be reached. etcd will be stopped there before the new "
            "cluster accepts clients"
        )
    return "\n".join(sentences)


def describe_needed_machine(unit: str) -> str:
    """Return a reminder that the chosen unit must run. It may have died since it reported."""
    return (
        f"The machine of {unit} must be running, because the recovery waits for its data. If it "
        "is permanently lost, remove that unit and preview again"
    )


def describe_down(units: Sequence[str]) -> str:
    """Return a sentence about units that have reported their data, and have since gone down."""
    return (
        f"The machine of {', '.join(units)} cannot be reached. Its data can be used only after "
        "you start it"
    )


def describe_missing_data(application: str, others: Sequence[str]) -> str:
    """Return why there is no data to recover from, and what to do.

    `others` are the units that have the cluster's data, but are being removed or have not reported
    the state of that data.
    """
    if not others:
        return (
            "No unit has reported data to recover from. Wait until all units have checked their "
            "disks, then follow the advice in juju status"
        )
    preview = juju_run.quoted(application, "restore path=FOLDER dry-run=true")
    return (
        f"There is no data to recover from. The cluster's data may be on {', '.join(others)}, "
        "where etcd may still be running. Start that machine, or fix the network to it. If quorum "
        "does not return, stop etcd there, and copy its whole data directory, by default "
        f"{service.DATA_ROOT}/current, to a folder on this machine. The database file alone lacks "
        f"the last writes. Then preview a restore of the copy with {preview}"
    )


def damage_warning(node: Node, unit: str, facts: DiskFacts) -> str:
    """Return a warning about recovering from the data of `unit`, or "" if it is sound."""
    reported = any(each.disk.foreign for each in node.peers.units() if each.name == unit)
    if node.root.inspect_disk().foreign if unit == node.unit else reported:
        return (
            f"The data of {unit} is not the cluster's own, but was put there by hand. The "
            "cluster's writes that it lacks will be lost"
        )
    if unit == node.unit:
        # Check the write-ahead log only if etcd is stopped. A running etcd has already read the
        # log successfully, and is still writing to it.
        damaged = node.peers.me().disk.broken or (
            service.state() is not Service.RUNNING and integrity.is_wal_damaged(node.root.etcd_dir)
        )
    else:
        damaged = any(each.disk.broken for each in node.peers.units() if each.name == unit)
    if not damaged:
        return ""
    if not facts.revision:
        return (
            f"The database file of {unit} cannot be read, so this recovery will probably fail. "
            "Choose another unit, or restore a backup"
        )
    return (
        f"etcd cannot start on the data of {unit}. If only its write-ahead log is damaged, the "
        f"recovery uses its database file, which is at revision {facts.revision}. After a clean "
        "stop, that file has every write. After a crash, it normally lacks less than a second of "
        "writes, which will be lost. The damaged data is kept on the unit"
    )


def describe_loss(unit: str, disks: Mapping[str, DiskFacts], unreported: Sequence[str]) -> str:
    """Return what a recovery keeps and what it loses.

    The recovery uses the data of `unit`. The `unreported` units have the cluster's data, but are
    leaving or did not report on it.
    """
    revision = disks[unit].revision
    behind = max(facts.revision for facts in disks.values()) - revision
    comparison = (
        f"Another unit has {plurals.count(behind, 'more revision')}, which will be lost"
        if behind
        else "No other unit has reported a later revision"
    )
    loss = (
        f"The recovery uses the data of {unit}, which ends at revision {revision}. {comparison}\n"
        "Any later writes that reached only the missing members will be lost"
    )
    if not unreported:
        return loss
    # The command names no unit, because a survivor is also unreported until its next hook.
    return (
        f"{', '.join(unreported)} did not report, and may still serve clients\n"
        "Bring those machines back if you can. If they are running, wait a few minutes and "
        "preview again\n"
        "For each machine that is permanently lost, run `juju remove-unit --force UNIT` first\n"
        "The recovered cluster starts only after those units have stopped etcd or are removed\n"
        f"{loss}"
    )
