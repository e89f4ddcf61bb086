"""The charm's leader, with its access code and certificates, in front of real etcd members.

Juju is `ops.testing`. The planner loop and systemd are left out: `Site.settle` restarts the
members itself when their trusted CAs have changed, and applies the planner's rule for rotations.
"""

import functools
import json
import tarfile
import time
from typing import TYPE_CHECKING, Any

from ops import testing

import charm
import errors
from cluster.access import trust
from cluster.ca import rotation
from cluster.model import versions
from cluster.model.generation import Generation, Source
from cluster.model.unit_record import Unit
from cluster.model.view import Disk, Etcd, View
from etcd.client.api import Client
from etcd.datadir.root import DataRoot
from etcd.server import config as etcd_config
from etcd.server import service
from etcd.server.config import InitialClusterState
from hook.access import manager, record
from hook.backups import manager as backup_manager
from hook.certificates import operator_clients, trust_state
from hook.certificates.manager import Keyring
from hook.context import repair_log
from hook.context.unit import HookState, Node, with_observation, with_readiness
from relations.peer import goal_state
from support import strict_options
from support.any_record import replace
from support.unit_records import change_unit, make_unit
from tls import client_archive, pem_files, store
from tls.ca import CA, Usage
from unit import charm_context

if TYPE_CHECKING:
    import pathlib

    import etcd_cluster
    import pytest

    from cluster.model.rotation_record import Rotation


