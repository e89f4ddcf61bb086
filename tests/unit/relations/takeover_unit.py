"""A unit that gets its certificates from the CA of a cluster that it takes over."""

from __future__ import annotations

import json
import pathlib
import types
from typing import Any

from ops import testing

from cluster.model import mode
from cluster.model.generation import Generation, Source, Takeover, TakeoverPhase
from hook.certificates import old_ca
from hook.certificates.manager import Keyring
from relations import certificates
from relations.peer import schema
from relations.peer.relation import Peers
from tls import certificate, revocation, store
from tls.ca import CA
from unit.relations.sample_identity import ADDRESS, UUID, cluster_cas, network

OLD, OTHER = CA.create("old"), CA.create("other")
NAMES = ("peer", "server", "client")


class Unit:
    """One unit that keeps its disk between hooks."""

    def __init__(self, juju, at: pathlib.Path, address: str = ADDRESS):
        self._address = address
        self._juju = juju
        self.disk = store.Store(at / "tls", owner=None)
        self.published: dict[str, int] = {}
        self.notes: list[str] = []
        self._databag: dict[str, str] = {}
        self._app_databag: dict[str, str] = {}

    def ensure(
        self,
        given: dict[str, str] | None,
        phase: TakeoverPhase | None = None,
        *,
        started: bool = True,
        dropped: bool = False,
    ) -> str:
        """Run one hook in which the secret holds `given`, and return the secret's problem."""
        bag = {k: v for k, v in self._app_databag.items() if k not in ("generation", "old-cas")}
        if started:
            takeover = phase and Takeover(phase, 7, "3.5", ("https://old:2379",))
            record = Generation(1, "one", Source.TAKEOVER, (), confirmed=True, takeover=takeover)
            bag["generation"] = schema.encode_generation(record)
        if started and not dropped:
            bag["old-cas"] = json.dumps(dict.fromkeys(("client", "peer"), OLD.cert.decode()))
        secret = testing.Secret(given or {"removed": "yes"})
        own = testing.Secret(cluster_cas().to_secret(), owner="app", label="authorities")
        cluster = testing.PeerRelation(
            "cluster", local_app_data=bag, local_unit_data=self._databag
        )
        state = testing.State(
            leader=True,
            relations=[cluster],
            secrets=[own, secret] if given else [own],
            networks=[network("cluster", self._address), network("db", self._address)],
        )
        with self._juju.hook(state) as charm:
            peers = Peers(charm)
            node: Any = types.SimpleNamespace(
                peers=peers,
                settings=types.SimpleNamespace(take_over=("https://old:2379",)),
                options={old_ca.OPTION: secret.id},
                external_ca=False,
                application="etcd",
            )
            facts = peers.role_record(), peers.generation(), None, None
            options = {"wanted": mode.Stage.BEFORE_TAKEOVER, "paused": False}
            node.mode = mode.derive(*facts, reported=(), **options)
            found, relation = old_ca.read(charm.model, node), certificates.Certificates(charm)
            keyring = Keyring(self.disk, peers, relation, "etcd/0", "etcd", UUID, old_ca=found)
            if not keyring.is_fresh():
                status = keyring.ensure()
                assert status.ready
                self.notes += filter(None, [status.message])
            keyring.announce_generation()
            self.published = revocation.parse_unit_serials(peers.certificates()["etcd/0"])
        self._databag = self._juju.bag(cluster)
        self._app_databag = self._juju.bag(cluster, "local_app_data")
        return found.problem

    def presents_old(self) -> set[str]:
        """Return the names of the certificates that the old CA has signed."""
        found = {name: self.disk.load(name) for name in (*NAMES, "gateway")}
        return {name for name, facts in found.items() if facts.signer == OLD.fingerprint}

    def trusts_old(self) -> set[str]:
        """Return whose certificates are accepted from the old CA."""
        bundles = {"peers": "peer", "clients": "gateway", "servers": "client"}
        return {
            whom
            for whom, name in bundles.items()
            if OLD.cert in certificate.split(self.disk.read(name)[2])
        }
