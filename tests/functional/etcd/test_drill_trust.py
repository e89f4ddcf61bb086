"""Real members of production and of its drill, with the certificates that the charm makes."""

import contextlib
import http.client
import json
import pathlib
import ssl
from collections.abc import Generator

import pytest

import errors
from cluster.model.generation import Generation, Source
from cluster.model.role_record import RoleRecord
from cluster.model.rotation_record import CLIENT, RotationStage
from etcd.client.api import Client
from etcd.server import config as etcd_config
from etcd.server import service, temporary
from hook.context import config_rollout
from hook.migration import drill as migration
from hook.standby import adoption
from machine.waiting import wait_until
from support import standby_app, waiting
from support.any_record import replace
from tls.pem_files import TLSFiles

pytestmark = pytest.mark.slow
UNIT_CERTIFICATES = ["server", "client", "gateway"]


class Site(standby_app.Application):
    """An application whose one member can run."""

    def __init__(self, folder: pathlib.Path) -> None:
        super().__init__(folder, folder.name)
        self.folder, self.endpoint = folder / "member", ""
        self.folder.mkdir()
        self.peers.generation = lambda: Generation(1, "t", Source.BACKUP, (), confirmed=True)

    def files(self, name: str) -> TLSFiles:
        return etcd_config.tls_files(name, self.node.certificates.path("server").parent)

    @contextlib.contextmanager
    def serving(self) -> Generator[None]:
        self.write_certificates()
        config = temporary.make_config(
            *("one", self.folder, replace(self.files("server"), ca=self.files("gateway").ca)),
            gateway=True,
            gateway_tls=self.files("gateway"),
            initial=etcd_config.InitialClusterState.NEW,
            token="token",
        )
        peers = {
            "peer_tls": self.files("peer"),
            "initial_cluster": f"one={config.advertise_peer_urls[0]}",
        }
        member = temporary.start(replace(config, **peers))
        try:
            self.endpoint = member.endpoint
            assert wait_until(lambda: self.accepts(self.files("client")), waiting.TIMEOUT, 0.1)
            yield
        finally:
            member.stop()

    def accepts(self, client: TLSFiles) -> bool:
        """Return whether a client with these files can write."""
        try:
            with Client([self.endpoint], client, 3) as connection:
                return bool(connection.put("/key", "value"))
        except errors.EtcdError:
            return False

    def list_accepted(self, other: Site) -> list[str]:
        """Return which certificates of another application's unit can write here."""
        ca = self.files("client").ca
        return [n for n in UNIT_CERTIFICATES if self.accepts(replace(other.files(n), ca=ca))]

    def has_working_gateway(self, client: TLSFiles) -> bool:
        context = ssl.create_default_context(cafile=client.ca)
        context.load_cert_chain(client.cert, client.key)
        address = self.endpoint.removeprefix("https://")
        connection = http.client.HTTPSConnection(address, context=context, timeout=20)
        with contextlib.closing(connection):
            connection.request("POST", "/v3/kv/range", '{"key": "L2tleQ=="}')
            return "kvs" in json.load(connection.getresponse())


@pytest.fixture
def production(tmp_path) -> Generator[Site]:
    site = Site(tmp_path / "production")
    with site.serving():
        yield site


def test_drill_serves_the_clients_of_production_but_cannot_be_one(production, tmp_path):
    drill = Site(tmp_path / "drill")
    adoption.adopt(drill.node, production.export(), (), is_drill=True)
    drill.peers.set_role_record(RoleRecord(primary=standby_app.FOLDER).promote(None))
    with drill.serving():
        assert drill.accepts(production.files("client"))
        if service.version() >= etcd_config.GATEWAY_CERT_SINCE:
            assert drill.has_working_gateway(production.files("gateway"))
        assert production.list_accepted(drill) == []
        assert production.accepts(production.files("client"))


def test_drill_of_release_2_1_gets_its_own_ca_with_one_restart(production, tmp_path):
    drill = Site(tmp_path / "drill")
    adoption.adopt(drill.node, production.export(), ())
    drill.peers.set_role_record(RoleRecord(primary=standby_app.FOLDER))
    drill.peers.set_state(config_rollout.IN_FORCE, '{"backup-interval": "off"}')
    with drill.serving():
        assert production.list_accepted(drill) == UNIT_CERTIFICATES
        migration.record_drill(drill.peers)
        migration.separate_client_ca(drill.peers)
        drill.write_certificates()
        assert drill.accepts(drill.files("client"))
    with drill.serving():
        drill.peers.rotate(CLIENT, RotationStage.TRUST)
        migration.separate_client_ca(drill.peers)
        drill.write_certificates()
        assert drill.accepts(drill.files("client")) and drill.accepts(production.files("client"))
        assert production.list_accepted(drill) == [] and not drill.peers.rotations()
