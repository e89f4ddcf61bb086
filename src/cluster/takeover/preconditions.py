"""What must be true of the old cluster and of a unit before that unit may join."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from typing import NamedTuple

import msgspec

from cluster.analysis import wording
from cluster.model import generation, versions
from cluster.model.view import Alarm, Member, Releases
from cluster.takeover import rules

DISK_COPIES = 3
"""How many times the database must fit on a unit's disk: the data, its transfer, and a backup."""
_MIB = 1 << 20
_GIB = 1 << 30
_OLDEST = (3, 4)  # the first version with learners
_BY_SNAPSHOT = "Migrate with a snapshot instead"
type _Result = tuple[bool, str]  # see `Precondition`
_PORT_OK = "This unit reaches every member, and they trust each other's certificates"


class OldCluster(msgspec.Struct, frozen=True):
    """The old cluster, as one unit sees it.

    Attributes:
        members: its members with their health, without those of this application's units.
        leader: the raft leader's member ID.
        quota: the largest quota of any member in bytes, 0 if unknown.
        client_errors: why this unit cannot use a member's client port, by member ID.
        peer_errors: why this unit cannot use a member's peer port, by member ID.
        managed: this charm runs at least one of the members.
        authentication: etcd's authentication is on.
        root_error: why this unit's certificate does not have the role `root`, or "".
        v2_keys: the top-level keys of the etcd 2 API, or None if no member serves that API.
    """

    cluster_id: int
    members: tuple[Member, ...]
    leader: int = 0
    alarms: tuple[Alarm, ...] = ()
    quota: int = 0
    client_errors: Mapping[int, str] = msgspec.field(default_factory=dict[int, str])
    peer_errors: Mapping[int, str] = msgspec.field(default_factory=dict[int, str])
    managed: bool = False
    authentication: bool = False
    root_error: str = ""
    v2_keys: tuple[str, ...] | None = None

    @property
    def size(self) -> int:
        """The size of the largest database, in bytes."""
        return max((member.size for member in self.members), default=0)

    @property
    def minors(self) -> list[versions.MinorVersion]:
        """The minor versions that the responding members run, lowest first."""
        return sorted({versions.minor_of(m.version) for m in self.members if m.version})


class Joiner(msgspec.Struct, frozen=True):
    """The unit that wants to join.

    Attributes:
        releases: the etcd releases on its machine, and that which other units already run.
        quota: the option `quota-backend-bytes`.
        free_bytes: the free space on its data disk.
    """

    application: str
    releases: Releases
    quota: int
    free_bytes: int


class Precondition(NamedTuple):
    """One precondition. If it is not met, `message` gives the reason and the remedy."""

    name: str
    ok: bool
    message: str


def check_all(old: OldCluster, unit: Joiner) -> list[Precondition]:
    """Return every precondition, with those first that may be the cause of others."""
    results = {
        "owner": _check_owner(old, unit),
        "members": _check_members(old),
        "client-port": _check_client_ports(old),
        "peer-port": _check_peer_ports(old),
        "authentication": _check_authentication(old),
        "alarms": _check_alarms(old),
        "release": _check_release(old, unit),
        "v2-data": _check_v2_data(old),
        "quota": _check_quota(old, unit),
        "disk": _check_disk(old, unit),
    }
    return [Precondition(name, *result) for name, result in results.items()]


def _check_owner(old: OldCluster, unit: Joiner) -> _Result:
    if old.managed:
        return False, f"Another application of this charm manages this cluster. {_BY_SNAPSHOT}"
    ours = re.compile(rf"{re.escape(generation.member_name(unit.application))}-[0-9]+")
    if same := [m.name for m in old.members if ours.fullmatch(m.name)]:
        return False, (
            f"The old member {same[0]} has a name that this application uses for its own members. "
            "Deploy the charm under another application name"
        )
    return True, "No application of this charm manages the cluster"