class Site:
    """One application. Each `hook` starts from the Juju state that the previous one left."""

    def __init__(
        self, cluster: etcd_cluster.Cluster, monkeypatch: pytest.MonkeyPatch, members: int = 1
    ):
        self.cluster, self.folder = cluster, cluster.folder
        self.disk = store.Store(self.folder / "unit", owner=None)
        self.state = testing.State(leader=True, relations=[testing.PeerRelation("cluster")])
        self.token = "first"
        self.restarts = 0
        self.logged: list[str] = []
        self.status = manager.AccessStatus()
        self.rotations: tuple[Rotation, ...] = ()
        self.rotation_notes: list[str] = []
        self._loaded = b""
        self._files = 0
        self._patch(monkeypatch)
        self.hook()
        cluster.tls = etcd_config.tls_files("client", self.folder / "unit")
        nodes = [self.new_member() for _ in range(members)]
        initial = ",".join(f"{node.name}={node.peer_url}" for node in nodes)
        for node in nodes:
            node.start(initial_cluster=initial, token="t-1", initial=InitialClusterState.NEW)
        cluster.await_healthy()
        self._loaded = self._trusted()

    def new_member(self) -> etcd_cluster.Node:
        """Return a member that serves clients with the charm's certificates. It is not started."""
        root, node = self.folder / "unit", self.cluster.node(gateway=True)
        node.config = replace(
            node.config,
            server_tls=etcd_config.server_tls_files(root),
            gateway_tls=etcd_config.tls_files(etcd_config.GATEWAY, root),
            revoked=root / "revoked.crl",
        )
        return node

    def _patch(self, monkeypatch: pytest.MonkeyPatch) -> None:
        def _on_event(etcd: charm.EtcdCharm, _: object) -> None:
            self._reconcile(etcd)

        def endpoints(_: Node) -> tuple[str, ...]:
            return tuple(self.urls)

        monkeypatch.setattr(charm.EtcdCharm, "_on_event", _on_event)
        monkeypatch.setattr(charm.EtcdCharm, "build_node", lambda etcd: self._node(etcd))
        monkeypatch.setattr(Node, "endpoints", endpoints)
        monkeypatch.setattr(Node, "schedule_reconcile", lambda *_, **__: None)
        monkeypatch.setattr(Node, "schedule_reconcile_exactly", lambda *_: None)
        monkeypatch.setattr(goal_state, "goal_state", lambda: {"etcd/0": "active"})
        monkeypatch.setattr(goal_state, "is_leader", lambda: True)
        monkeypatch.setattr(service, "needs_restart", lambda: self._loaded != self._trusted())
        monkeypatch.setattr(repair_log.FILE, "path", self.folder / "repairs.json")
        monkeypatch.setattr(versions, "_PREFIX_FIXES", ())  # The tests run on any etcd.
        monkeypatch.setattr(trust, "SETTLE", 0.0)
        monkeypatch.setattr(rotation, "RELATION_DELAY", 0.0)
        monkeypatch.setattr(client_archive, "PATH", self.folder / "credentials.tar.gz")
        unowned = functools.partial(client_archive.write, owner=None)
        monkeypatch.setattr(client_archive, "write", unowned)

    @property
    def urls(self) -> list[str]:
        return [node.client_url for node in self.cluster.nodes]

    def _trusted(self) -> bytes:
        return (self.disk.path(etcd_config.GATEWAY) / "ca.pem").read_bytes()

    def _node(self, etcd: charm.EtcdCharm) -> Node:
        me = Unit("etcd/0")
        if self.urls:
            me = make_unit("etcd/0", token=self.token, started=True, client_url=self.urls[0])
        etcd.peers.publish(me)
        root = DataRoot(self.folder / "root", owner=None)
        state = HookState(me, strict_options.parse(etcd.config), root)
        return Node("etcd/0", etcd.peers, etcd.config, self.disk, self.folder, state)

    def _reconcile(self, etcd: charm.EtcdCharm) -> None:
        node = self._node(etcd)
        pins = record.read_record(etcd.peers).trust
        owner = ("etcd/0", "etcd", etcd.model.uuid)
        Keyring(self.disk, etcd.peers, etcd.certificates, *owner, pinned=pins.bundle).ensure()
        if not self.urls:
            return
        with node.client() as client:
            observed = Etcd(members=client.observe().members)
        node = with_readiness(node, ready=True, reuse_addresses=False)
        node = with_observation(node, observed, node.root.inspect_disk())
        operator_clients.record_issued(node)
        record.report_loaded_version(node, pins.version)
        self._advance_rotation(node)
        self.status = manager.reconcile(node, etcd.etcd_clients, db_related=etcd.db.related)
        backup_manager.record_auth(node)

    def _advance_rotation(self, node: Node) -> None:
        self.rotations, self.rotation_notes = node.peers.rotations(), []
        if not self.rotations or service.needs_restart():
            return
        me = change_unit(
            node.state.me,
            trusted_cas=trust_state.trusted_cas(self.disk, self.rotations),
            presented_cas=trust_state.signing_cas(self.disk, self.rotations),
        )
        view = View(
            me=me.name, leader=True, now=time.time(), ready=True, dying=False, planned=1,
            units=(me,), generation=Generation(1, self.token, Source.NEW, (), confirmed=True),
            proposal=None, disk=Disk(self.token), etcd=Etcd(members=()), fresh_token="",
            rotations=self.rotations, overlap=node.peers.overlap(node.settings.authority_overlap),
        )  # fmt: skip
        self.rotation_notes = rotation.describe_progress(view)
        if rotation.advance(view):
            node.peers.rotate(self.rotations[0].domain, self.rotations[0].stage)

    # Juju

    def start_rotation(self) -> None:
        """Start rotating the client CA, as the action `rotate-ca` does."""
        context = charm_context.context()
        with context(context.on.update_status(), self.state) as running:
            running.charm.peers.rotate("client")
            self.state = running.run()

    def hook(self) -> None:
        context = charm_context.context()
        self.state = context.run(context.on.update_status(), self.state)
        self.logged += [line.message for line in context.juju_log]

    def settle(self) -> None:
        """Run hooks, and restart members when needed, until the charm waits only for clients."""
        for _ in range(12):
            self.hook()
            if self._loaded != self._trusted():
                self.restart()
            elif not self.status.notice or "finish-rotation" in self.status.notice:
                return
        raise AssertionError(f"still in progress: {self.status}")

    def restart(self) -> None:
        """Restart the members one at a time."""
        self._loaded, self.restarts = self._trusted(), self.restarts + 1
        for node in self.cluster.nodes:
            node.stop()
            node.start()
            self.cluster.await_healthy()

    def configure(self, **options: Any) -> None:
        self.state = replace(self.state, config=options)
        self.settle()

    def action(self, name: str, **params: Any) -> dict[str, Any]:
        schema = charm_context.ACTIONS[name].get("params", {})
        given = {key: each["default"] for key, each in schema.items() if "default" in each}
        given |= {key.replace("_", "-"): value for key, value in params.items()}
        context = charm_context.context()
        self.state = context.run(context.on.action(name, given), self.state)
        self.logged += [line.message for line in context.juju_log] + [str(context.action_results)]
        return context.action_results or {}

    def issue(self, name: str, **params: Any) -> pem_files.TLSFiles:
        """Run `generate-client-certificates`, and unpack the archive into a new folder."""
        self.results = self.action("generate-client-certificates", common_name=name, **params)
        folder = self._new_folder()
        with tarfile.open(client_archive.PATH) as archive:
            for member in archive:
                (folder / member.name).write_bytes(archive.extractfile(member).read())
        return pem_files.TLSFiles(folder / "ca.crt", folder / "client.crt", folder / "client.key")

    def relate(self, relation: testing.Relation, *secrets: testing.Secret) -> int:
        """Add a relation, or replace the one with the same ID."""
        others = [each for each in self.state.relations if each.id != relation.id]
        self.state = replace(
            self.state, relations=[*others, relation], secrets=[*self.state.secrets, *secrets]
        )
        return relation.id

    def unrelate(self, relation_id: int) -> None:
        kept = [each for each in self.state.relations if each.id != relation_id]
        self.state = replace(self.state, relations=kept)

    def request(self, prefix: str, tls: pem_files.TLSFiles, relation_id: int | None = None) -> int:
        """Send a version 0 request on a new relation, or change the request on an existing one."""
        secret = testing.Secret({"mtls-cert": tls.cert.read_text()})
        data = {
            "prefix": prefix,
            "secret-mtls": secret.id,
            "requested-secrets": json.dumps(["username", "uris", "tls", "tls-ca"]),
        }
        relation = (
            testing.Relation("etcd-client")
            if relation_id is None
            else self.state.get_relation(relation_id)
        )
        return self.relate(replace(relation, remote_app_data=data), secret)

    def databag(self, relation_id: int) -> dict[str, str]:
        return dict(self.state.get_relation(relation_id).local_app_data)

    def secret(self, uri: str) -> dict[str, str]:
        return dict(self.state.get_secret(id=uri).latest_content)

    def codes(self, relation_id: int) -> list[int]:
        return [each["code"] for each in json.loads(self.databag(relation_id).get("status", "[]"))]

    # Clients

    def certificate(self, name: str, signer: CA | None = None) -> pem_files.TLSFiles:
        """Return a certificate from a CA that etcd does not know."""
        pair = (signer or CA.create("application CA")).sign(name, (), Usage.CLIENT)
        return self.files(pair.cert, pair.key)

    def files(self, cert: bytes, key: bytes) -> pem_files.TLSFiles:
        folder = self._new_folder()
        (folder / "cert.pem").write_bytes(cert)
        (folder / "key.pem").write_bytes(key)
        return pem_files.TLSFiles(self.cluster.tls.ca, folder / "cert.pem", folder / "key.pem")

    def _new_folder(self) -> pathlib.Path:
        self._files += 1
        folder = self.folder / f"client-{self._files}"
        folder.mkdir()
        return folder

    def access(self, tls: pem_files.TLSFiles, key: str) -> str:
        """Return what a new connection may do with a key: `rw`, `r`, `denied` or `untrusted`."""
        allowed = ""
        with Client(self.urls, tls, 5.0) as client:
            try:
                client.get(key)
                allowed = "r"
                client.put(key, "value")
            except errors.RefusedError:
                return allowed or "denied"
            except errors.UnreachableError:
                return "untrusted"
        return "rw"

    def users(self) -> set[str]:
        return set(self.cluster.etcdctl("user", "list").split())

    def roles(self) -> set[str]:
        return set(self.cluster.etcdctl("role", "list").split())
