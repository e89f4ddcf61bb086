"""A drill serves production's clients, and nothing that it issues opens production."""

import contextlib
import dataclasses
import http.client
import pathlib
import ssl

import bucket
import protection
import pytest
import stored_backups
from cluster_under_test import Cluster, eventually

import errors
from etcd.client.api import Client
from tls.pem_files import TLSFiles

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

SAYS_DRILL = "this is a drill, which takes no backups and has stopped nothing"


@dataclasses.dataclass
class Production:
    """A cluster with authentication, its export, and the files of its client `shop`."""

    cluster: Cluster
    export: str
    shop: TLSFiles

    def deploy(self, charm: pathlib.Path, name: str, **config: bool) -> Cluster:
        juju = self.cluster.juju
        juju.deploy(charm, name, config={"standby-of": self.export, **config})
        juju.grant_secret(self.export, name)
        standby = Cluster(juju, name)
        standby.says(f"{name}/0", "proven at", 300)
        return standby

    def accepts(self, client: TLSFiles) -> bool:
        return can_read(self.cluster, TLSFiles(self.shop.ca, client.cert, client.key))

    def list_accepted(self, other: Cluster, folder: pathlib.Path) -> list[str]:
        """Return which certificates of another application's unit get past production's TLS."""
        found = []
        for name in ("server", "client", "gateway"):
            paths = [folder / f"{name}-{part}.pem" for part in ("cert", "key")]
            for path, part in zip(paths, ("cert", "key"), strict=True):
                path.write_text(
                    other.shell(other.leader(), f"cat /etc/etcd/tls/{name}/{part}.pem")
                )
            context = ssl.create_default_context(cafile=self.shop.ca)
            context.load_cert_chain(*paths)
            address = self.cluster.endpoints()[0].removeprefix("https://")
            connection = http.client.HTTPSConnection(address, context=context, timeout=20)
            with (
                contextlib.closing(connection),
                contextlib.suppress(ssl.SSLError, ConnectionError),
            ):
                connection.request("GET", "/version")
                found += [name] * (connection.getresponse().status == 200)
        return found


def can_read(cluster: Cluster, client: TLSFiles) -> bool:
    try:
        with Client(cluster.endpoints(), client, timeout=10) as connection:
            return [each.value for each in connection.get_prefix("/shop/")] == [b"written"]
    except errors.EtcdError as error:
        print(error)
        return False


def issue(cluster: Cluster, folder: pathlib.Path, name: str = "shop") -> TLSFiles:
    folder.mkdir(exist_ok=True)
    ca = next(cluster.credentials(folder, name, prefix="/shop/").rglob("ca.crt"))
    return TLSFiles(ca, ca.with_name("client.crt"), ca.with_name("client.key"))


@pytest.fixture(scope="module")
def production(juju, etcd_charm, tmp_path_factory) -> Production:
    _, address = bucket.serve(juju)
    juju.deploy(etcd_charm, "etcd", config={"authentication": True, "archive-interval": "2s"})
    cluster = Cluster(juju).wait_healthy(1)
    shop = issue(cluster, tmp_path_factory.mktemp("shop"))
    cluster.put("/shop/key", "written")
    bucket.use(juju, address)
    eventually(lambda: stored_backups.list_files(cluster, bucket.FOLDER, "*.db*"), 90, every=3)
    return Production(cluster, juju.add_secret("export", protection.save_export(cluster)), shop)


def test_drill_stays_a_drill_and_opens_nothing(production: Production, etcd_charm, tmp_path):
    drill = production.deploy(etcd_charm, "drill", drill=True)
    drill.says("drill/0", SAYS_DRILL)
    drill.run("promote", confirm=True, wait=300)
    drill.juju.config("drill", {"drill": False, "backup-interval": "30min"})
    assert SAYS_DRILL in drill.wait_healthy(1).units()["drill/0"].workload_status.message
    assert drill.run("health").results["role"] == "drill"
    assert "scheduled backups are off" in protection.read_risk(drill, "drill/0")

    own = issue(drill, tmp_path / "own")  # Production has a user of this name.
    assert can_read(drill, production.shop) and can_read(drill, own)
    assert production.accepts(production.shop) and not production.accepts(own)
    assert production.list_accepted(drill, tmp_path) == []
    for action in ("export-credentials", "promote"):
        assert "is a drill" in drill.refusal(action)
    drill.run("create-backup", wait=300)
    assert not stored_backups.list_files(production.cluster, bucket.ROOT, "promoted*")
    assert drill.failed_hooks() == []
    drill.juju.remove_application("drill", destroy_storage=True)
