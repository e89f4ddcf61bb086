"""`Node`, the context that every part of a hook receives, and what the phases add to it.

A `Node` is valid at any point of a hook or an action. `run.configure_etcd` returns a
`PreparedNode`, and `run.run_planner` an `ObservedNode`. A function asks for the earliest of these
that it needs, so the type checker rejects a call that comes before the phase.
"""

from __future__ import annotations

import contextlib
import functools
import logging
import math
import time
import urllib.parse
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
import ops
from msgspec import structs

import errors
from cluster.analysis import identity
from cluster.model import generation
from cluster.model.mode import Mode, derive
from cluster.modes import table
from etcd.admin.checked_client import CheckedClient, LocalMember
from etcd.datadir import inspection
from etcd.server import config as etcd_config
from hook.context.local_state import LocalState
from machine import files, juju_exec, procfs
from tls import certificate, pem_files, store

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Generator

    from cluster.model.generation import Takeover
    from cluster.model.unit_record import Unit
    from cluster.model.view import Disk, Etcd, Member
    from etcd.client.api import Client
    from etcd.datadir.root import DataRoot
    from hook.context.settings import Raw, Settings
    from relations.peer import network
    from relations.peer.relation import Peers

log = logging.getLogger(__name__)

CERTIFICATES = ("peer", "server", "client", etcd_config.GATEWAY)
_REPORT_CA_OF = ("peer", "server", "client")
"""The certificates whose CA's dates are reported. The other certificates share these CAs."""
MAX_RECONCILE_DELAY = 60  # seconds


class HookState:
    """What the planner's steps and a rejection of options change. It lasts for one hook.

    Attributes:
        me: this unit's record for the peer databag. Steps change it, and the loop publishes it.
        settings: the options in effect. They revert if etcd rejects new ones.
        root: the data root. It changes when the data moves to attached storage.
        me_at_start: `me` as the other units see it. Juju commits changes only when the hook ends.
    """

    def __init__(self, me: Unit, settings: Settings, root: DataRoot):
        self.me = me
        self.settings = settings
        self.root = root
        self.me_at_start = me

    def update_me(self, **changes: Any) -> None:
        """Change fields of `me`, or replace whole reports."""
        self.me = structs.replace(self.me, **changes)

    def update_cluster(self, **changes: Any) -> None:
        """Change fields of this unit's `ClusterReport`."""
        self.update_me(cluster=structs.replace(self.me.cluster, **changes))

    def update_etcd(self, **changes: Any) -> None:
        """Change fields of this unit's `EtcdReport`."""
        self.update_me(etcd=structs.replace(self.me.etcd, **changes))

    def update_progress(self, **changes: Any) -> None:
        """Change fields of this unit's `ProgressReport`."""
        self.update_me(progress=structs.replace(self.me.progress, **changes))

    def update_rollout(self, **changes: Any) -> None:
        """Change fields of this unit's `RolloutReport`."""
        self.update_me(rollout=structs.replace(self.me.rollout, **changes))

    def update_config(self, **changes: Any) -> None:
        """Change fields of this unit's `ConfigReport`."""
        self.update_me(config=structs.replace(self.me.config, **changes))


class Observation(NamedTuple):
    """etcd and this unit's disk, as the planner last saw them."""

    etcd: Etcd
    disk: Disk


