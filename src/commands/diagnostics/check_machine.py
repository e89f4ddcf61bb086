"""The `check-machine` action: are this machine's disk, memory and network good enough for etcd?"""

from __future__ import annotations

import urllib.parse
from collections.abc import Iterator
from typing import Any

from cluster.analysis import machine_check
from cluster.analysis.machine_check import Measurements, percentile
from cluster.model import advisory, generation
from cluster.model.advisory import Topic
from commands.framework import registry
from commands.framework.action_base import ActionError, ActionHost
from etcd.server import host as etcd_host
from hook import advisories
from hook.context.settings import OPTIONS
from hook.context.unit import Node
from hook.reconcile import packet_loss
from machine import latency, procfs
from values import classic_options, durations
from values.invalid import InvalidValueError

MAX_SECONDS = 30
_TOPICS = (Topic.LOW_MEMORY, Topic.CRASHES, Topic.UNMOUNTED_STORAGE)


@registry.action("check-machine")
def _check_machine(host: ActionHost, duration: str) -> dict[str, Any]:
    seconds = _parse_duration(duration)
    node = host.node
    # The data is about to move to attached storage, and the data root may not exist yet.
    root = node.move_to or node.root.path
    folder = next(path for path in (root, *root.parents) if path.is_dir())
    disk = procfs.describe_disk(folder)
    host.say(f"Measuring {disk} for {seconds:.0f} s")
    syncs, disk_error = latency.measure_syncs(folder, seconds)
    round_trips = dict(_measure_peers(node))
    reachable = [unit for unit in node.peers.units() if round_trips.get(unit.name)]
    noticed = (*advisories.check_machine(node.unit), *advisories.check_storage(node))
    found = Measurements(
        disk,
        syncs,
        disk_error,
        round_trips,
        procfs.is_in_memory(folder),
        host_problem=etcd_host.find_problem(),
        client_port_blocked=[
            u.name for u in reachable if u.client_url and not _measure(u.client_url)
        ],
        large_packets_lost=packet_loss.probe(reachable),
        on_storage=node.attached_at is not None,
        advisories=[each for each in advisory.rank(noticed) if each.topic in _TOPICS],
    )
    settings = node.settings
    problems = machine_check.list_problems(
        found, settings.heartbeat_ms, settings.election_ms, node.application
    )
    advice = [problem.replace(" UNIT ", f" {node.unit} ") for problem in problems]
    given = host.charm.model.config
    advice = [classic_options.rename_in_advice(each, given, OPTIONS.values()) for each in advice]
    unknown = [u.name for u in node.peers.units() if u.name not in (node.unit, *found.round_trips)]
    notes = [f"{unit} has no address yet, so it was not measured" for unit in unknown]
    verdict = advice or ["This machine is good enough for etcd. Nothing needs to change"]
    results: dict[str, Any] = {
        "ok": str(not problems).lower(),
        "summary": "\n".join([*verdict, *notes]),
        "disk": disk,
    }
    if (memory := etcd_host.measure_memory()).total:
        results["memory"] = memory.describe()
    if syncs:
        shares = {"median-ms": 0.5, "p99-ms": 0.99, "max-ms": 1.0}
        times = {key: f"{percentile(syncs, share):.2f}" for key, share in shares.items()}
        results["fsync"] = {**times, "count": str(len(syncs))}
    for unit, trips in found.round_trips.items():
        median = f"{percentile(trips, 0.5):.2f}" if trips else "unreachable"
        results[f"round-trip-ms.{generation.member_name(unit)}"] = median
    return results


def _parse_duration(text: str) -> float:
    try:
        seconds = durations.parse(text, bare_unit=1)
    except InvalidValueError:
        seconds = 0
    if not 1 <= seconds <= MAX_SECONDS:
        raise ActionError(f"duration must be from 1s to {MAX_SECONDS}s. Nothing was measured")
    return seconds


def _measure_peers(node: Node) -> Iterator[tuple[str, list[float]]]:
    for unit in node.peers.units():
        if unit.name != node.unit and unit.peer_url:
            yield unit.name, _measure(unit.peer_url)


def _measure(url: str) -> list[float]:
    parts = urllib.parse.urlsplit(url)
    return latency.measure_round_trips(parts.hostname or "", parts.port or 0)
