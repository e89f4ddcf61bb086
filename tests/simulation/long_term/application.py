"""An etcd application whose hooks run the charm's own phases against fake members."""

from __future__ import annotations

import collections
import contextlib
import dataclasses
import pathlib
import time
import types
from typing import TYPE_CHECKING, Any

import ops
import pytest
import yaml
from ops import testing

from backup import archiver_status, keeper_files, keeper_status
from cluster import plan
from cluster.access.accounts import AuthChange, AuthOperation
from cluster.access.model import ROLE_PREFIX, AuthStore
from cluster.analysis import unit_report
from cluster.model import generation, steps, view
from etcd import listening
from etcd.admin import drain
from etcd.client import auth
from etcd.datadir.root import DataRoot
from etcd.faults import crashes
from etcd.offline import trust_check
from etcd.server import config as etcd_config
from etcd.server import service
from hook import run, unit_status
from hook.certificates import trust_state
from hook.context import config_rollout, local_state
from hook.context.unit import HookState, Node, with_observation, with_readiness
from hook.lifecycle import installed_releases
from hook.reconcile import fast_path
from keeper import reporting
from keeper.maintenance import store as maintenance_store
from machine.state_file import StateFile
from relations import certificates, cos, db, etcd_client, haproxy
from relations.peer import goal_state, network, schema
from relations.peer.relation import Peers
from simulation.long_term.member import LockedOutError, Member, verify
from support import fake_unit, state_files
from support.unit_records import change_unit

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_META = yaml.safe_load((pathlib.Path(__file__).parents[3] / "metadata.yaml").read_text())
_CHARM_FILES = (
    *(each for each in vars(keeper_files).values() if isinstance(each, StateFile)),
    fast_path.FILE,
    local_state.DATA_CHECK_FILE,
    local_state.JOINS_FILE,
    local_state.TIMERS_FILE,
    unit_status.FILE,
)
_KEEPER_FILES = (
    archiver_status.FILE,
    crashes.FILE,
    keeper_status.FILE,
    maintenance_store.REPORT,
    reporting.TASKS_FILE,
)
_ENDPOINTS = {key: _META[key] for key in ("name", "peers", "provides", "requires")}
_VERSION = (3, 6, 18)


class Charm(ops.CharmBase):
    """The relations of the real charm, without its event handlers."""

    def __init__(self, framework: ops.Framework):
        super().__init__(framework)
        self.peers = Peers(self)
        self.certificates = certificates.Certificates(self)
        self.db = db.Db(self)
        self.etcd_clients = etcd_client.EtcdClients(self)
        self.cos = cos.Cos(self)
        self.haproxy = haproxy.Haproxy(self)


@dataclasses.dataclass
class Relation:
    """The databags of one relation. The other application has one unit."""

    endpoint: str
    remote: str
    id: int
    app: dict[str, str] = dataclasses.field(default_factory=dict)
    units: dict[int, dict[str, str]] = dataclasses.field(
        default_factory=lambda: collections.defaultdict(dict)
    )
    remote_app: dict[str, str] = dataclasses.field(default_factory=dict)
    remote_unit: dict[str, str] = dataclasses.field(default_factory=dict)