def _check_members(old: OldCluster) -> _Result:
    for member in old.members:
        label = wording.member_label(member)
        if member.learner or not member.name:
            return False, f"{label} has not finished joining. Let it finish, or remove it"
        urls = (*member.peer_urls, *member.client_urls[:1])
        if plain := [url for url in urls if not url.startswith("https:")]:
            return False, f"{label} has no TLS at {plain[0]}. {_BY_SNAPSHOT}"
        if member.diverged or not (member.healthy or member.id in old.client_errors):
            return False, f"{label} is unhealthy. Repair it, or remove it from the cluster"
    return True, "All members are voters, and use TLS"


def _first_error(old: OldCluster, errors: Mapping[int, str]) -> tuple[str, str]:
    return next(((m.name, errors[m.id]) for m in old.members if m.id in errors), ("", ""))


def _check_client_ports(old: OldCluster) -> _Result:
    name, error = _first_error(old, old.client_errors)
    if error:
        return False, (
            f"Cannot use the client port of {name}: {error}. Start the member, or allow this "
            "unit to reach the URL that it advertises"
        )
    return True, _PORT_OK


def _check_peer_ports(old: OldCluster) -> _Result:
    name, error = _first_error(old, old.peer_errors)
    if error:
        return False, f"Cannot use the peer port of {name}: {error}"
    return True, _PORT_OK


def _check_authentication(old: OldCluster) -> _Result:
    if old.root_error:
        return False, (
            f"The client certificate lacks the role root: {old.root_error}. Supply ca-key, or a "
            "client-cert for the user root. The old members need --client-cert-auth"
        )
    return True, "On, with root access" if old.authentication else "Off"


def _check_alarms(old: OldCluster) -> _Result:
    if kinds := sorted({alarm.kind for alarm in old.alarms}):
        return False, (
            f"The old cluster has a {wording.join_names(kinds)} alarm. Fix its cause, then run "
            "`etcdctl alarm disarm`"
        )
    return True, "No alarm is armed"


def _check_release(old: OldCluster, unit: Joiner) -> _Result:
    found = [versions.dotted(minor) for minor in old.minors]
    if len(found) != 1:
        running = wording.join_names(found) if found else "no known version"
        return False, f"The old members run etcd {running}. Bring them all to one minor version"
    if old.minors[0] < _OLDEST:
        return False, f"etcd {found[0]} has no learners. Upgrade it to 3.4, or restore a snapshot"
    if release := rules.matching_release(unit.releases, found[0]):
        return True, f"The units join with etcd {release.partition('-')[0]}"
    return False, (
        f"The units must join with etcd {found[0]}, which this unit does not have. Attach such a "
        f"release with `juju attach-resource {unit.application} etcd=FILE`, or set "
        "etcd-source=package if the distribution has one"
    )


def _check_v2_data(old: OldCluster) -> _Result:
    if old.v2_keys:
        return False, (
            f"The old cluster has etcd 2 keys ({', '.join(old.v2_keys[:3])}), which this charm "
            "does not serve. Move their clients to the v3 API, then delete the keys with "
            "`ETCDCTL_API=2 etcdctl rm --recursive KEY`"
        )
    hidden = "The etcd 2 API is off. `pre-upgrade-check` finds any keys that it has left behind"
    return True, hidden if old.v2_keys is None else "There are no etcd 2 keys"


def _check_quota(old: OldCluster, unit: Joiner) -> _Result:
    """Require the old quota, because one member's NOSPACE alarm blocks all members' writes."""
    needed = old.quota or math.ceil(old.size * 1.25 / _GIB) * _GIB
    if unit.quota < needed:
        return False, (
            f"This application's quota is below the old cluster's {needed // _MIB} MiB. Run "
            f"`juju config {unit.application} quota-backend-bytes={needed}`"
        )
    return True, f"{old.size // _MIB} MiB of {unit.quota // _MIB} MiB are in use"


def _check_disk(old: OldCluster, unit: Joiner) -> _Result:
    needed = math.ceil(DISK_COPIES * old.size / _MIB) + 256  # The log needs room too.
    if unit.free_bytes < needed * _MIB:
        return False, f"The data disk needs {needed} MiB free. Free some space, or attach storage"
    return True, f"The data disk has the {needed} MiB that are needed"
