"""Judges a machine's disk and network against etcd's guidance and the configured timeouts.

The guidance is from etcd's FAQ and its tuning guide: 99% of the syncs of the write-ahead log
should take less than 10 ms, the heartbeat interval should be 0.5 to 1.5 times the round-trip time,
and the election timeout at least 10 times the round-trip time.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

import msgspec

from cluster.analysis import wording

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from cluster.model.advisory import Advisory

FSYNC_GUIDANCE_MS = 10.0
_MAX_ELECTION_MS = 50_000  # etcd's limit
_STEP_MS = 50  # suggested intervals are multiples of this


class Measurements(msgspec.Struct, frozen=True):
    """What one unit measured. Times are in milliseconds.

    Attributes:
        disk: the device and the mount point of the data volume.
        syncs: the time of each sync that finished.
        disk_error: why the disk could not be measured to the end, or "".
        round_trips: the round-trip times to each other unit, empty if the unit did not respond.
        in_memory: the data volume is in memory, such as a tmpfs.
        host_problem: a fault of the data volume or of permissions, with its remedy, or "".
        client_port_blocked: the units whose client port does not respond.
        large_packets_lost: the units to or from which only small packets pass.
        on_storage: the unit has Juju storage, even if that is unused. It can have only one.
        advisories: those on the memory, on unmounted storage and on etcd's crashes.
    """

    disk: str
    syncs: Sequence[float]
    disk_error: str
    round_trips: Mapping[str, Sequence[float]]
    in_memory: bool = False
    host_problem: str = ""
    client_port_blocked: Sequence[str] = ()
    large_packets_lost: Sequence[str] = ()
    on_storage: bool = False
    advisories: Sequence[Advisory] = ()


def percentile(times: Sequence[float], share: float) -> float:
    """Return the smallest time that `share` of the times do not exceed, or 0 if there is none."""
    return sorted(times)[math.ceil(share * len(times)) - 1] if times else 0.0


def list_problems(
    found: Measurements, heartbeat_ms: int, election_ms: int, application: str
) -> list[str]:
    """Return each problem with what to change, or an empty list if the machine is good enough."""
    return [
        *_disk_problems(found),
        *(each.full_text for each in found.advisories),
        *_network_problems(found),
        *_timeout_problems(found, heartbeat_ms, election_ms, application),
    ]


def describe_packet_loss(units: Sequence[str]) -> str:
    """Return the message for a network that loses large packets to or from these units."""
    return (
        f"Large packets are lost between this unit and {wording.join_names(list(units))}. Lower "
        "the MTU of the machines to that of their network"
    )


def _network_problems(found: Measurements) -> Iterator[str]:
    for unit, times in found.round_trips.items():
        if not times:
            yield f"{unit} does not respond on its peer port. Check its machine and the firewall"
        elif unit in found.client_port_blocked:
            yield f"{unit} does not respond on its client port. Open that port in the firewall"
    if found.large_packets_lost:
        yield describe_packet_loss(found.large_packets_lost)


def _disk_problems(found: Measurements) -> Iterator[str]:
    if found.host_problem:
        yield found.host_problem[0].upper() + found.host_problem[1:]
    if found.in_memory:
        yield (
            f"{found.disk} is in memory, so a reboot erases this member's data. Add a unit whose "
            "data is on a disk, then remove this unit"
        )
    if found.disk_error:
        yield f"Cannot measure {found.disk}: {found.disk_error}"
    if (slow := percentile(found.syncs, 0.99)) > FSYNC_GUIDANCE_MS:
        how = "with `juju add-storage UNIT data=POOL,SIZE`"
        if found.on_storage:
            how = "by replacing this volume: see docs/how-to/storage.md#grow-the-data-volume"
        yield (
            f"{found.disk} is too slow: fsync takes {slow:.1f} ms at the 99th percentile, and "
            f"etcd needs less than {FSYNC_GUIDANCE_MS:.0f} ms. Move the data to an SSD that "
            f"nothing else uses, {how}"
        )


def _timeout_problems(
    found: Measurements, heartbeat_ms: int, election_ms: int, application: str
) -> Iterator[str]:
    """Yield advice if the timeouts are too short. A sync delays heartbeats as the network does."""
    delays = {f"a round trip to {u}": percentile(t, 0.5) for u, t in found.round_trips.items()}
    delays["a slow fsync"] = percentile(found.syncs, 0.99)
    cause, delay = max(delays.items(), key=lambda item: item[1])
    if heartbeat_ms >= delay / 2 and election_ms >= 10 * delay:
        return
    headline = (
        f"heartbeat-interval={heartbeat_ms} and election-timeout={election_ms} risk needless "
        f"elections, because {cause} takes {delay:.0f} ms"
    )
    heartbeat = max(heartbeat_ms, _STEP_MS * math.ceil(delay / _STEP_MS))
    if 10 * delay > _MAX_ELECTION_MS:
        yield f"{headline}. No timeout that etcd accepts is long enough"
        return
    election = min(max(election_ms, 10 * heartbeat), _MAX_ELECTION_MS)
    yield (
        f"{headline}. Run `juju config {application} heartbeat-interval={heartbeat} "
        f"election-timeout={election}`"
    )
