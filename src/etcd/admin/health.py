"""Check the health of the whole cluster, and report it as text or as action results."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

import errors
from cluster.analysis import wording
from cluster.maintenance.room import Room
from cluster.model import versions, view
from cluster.model.unit_record import Fault
from cluster.model.view import Alarm, Member
from etcd.admin import formatting
from etcd.client import responses
from etcd.client.api import Client
from etcd.client.comparison import Comparison
from etcd.faults import consistency, fault_reports, stall
from values import plurals

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from cluster.analysis.memory import Memory


HASH_LIMIT = 256 << 20
"""The size in bytes of the largest database that `check_health` hashes.

Each member sends a copy of its database for that, and monitoring may call `health` often.
Larger databases are hashed only by the keeper's periodic check.
"""
_OUTAGES = ("quorum-lost", "different", "corrupt", "hung", "down")
"""Status reasons that cannot be true of a healthy cluster."""
_SERVING = ("", "healthy", "backups", "keeper", "configuration", "packages", "takeover-serving")
"""Status reasons that imply that the cluster serves normally."""
_STALLS = {
    Fault.HUNG: "it is hung, or receives no data from the leader. See juju status",
    Fault.SLOW_DISK: "its disk is too slow",
    Fault.BUSY: "it is catching up or doing maintenance",
}


class EndpointHealth(msgspec.Struct, frozen=True):
    """The health of one endpoint.

    `latency` is the seconds that a linearizable read took. `reason` says why it is unhealthy.
    """

    endpoint: str
    healthy: bool
    latency: float
    reason: str = ""


class Health(msgspec.Struct, frozen=True):
    """The result of one health check.

    Attributes:
        members: the member list, with each member's health.
        cluster_id: etcd's cluster ID, or None if no member responded.
        leader: the raft leader's member ID, or None if the members do not agree on a leader.
        endpoints: the health of each member's endpoint.
        statuses: the status of each endpoint that responded.
        alarms: the active alarms, or None if the cluster could not list them.
        quota: the database size in bytes that raises NOSPACE, or 0 if unknown.
        free: free bytes on this unit's data disk, or None if unknown.
        certificate_days: days until expiry, negative once expired. The keys are certificates
            (`peer`) and the first CA to expire in each chain (`peer-authority`).
        cluster_version: the lowest minor version of any member, or "" if unknown.
        problem: a failure of the cluster as a whole, or "" if there is none.
        quorum: whether a quorum of members responded.
        comparison: the result of comparing the members' data, or None without a quorum.
        memory: this unit's memory and database, or None if unknown.
        upgrade_remedy: how to upgrade an outdated etcd without attaching a release, or "".
    """

    members: tuple[Member, ...]
    cluster_id: int | None
    leader: int | None
    endpoints: tuple[EndpointHealth, ...]
    statuses: tuple[responses.EndpointStatus, ...]
    alarms: tuple[Alarm, ...] | None
    quota: int = 0
    free: int | None = None
    certificate_days: Mapping[str, int] = msgspec.field(default_factory=dict[str, int])
    cluster_version: str = ""
    problem: str = ""
    quorum: bool = True
    comparison: Comparison | None = None
    memory: Memory | None = None
    upgrade_remedy: str = ""

    @property
    def healthy(self) -> bool:
        """Whether every member is a healthy voter, there is a leader, and no alarm is active."""
        return not self.cause

    @property
    def cause(self) -> str:
        """The most important reason why the cluster is unhealthy, or "" if it is healthy."""
        return self.problem or next(self._causes(), "")

    def _causes(self) -> Iterator[str]:
        if (compared := self.comparison) and compared.conflicts:
            names = wording.join_names(sorted(self.member_name(id_) for id_ in compared.diverged))
            yield (
                f"the data of {names} differs from that of the majority: {compared.describe()}"
                if names
                else f"members hold different data, and no majority agrees: {compared.describe()}"
            )
        for alarm in self.alarms or ():
            yield f"alarm {alarm.kind} on {self.member_name(alarm.member_id)}"
        for endpoint, label in zip(self.endpoints, self._labels(), strict=True):
            if not endpoint.healthy:
                yield f"{label}: {endpoint.reason}"
        if not self.members:
            yield "no members are known"
        if self.leader is None:
            yield "the members do not agree on a leader"
        yield from (
            f"{self.member_name(m.id)} is still a learner" for m in self.members if m.learner
        )
        if len(self.endpoints) != len(self.members):
            yield "a member has not started yet"
        if self.alarms is None:
            yield "the alarms could not be listed"

    def reason(self, last_status: str) -> str:
        """Return the machine-readable status reason, such as `degraded`, for this health check.

        Args:
            last_status: the reason in the unit's Juju status, which was set by the last hook. It
                is returned unchanged unless this health check contradicts it.
        """
        if self.healthy:
            return "healthy" if last_status in ("", *_OUTAGES) else last_status
        if last_status not in _SERVING:
            return last_status
        if not self.quorum:
            return "quorum-lost"
        disputed = self.comparison is not None and self.comparison.disputed
        return (
            "different"
            if disputed or view.UNATTRIBUTED_CORRUPT in (self.alarms or ())
            else "degraded"
        )

    @property
    def consistency(self) -> str:
        """The outcome of comparing the members' data, and how thorough the comparison was."""
        compared = self.comparison
        if compared and compared.conflicts:
            return "different"
        if compared is None or len(compared.revisions) < len(compared.voters):
            return "unknown"
        hashes = list(compared.hashes.values())
        same = bool(hashes) and hashes.count(hashes[0]) == len(compared.voters)
        return "same-hash" if same else "same-revision"

    @property
    def raft_term(self) -> int:
        """The highest raft term that any endpoint reported."""
        return max((s.raft_term for s in self.statuses), default=0)

    @property
    def raft_index(self) -> int:
        """The highest raft index that any endpoint reported."""
        return max((s.raft_index for s in self.statuses), default=0)

    @property
    def version(self) -> str:
        """The lowest etcd version among the members that responded."""
        return min((s.version for s in self.statuses), key=_version_key, default="")

    @property
    def storage_version(self) -> str:
        """The lowest storage version among the members that responded; "" before etcd 3.6."""
        versions = [s.storage_version for s in self.statuses if s.storage_version]
        return min(versions, key=_version_key, default="")

    @property
    def version_advice(self) -> str:
        """Why and how to upgrade an outdated etcd, or ""."""
        return versions.upgrade_advice(self.version, self.upgrade_remedy)

    def member_name(self, member_id: int | None) -> str:
        """Return a member's name, or its hexadecimal ID if it has no name yet."""
        if member_id is None:
            return "none"
        found = next((m for m in self.members if m.id == member_id), None)
        return found.name if found and found.name else f"{member_id:x}"

    def _labels(self) -> list[str]:
        """Return the label that identifies each endpoint in result keys."""
        names = {url: m.name for m in self.members for url in m.client_urls}
        return formatting.result_key_labels(
            [names.get(endpoint.endpoint, "") for endpoint in self.endpoints]
        )

    def _version_lines(self) -> list[str]:
        """Return the lines about mixed etcd versions, and a cluster version that lags."""
        running: dict[str, list[str]] = {}
        for status in self.statuses:
            running.setdefault(status.version, []).append(self.member_name(status.member_id))
        found: list[str] = []
        if len(running) > 1:
            each = sorted(running.items(), key=lambda item: _version_key(item[0]))
            listed = "; ".join(f"etcd {version} on {', '.join(names)}" for version, names in each)
            found.append(f"members run different versions: {listed}")
        lower = filter(None, (self.cluster_version, self.storage_version))
        if found or any(versions.minor_of(v) != versions.minor_of(self.version) for v in lower):
            storage = self.storage_version
            found.append(
                f"cluster version {self.cluster_version or 'unknown'}"
                + (f", storage version {storage}" if storage else "")
            )
        return found

    def _machine_lines(self) -> Iterator[str]:
        """Yield the lines about this unit's memory and disk, if they are known."""
        if self.memory and self.memory.total:
            yield f"this unit has {self.memory.describe()}"
        if self.free is not None:
            largest = max((s.db_size for s in self.statuses), default=0)
            line = f"this unit's data disk has {formatting.format_size(self.free)} free"
            if Room(self.quota, largest, largest, self.free).is_limited_by_disk:
                line += ", so it will run short before the database reaches its quota"
            yield line

    def _certificate_lines(self) -> list[str]:
        """Return a line for each certificate that has expired, or else for the next to expire."""
        days = self.certificate_days
        expired = [f"the {_describe_certificate(n)} has expired" for n in days if days[n] < 0]
        if expired or not days:
            return expired
        name = min(days, key=days.__getitem__)
        left = plurals.count(days[name], "day")
        return [f"next to expire: the {_describe_certificate(name)}, in {left}"]

    def to_text(self) -> str:
        """Return the report as text, with the verdict in the first line."""
        voters = [m for m in self.members if not m.learner]
        lines = [f"cluster is unhealthy: {self.cause}" if self.cause else "cluster is healthy"]
        for each, label in zip(self.endpoints, self._labels(), strict=True):
            latency = f"healthy: responded in {each.latency * 1000:.1f} ms"
            state = latency if each.healthy else f"unhealthy: {each.reason}"
            lines.append(f"{each.endpoint} is {state} ({label})")
        learners = len(self.members) - len(voters)
        lines.append(
            plurals.count(len(voters), "voter")
            + (f", {plurals.count(learners, 'learner')}" if learners else "")
            + f", leader {self.member_name(self.leader)}, raft term {self.raft_term}, "
            f"raft index {self.raft_index}"
        )
        if self.statuses:
            largest = max(self.statuses, key=lambda s: s.db_size)
            size = formatting.format_size
            used = f", {size(largest.db_in_use)} in use" if largest.db_in_use else ""
            quota = f", quota {size(self.quota)}" if self.quota else ""
            lines.append(
                f"etcd {self.version}, largest database {size(largest.db_size)}{used}{quota}"
            )
        lines += self._version_lines()
        lines += [f"alarm {a.kind} on {self.member_name(a.member_id)}" for a in self.alarms or ()]
        lines += [*self._machine_lines(), *self._certificate_lines()]
        return "\n".join(lines)

    def to_results(self) -> dict[str, str]:
        """Return the report for scripts, with lower-case keys that have dashes and dots."""
        found = {
            "healthy": str(self.healthy).lower(),
            "cluster-id": "" if self.cluster_id is None else f"{self.cluster_id:x}",
            "members": str(len(self.members)),
            "voters": str(sum(not m.learner for m in self.members)),
            "leader": self.member_name(self.leader),
            "raft-term": str(self.raft_term),
            "raft-index": str(self.raft_index),
            "version": self.version,
            "cluster-version": self.cluster_version,
            "storage-version": self.storage_version,
            "db-size": str(max((s.db_size for s in self.statuses), default=0)),
            "db-in-use": str(max((s.db_in_use for s in self.statuses), default=0)),
            "quota": str(self.quota),
            "disk-free": "" if self.free is None else str(self.free),
            "alarms": self._alarm_list(),
            "consistency": self.consistency,
        }
        statuses = {s.endpoint: s for s in self.statuses}
        for endpoint, label in zip(self.endpoints, self._labels(), strict=True):
            found[f"endpoint.{label}.url"] = endpoint.endpoint
            found[f"endpoint.{label}.health"] = "healthy" if endpoint.healthy else endpoint.reason
            if endpoint.healthy:
                found[f"endpoint.{label}.latency-ms"] = f"{endpoint.latency * 1000:.1f}"
            if status := statuses.get(endpoint.endpoint):
                found[f"endpoint.{label}.version"] = status.version
                if status.storage_version:
                    found[f"endpoint.{label}.storage-version"] = status.storage_version
        for name, days in self.certificate_days.items():
            found[f"certificate-days.{name}"] = str(days)
        if self.memory and self.memory.total:
            found["memory"] = str(self.memory.total)
        if self.cause:
            found["problem"] = self.cause
        return found

    def _alarm_list(self) -> str:
        if self.alarms is None:
            return "unknown"
        return ",".join(f"{a.kind}:{self.member_name(a.member_id)}" for a in self.alarms) or "none"