class Node(msgspec.Struct, frozen=True, dict=True):
    """This unit, as one hook or action sees it. Everything that can change is in `state`.

    Attributes:
        options: the charm's options as configured, before they are parsed.
        inherited: those of `options` that come from an export; see `inheritance`.
        external_ca: an external CA signs the server certificate.
        event: the event of this hook, or None in an action.
        storage: mounted storage that the data had not moved to when the hook began.
        attached_at: the location of the storage that Juju calls attached, mounted or not.
    """

    unit: str
    peers: Peers
    options: Raw
    certificates: store.Store
    charm_dir: pathlib.Path
    state: HookState
    external_ca: bool = False
    event: ops.EventBase | None = None
    storage: pathlib.Path | None = None
    inherited: Raw = msgspec.field(default_factory=dict[str, Any])
    attached_at: pathlib.Path | None = None

    @property
    def application(self) -> str:
        """The application's name."""
        return self.unit.rpartition("/")[0]

    @property
    def settings(self) -> Settings:
        """The options in effect."""
        return self.state.settings

    @property
    def root(self) -> DataRoot:
        """The data root in use."""
        return self.state.root

    @functools.cached_property
    def local_state(self) -> LocalState:
        """The state that is kept on the machine between hooks."""
        return LocalState(self.unit)

    @property
    def in_removal_hook(self) -> bool:
        """Whether this hook is part of the unit's removal, so Juju proceeds if it succeeds."""
        return self.event is not None and not self.is_periodic and self.peers.dying

    @property
    def is_periodic(self) -> bool:
        """Whether this is `update-status`, which Juju and the charm's own timers run."""
        return isinstance(self.event, ops.UpdateStatusEvent)

    @property
    def is_routine(self) -> bool:
        """Whether this hook's event, by itself, cannot change certificates or configuration."""
        event = self.event
        from_peer = isinstance(event, ops.RelationEvent) and event.relation.name == "cluster"
        return self.is_periodic or from_peer

    @property
    def move_to(self) -> pathlib.Path | None:
        """The attached storage that the data has yet to move to, or None."""
        return None if self.storage == self.root.path else self.storage

    @functools.cached_property
    def unmounted_storage(self) -> pathlib.Path | None:
        """The location of attached storage that is unused because nothing is mounted there."""
        place = self.attached_at
        unused = place is not None and place != self.root.path and not files.is_mount(place)
        return place if unused else None

    @property
    def member(self) -> str:
        """The etcd member name."""
        return generation.member_name(self.unit)

    @property
    def takeover(self) -> Takeover | None:
        """The takeover, while the cluster has old members."""
        record = self.peers.generation()
        return record.takeover if record is not None and record.has_old_members else None

    @property
    def mode(self) -> Mode:
        """The application's mode, including the changes that this hook has made."""
        peers = self.peers
        record = peers.generation()
        units = peers.units()
        policy = self.settings.policy
        cas = peers.external_cas().values()
        return derive(
            *(peers.role_record(), record, peers.proposal(), peers.upgrade()),
            rotations=peers.rotations(),
            units=units,
            lock=peers.restart_lock(),
            overdue=bool(record and record.is_overdue(policy.confirm_deadline, self.elapsed)),
            migrating=any(not ca.trusted or ca.unused_since for ca in cas),
            reported=[unit.cluster.replaced_by for unit in units],
            wanted=policy.wanted_stage,
            paused=self.settings.paused,
            wants_drill=self.settings.drill,
        )

    def elapsed(self, timer: str) -> float:
        """Return the seconds for which one of the planner's timers has run."""
        now = time.time()
        return now - self.local_state.read_timers().get(timer, now)

    def runs(self, phase: str) -> bool:
        """Return whether the mode allows this entry of `table.PHASES`."""
        return table.PHASES[phase].allow(self.mode)

    def data_token(self) -> str | None:
        """Return the token that identifies the generation of this unit's data.

        Return None if the unit has no data, and "" if the token cannot be read.
        """
        try:
            stamp = self.root.stamp()
        except errors.DataError:
            return ""
        return stamp.token if stamp else None

    @functools.cached_property
    def addresses(self) -> network.Addresses:
        """The unit's addresses from `network-get`, read once."""
        return self.peers.addresses()

    @property
    def download_dir(self) -> pathlib.Path:
        """The directory for downloads. It is on the same file system as the data."""
        return self.root.path / "fetched"

    @property
    def peer_url(self) -> str:
        """The URL at which peers reach this unit."""
        return etcd_config.url(self.peer_host, self.settings.peer_port)

    @property
    def peer_host(self) -> str:
        """The address at which peers reach this unit."""
        return self.addresses.peer

    @property
    def client_url(self) -> str:
        """The URL at which clients reach this unit. A new port applies after etcd restarts."""
        return etcd_config.url(self.client_host, self.port)

    @property
    def client_host(self) -> str:
        """The address at which clients reach this unit."""
        return self.addresses.client

    @property
    def port(self) -> int:
        """The client port that etcd is using, which may differ from the configured one."""
        return etcd_config.read_listeners().client_port or self.settings.port

    @property
    def http_port(self) -> int:
        """The HTTP port that etcd is using, or 0 if it has none. See `port`."""
        listeners = etcd_config.read_listeners()
        return listeners.http_port if listeners.client else self.settings.http_port

    @property
    def local_url(self) -> str:
        """The URL at which the charm reaches this unit's etcd."""
        return etcd_config.url("127.0.0.1", self.port)

    def admin_tls(self) -> pem_files.TLSFiles:
        """Return the administrator's client certificate."""
        return self._tls("client")

    def current_admin_tls(self) -> pem_files.TLSFiles:
        """Return the certificate with which the charm can connect to the cluster now.

        While a restore blocks client access, this is the `founder` certificate, which the peer CA
        signs. If an operator has unblocked this unit's etcd by hand, it is the normal client
        certificate again. Without that exception, the charm could not reach a cluster that is
        serving clients, and would roll the restore back.
        """
        committed = self.peers.generation()
        closed = (
            committed is not None
            and committed.blocks_clients
            and not self._is_open(committed.token)
        )
        return self._tls(etcd_config.CLOSED_TLS if closed else "client")

    def _is_open(self, token: str) -> bool:
        """Return whether the local data has this generation token and clients are not blocked."""
        stamp = self.root.stamp()
        return stamp is not None and stamp.token == token and not self.root.blocks_clients()

    def peer_tls_paths(self) -> tuple[pathlib.Path, pathlib.Path, pathlib.Path]:
        """Return the paths of the peer certificate, its key and its CA."""
        tls = self._tls("peer")
        return tls.cert, tls.key, tls.ca

    def _tls(self, name: str) -> pem_files.TLSFiles:
        path = self.certificates.path(name)
        return pem_files.TLSFiles(path / "ca.pem", path / "cert.pem", path / "key.pem")

    def unit_endpoints(self) -> tuple[str, ...]:
        """Return the client URLs of the units in the committed generation, this unit's first.

        Units with another generation's data are left out. During a restore, they are a different
        cluster.
        """
        committed = self.peers.generation()
        if committed is None:
            return ()
        local = [self.local_url] if self._has_committed_data() else []
        others = [
            unit.client_url
            for unit in self.peers.units()
            if unit.name != self.unit and unit.disk.token == committed.token and unit.client_url
        ]
        return (*local, *others)

    def endpoints(self) -> tuple[str, ...]:
        """Return `unit_endpoints`, followed by the old members of a takeover.

        An old member's machine may run another cluster by now, so use a `CheckedClient`.
        """
        return (*self.unit_endpoints(), *(self.takeover.endpoints if self.takeover else ()))

    def _has_committed_data(self) -> bool:
        committed = self.peers.generation()
        stamp = self.root.stamp()
        if committed is None or stamp is None or stamp.token != committed.token:
            return False
        return not stamp.describe_foreign(self.root.etcd_dir)

    def cluster_identity(self) -> identity.Identity:
        """Return the facts by which this unit recognizes its cluster."""
        committed = self.peers.generation()
        if committed is None:
            return identity.Identity()
        own = inspection.read_ids(self.root.etcd_dir) if self._has_committed_data() else None
        others = (unit for unit in self.peers.units() if unit.name != self.unit)
        return identity.known_identity(committed, others, own)

    def certificate_facts(self) -> list[tuple[str, certificate.Facts]]:
        """Return the name and parsed contents of each certificate that this unit has."""
        found = [(name, self.certificates.load(name)) for name in CERTIFICATES]
        return [(name, facts) for name, facts in found if facts]

    def certificate_dates(self) -> dict[str, tuple[float, float]]:
        """Map the name of each certificate to the start and the end of its validity.

        For the certificates in `_REPORT_CA_OF`, the key `NAME-authority` gives the same dates for
        the CA that expires first in the certificate's chain.
        """
        found: dict[str, tuple[float, float]] = {}
        for name, facts in self.certificate_facts():
            found[name] = facts.not_before, facts.not_after
            if name in _REPORT_CA_OF:
                found[f"{name}-authority"] = facts.chain_not_before, facts.chain_not_after
        return found

    @contextlib.contextmanager
    def client(self, *, others: bool = False) -> Generator[Client]:
        """Yield a client for the whole cluster. It ignores endpoints of any other cluster.

        Args:
            others: leave out this unit's member, for example because it is not serving yet.

        Raises:
            errors.UnreachableError: no unit has a member of the committed generation.
        """
        endpoints = [url for url in self.endpoints() if not others or url != self.local_url]
        if not endpoints:
            raise errors.UnreachableError("no unit is running an etcd member yet. See juju status")
        has_data = self._has_committed_data()
        local = LocalMember(self.local_url, self.root.etcd_dir) if has_data else None
        with CheckedClient(
            endpoints, self.current_admin_tls(), self.cluster_identity(), self._tls("peer"), local
        ) as open_client:
            yield open_client

    def schedule_reconcile(self, seconds: float, within: float = math.inf) -> None:
        """Schedule a reconcile in at least `seconds`. In a removal hook, sleep briefly instead.

        A unit that is being removed gets no later hook, so it has to wait in this one.

        Polling must not keep the machine busy. The delay is therefore raised to twice this hook's
        run time, or to a quarter of the age of the oldest timer if that is longer. It is capped at
        `within` and at 60 seconds. The run time includes Python's start-up.
        """
        if self.in_removal_hook:
            time.sleep(min(seconds, 1.0))
            return
        now = time.time()
        age = max((now - began for began in self.local_state.read_timers().values()), default=0.0)
        delay = max(seconds, 2 * procfs.own_age(), age / 4)
        self.schedule_reconcile_exactly(min(delay, within, MAX_RECONCILE_DELAY))

    def schedule_reconcile_exactly(self, seconds: float) -> None:
        """Schedule a reconcile in exactly `seconds`."""
        try:
            juju_exec.schedule_hook(seconds, self.unit)
        except errors.EtcdError as error:
            log.warning("Cannot schedule a reconcile, so waiting for update-status: %s", error)


