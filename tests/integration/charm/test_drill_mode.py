"""A drill serves production's clients, and nothing that it issues opens production."""

import base64
import contextlib
import dataclasses
import http.client
import pathlib
import ssl
import zlib

import bucket
import protection
import pytest
import released_charms
import stored_backups
from cluster_under_test import Cluster, eventually

import errors
from etcd.client.api import Client
from hook.standby import export_file
from tls.pem_files import TLSFiles

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

RELEASE_2_1 = "e748b27c"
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
            pair = folder / f"{name}.pem"  # One command reads both, as a hook may replace them.
            command = f"cd -P /etc/etcd/tls/{name} && cat cert.pem key.pem"
            pair.write_text(other.shell(other.leader(), command))
            context = ssl.create_default_context(cafile=self.shop.ca)
            context.load_cert_chain(pair)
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


def test_drill_of_release_2_1_gets_its_own_ca(production: Production, etcd_charm, tmp_path):
    """Release 2.1 cannot read today's export, so it gets the same content in its own format."""
    juju = production.cluster.juju
    content = export_file.read(protection.save_export(production.cluster)["export"])
    word = f"etcd-export-1:{base64.urlsafe_b64encode(zlib.compress(content)).decode()}"
    earlier = dataclasses.replace(production, export=juju.add_secret("earlier", {"export": word}))
    drill = earlier.deploy(released_charms.pack(RELEASE_2_1, etcd_charm), "earlier")
    drill.run("promote", rehearsal=True, confirm=True, wait=300)
    drill.wait_healthy(1)
    assert production.list_accepted(drill, tmp_path) == ["server", "client", "gateway"]

    released_charms.start_refresh(drill, etcd_charm)
    drill.says("earlier/0", SAYS_DRILL, 120)
    eventually(lambda: production.list_accepted(drill, tmp_path) == [], 180, every=5)
    assert drill.wait_healthy(1).run("health").results["operations"] == "none"
    own = issue(drill, tmp_path / "own")
    assert can_read(drill, production.shop) and can_read(drill, own)
    assert not production.accepts(own) and drill.failed_hooks() == []