def check_health(
    client: Client,
    quota: int = 0,
    certificate_days: Mapping[str, int] | None = None,
    free: int | None = None,
) -> Health:
    """Check the whole cluster. Failed requests are reported in the result and never raised.

    The arguments after `client` are copied to the result. See `Health`.
    """
    problem = ""
    cluster_id = None
    members: tuple[Member, ...] = ()
    comparison = None
    try:
        membership = client.observe()
        members = membership.members
        cluster_id = membership.cluster_id
        comparison = _compare(client, membership)
    except errors.EtcdError as error:
        problem = str(error)
        with contextlib.suppress(errors.EtcdError):
            membership = client.members(linearizable=False)
            members = membership.members
            cluster_id = membership.cluster_id
    urls = tuple(m.client_urls[0] for m in members if m.client_urls) or client.endpoints
    hidden = [url for m in members if m.defragmenting for url in m.client_urls]
    probes = [
        structs.replace(p, error="it is being defragmented") if p.endpoint in hidden else p
        for p in client.statuses(urls)
    ]
    quorum = not problem
    alarms: tuple[Alarm, ...] | None = None
    try:
        alarms = client.alarms()
    except errors.EtcdError as error:
        problem = problem or str(error)
    version = ""
    with contextlib.suppress(errors.EtcdError):
        version = client.cluster_version()
    statuses = tuple(p.status for p in probes if p.status)
    leaders = {s.leader for s in statuses if s.leader}
    clusters = {s.cluster_id for s in statuses}
    if len(clusters) > 1:
        problem = "the endpoints belong to different clusters"
    reported = fault_reports.DATA.read()
    own = next((m for m in members if m.id == reported.member_id), None)
    if own is not None and not (comparison and (comparison.conflicts or comparison.hashes)):
        problem = problem or (
            f"the data of {own.name} differed from the other members' in the last hash comparison"
        )
    stalled = {m.id for m in members if m.stalled}
    diverged = comparison.diverged if comparison else frozenset[int]()
    return Health(
        members=members,
        cluster_id=cluster_id,
        leader=leaders.pop() if len(leaders) == 1 else None,
        endpoints=tuple(_endpoint_health(client, p, stalled, diverged) for p in probes),
        statuses=statuses,
        alarms=alarms,
        quota=quota,
        free=free,
        certificate_days=dict(certificate_days or {}),
        cluster_version=version,
        problem=problem,
        quorum=quorum,
        comparison=comparison,
    )