class Application:
    """Juju's state of one application, and its members.

    Attributes:
        options: the charm's options that are set.
        secrets: all Juju secrets that the application can read.
        users: etcd's users and roles.
        wake: a unit has asked for another hook.
    """

    def __init__(self, name: str, size: int, folder: pathlib.Path, *, bootstrapped: bool = True):
        self.name = name
        self.members = [Member(name, number, folder) for number in range(size)]
        self.leader = self.members[0]
        self.options: dict[str, Any] = {"certificate-key-type": "ec"}
        self.peer = Relation("cluster", name, 0)
        self.relations: list[Relation] = []
        self.secrets: list[testing.Secret] = []
        self.users = AuthStore()
        self.wake = False
        self._model = testing.Model("years")
        self._last_id = 0
        self._raft_leader = 1
        if bootstrapped:
            self.bootstrap()

    def bootstrap(self) -> None:
        """Commit a generation. Each member starts in its next hook."""
        record = generation.Generation(1, self.name, generation.Source.NEW, (), confirmed=True)
        self.peer.app["generation"] = schema.encode_generation(record)

    @property
    def running(self) -> list[Member]:
        return [member for member in self.members if member.on]

    def relate(self, endpoint: str, remote: str) -> Relation:
        self._last_id += 1
        self.relations.append(Relation(endpoint, remote, self._last_id))
        return self.relations[-1]

    def connect(self, ca: bytes, cert: bytes, user: str = "") -> None:
        """Raise LockedOutError unless a client with these files can use every running member."""
        for member in self.running:
            verify(member.read("server"), ca, member.address)
            member.accept(cert)
        if user and self.users.enabled and not self.users.user_roles.get(user):
            raise LockedOutError(f"etcd has no user {user}")

    def check(self) -> None:
        """Raise LockedOutError unless the members and the charm can reach every member."""
        for source in (member for member in self.running if member.loaded):
            self.connect(source.read("client", "ca"), source.read("client"))
            source.accept(source.read("gateway"))
            for target in self.running:
                target.accept(source.read("peer"), "peer")

    def shared_state(self) -> str:
        """Return a text that changes whenever Juju would send the units an event."""
        secrets = sorted(str(each.latest_content) for each in self.secrets)
        return repr((self.peer, self.relations, self.options, secrets))

    def run_hook(self, member: Member, *, periodic: bool = False) -> None:
        """Run a full reconcile, without the phases that configure etcd and the keeper."""
        with self.unit(member, periodic=periodic) as (charm, node):
            certs = run.update_certificates(charm, node)
            if not certs.status.ready:
                return
            if not member.loaded and node.peers.generation():
                member.start()
            node = with_readiness(node, ready=True, reuse_addresses=False)
            planned, seen = self._run_planner(member, node)
            node = with_observation(node, seen.etcd, seen.disk)
            clients = run.serve_clients(charm, node, certs, steady=not planned.steps)
            keys = node.peers.ensure_backup_keys(keeper_files.SECRETS.read().keys)
            keeper_files.update(keeper_files.SECRETS, keys=keys)
            problems = [clients.problem] if clients.problem else []
            status = run.report_status(node, planned, certs.status, clients, problems)
            member.status = status.render(member.unit)
            member.advisories = [each.message for each in status.advisories]

    @contextlib.contextmanager
    def unit(
        self, member: Member | None = None, *, periodic: bool = False
    ) -> Iterator[tuple[Any, Node]]:
        """Yield the charm and the `Node` of one hook or action, by default on the leader."""
        member = member or self.leader
        context = testing.Context(
            Charm, meta=_ENDPOINTS, app_name=self.name, unit_id=member.number
        )
        event = context.on.update_status()
        with self._machine(member), context(event, self._state(member)) as manager:
            charm = manager.charm
            settings = config_rollout.read_settings(self.options, charm.peers, self.name)
            state = HookState(charm.peers.me(), settings, DataRoot(member.folder / "data", None))
            node = Node(
                *(member.unit, charm.peers, self.options, member.disk, member.folder, state),
                external_ca=charm.certificates.related,
                event=ops.UpdateStatusEvent(charm.handle) if periodic else None,
            )
            yield charm, node
            after = manager.run()
        self.secrets = list(after.secrets)
        for relation in (self.peer, *self.relations):
            stored = after.get_relation(relation.id)
            relation.app = dict(stored.local_app_data)
            relation.units[member.number] = dict(stored.local_unit_data)

    def _state(self, member: Member) -> testing.State:
        def ours(relation: Relation) -> dict[str, Any]:
            own = relation.units[member.number]
            return {"id": relation.id, "local_app_data": relation.app, "local_unit_data": own}

        others = {m.number: self.peer.units[m.number] for m in self.members if m is not member}
        related = [
            testing.Relation(
                each.endpoint,
                remote_app_name=each.remote,
                remote_app_data=each.remote_app,
                remote_units_data={0: each.remote_unit},
                **ours(each),
            )
            for each in self.relations
        ]
        bound = [testing.BindAddress([testing.Address(member.address)])]
        return testing.State(
            leader=member is self.leader,
            model=self._model,
            relations=[
                testing.PeerRelation("cluster", peers_data=others, **ours(self.peer)),
                *related,
            ],
            secrets=self.secrets,
            networks=[
                testing.Network(name, bound, ingress_addresses=[member.address])
                for name in ("cluster", "db")
            ],
        )

    @contextlib.contextmanager
    def _machine(self, member: Member) -> Iterator[None]:
        """Replace everything through which a hook would reach the real machine or etcd."""
        client = types.SimpleNamespace(
            auth_enabled=lambda: self.users.enabled,
            has_keys=lambda *_: False,
            members=lambda: types.SimpleNamespace(members=None),  # The units' reports count.
            status=lambda: types.SimpleNamespace(endpoint=""),
        )
        fakes = (
            (goal_state, "goal_state", lambda: {each.unit: "active" for each in self.members}),
            (goal_state, "is_leader", lambda: member is self.leader),
            (network, "source_address", lambda _: member.address),
            (Node, "client", lambda *_, **__: contextlib.nullcontext(client)),
            (Node, "schedule_reconcile_exactly", lambda *_: setattr(self, "wake", True)),
            (service, "needs_restart", member.needs_restart),
            (service, "version", lambda: _VERSION),
            (service, "binary", lambda name, **_: member.folder / name),
            (etcd_config, "read_listeners", listening.Listeners),
            (trust_check, "can_load", lambda *_: True),
            (auth, "read_store", lambda _: self.users),
            (auth, "apply_changes", lambda _, changes, __: self._change_users(changes)),
            (drain, "collect_requests", tuple),
            (drain, "record_answer", lambda _: None),
            (installed_releases, "clean_up", lambda _: None),
            (fast_path, "record_idle_state", lambda *_: None),
        )
        with pytest.MonkeyPatch.context() as patch:
            for fake in fakes:
                patch.setattr(*fake)
            patch.setattr(local_state, "STATE_DIR", member.folder / "state")
            state_files.redirect(patch, member.folder, *_CHARM_FILES)
            state_files.redirect(patch, member.folder / "keeper", *_KEEPER_FILES)
            yield

    def _run_planner(self, member: Member, node: Node) -> tuple[plan.Plan, view.View]:
        while True:
            seen = self._observe(member, node)
            planned = plan.plan(seen)
            member.timers = {key: member.timers.get(key, seen.now) for key in planned.timers}
            if all(isinstance(step, steps.ScheduleReconcile) for step in planned.steps):
                return planned, seen
            for step in planned.steps:
                match step:
                    case steps.Restart():
                        member.start()
                    case steps.MoveLeader():
                        self._raft_leader = step.to
                    case steps.ReleaseLock():
                        node.state.update_progress(released_lock=seen.restart_lock.number)
                    case steps.RenewCAs() | steps.Rotate() | steps.Grant():
                        fake_unit.executor(node).do(step)
                        return planned, seen
                    case _:
                        raise AssertionError(f"time alone must not lead to {step}")

    def _observe(self, member: Member, node: Node) -> view.View:
        peers, record, rotations = node.peers, node.peers.generation(), node.peers.rotations()
        etcd = self._etcd(member) if record else view.Etcd(view.Service.STOPPED)
        disk = view.Disk(record.token, member=node.member) if record else view.Disk()
        node.state.me = change_unit(
            node.state.me,
            peer_url=node.peer_url,
            client_url=node.client_url,
            presented_cas=trust_state.signing_cas(member.disk, rotations),
        )
        node.state.me = unit_report.describe_unit(
            *(node.state.me, etcd, disk, view.KnownVoters()),
            committed=record,
            proposal=None,
            trusted_cas=trust_state.trusted_cas(member.disk, rotations),
        )
        peers.publish(node.state.me)
        return view.View(
            me=member.unit,
            leader=peers.is_leader(),
            now=time.time(),
            ready=True,
            dying=False,
            planned=len(self.members),
            units=peers.units(),
            generation=record,
            proposal=None,
            disk=disk,
            etcd=etcd,
            fresh_token="",
            timers=tuple(member.timers.items()),
            policy=node.settings.policy,
            restart_lock=peers.restart_lock(),
            rotations=rotations,
            expiring_cas=trust_state.expiring_domains(member.disk) if peers.is_leader() else (),
            overlap=peers.overlap(node.settings.authority_overlap),
        )

    def _etcd(self, local: Member) -> view.Etcd:
        if not self.members[self._raft_leader - 1].on:
            self._raft_leader = self.running[0].id
        members = tuple(
            view.Member(
                each.id,
                generation.member_name(each.unit),
                (f"https://{each.address}:2380",),
                (f"https://{each.address}:2379",),
                healthy=each.on,
                raft_index=int(each.on),
                version=".".join(map(str, _VERSION)) if each.on else "",
            )
            for each in self.members
        )
        stale = local.needs_restart()
        return view.Etcd(view.Service.RUNNING, members, 7, self._raft_leader, local.id, stale)

    def _change_users(self, changes: Iterable[AuthChange]) -> None:
        enabled, roles = self.users.enabled, set(self.users.roles)
        held, allowed = dict(self.users.user_roles), dict(self.users.permissions)
        for operation, user, role, permission in changes:
            owner = role.removeprefix(ROLE_PREFIX)
            match operation:
                case AuthOperation.ENABLE:
                    enabled = True
                case AuthOperation.ADD_USER | AuthOperation.ADD_USER_WITH_PASSWORD:
                    held[user] = frozenset()
                case AuthOperation.DELETE_USER:
                    del held[user]
                case AuthOperation.ADD_ROLE:
                    roles.add(role)
                    allowed |= {owner: frozenset()} if owner != role else {}
                case AuthOperation.DELETE_ROLE:
                    roles.remove(role)
                    del allowed[owner]
                case AuthOperation.GRANT_ROLE | AuthOperation.REVOKE_ROLE:
                    held[user] ^= {role}
                case AuthOperation.GRANT_PERMISSION | AuthOperation.REVOKE_PERMISSION:
                    allowed[owner] ^= {permission}
        self.users = AuthStore(enabled, frozenset(held), frozenset(roles), held, allowed)