class PreparedNode(Node, frozen=True, kw_only=True):
    """This unit, once the hook has checked its certificates and packages.

    Attributes:
        ready: the packages and certificates are installed.
        reuse_addresses: no network address can have changed, so the published addresses are used
            instead of `network-get`.
    """

    ready: bool
    reuse_addresses: bool

    @property
    def peer_host(self) -> str:
        """The address at which peers reach this unit."""
        published = self.state.me.peer_url if self.reuse_addresses else None
        return _host(published) or self.addresses.peer

    @property
    def client_host(self) -> str:
        """The address at which clients reach this unit."""
        published = self.state.me.client_url if self.reuse_addresses else None
        return _host(published) or self.addresses.client


class ObservedNode(PreparedNode, frozen=True, kw_only=True):
    """This unit, once the planner has run. `seen` is the planner's last observation."""

    seen: Observation

    @property
    def members(self) -> tuple[Member, ...] | None:
        """The members in `seen`, or None if no quorum responded."""
        return self.seen.etcd.members


def with_readiness(node: Node, *, ready: bool, reuse_addresses: bool) -> PreparedNode:
    """Return the unit with the result of checking its certificates and packages."""
    return PreparedNode(**_fields(node, Node), ready=ready, reuse_addresses=reuse_addresses)


def with_observation(node: PreparedNode, etcd: Etcd, disk: Disk) -> ObservedNode:
    """Return the unit with the planner's last observation."""
    return ObservedNode(**_fields(node, PreparedNode), seen=Observation(etcd, disk))


def _fields(node: Node, kind: type[Node]) -> dict[str, Any]:
    return {name: getattr(node, name) for name in kind.__struct_fields__}


def _host(url: str | None) -> str | None:
    return urllib.parse.urlsplit(url).hostname if url else None