def _compare(client: Client, membership: responses.Membership) -> Comparison | None:
    """Return the comparison of the members' data.

    It always covers their revisions. It also covers their hashes if there are several voters and
    no voter's database is larger than `HASH_LIMIT`.
    """
    base = membership.comparison
    if base is None or len(base.voters) < 2 or any(m.size > HASH_LIMIT for m in base.voters):
        return base
    return consistency.compare_hashes(client, base, membership.leader)


def _endpoint_health(
    client: Client, probe: responses.Probe, stalled: set[int], diverged: frozenset[int]
) -> EndpointHealth:
    status = probe.status
    if status is None:
        return EndpointHealth(probe.endpoint, False, 0.0, probe.error)
    if status.learner:
        reason = "" if status.leader else "it has no leader"
        return EndpointHealth(probe.endpoint, not reason, status.latency, reason)
    sample = None
    if status.member_id in stalled:
        sample = stall.take_sample(client, probe.endpoint, status)
    try:
        latency = client.health(probe.endpoint)
    except errors.EtcdError as error:
        reason = _diagnose(client, probe.endpoint, sample) if sample else str(error)
        return EndpointHealth(probe.endpoint, False, 0.0, reason)
    differs = status.member_id in diverged
    reason = "its data differs from the majority's" if differs else ", ".join(status.errors)
    return EndpointHealth(probe.endpoint, not reason, latency, reason)


def _diagnose(client: Client, endpoint: str, older: stall.StallSample) -> str:
    """Return the reason why a member has served no read since the sample `older` was taken."""
    (probe,) = client.statuses([endpoint])
    newer = stall.take_sample(client, endpoint, probe.status)
    return f"it serves no reads: {_STALLS[stall.diagnose(older, newer, newer.at - older.at)]}"


def _describe_certificate(name: str) -> str:
    """Turn a key of `Health.certificate_days` into words, such as "peer certificate"."""
    role, _, ca = name.partition("-")
    return f"CA of the {role} certificate" if ca else f"{role} certificate"


def _version_key(version: str) -> versions.Version:
    return versions.parse(version) or (0, 0, 0)
