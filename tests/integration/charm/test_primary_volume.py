"""A new unit with a primary's volume looks for a promotion before it starts etcd."""

import json

import bucket
import pytest
from cluster_under_test import Cluster, eventually

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def store(juju):
    return bucket.serve(juju)


@pytest.fixture(scope="module")
def primary(juju, etcd_charm, store):
    """One unit on a volume, with a standby that has verified its backup."""
    juju.deploy(etcd_charm, "etcd", config={"archive": True}, storage={"data": "lxd,1G"})
    primary = Cluster(juju).wait_healthy(1)
    primary.put("kept", "yes")
    bucket.use(juju, store[1])
    eventually(lambda: juju.ssh(store[0], f"sudo find {bucket.FOLDER} -name '*.json'"), every=5)
    secret = primary.run("export-credentials").results["secret-id"]
    export = juju.add_secret("export", {"export": juju.cli("show-secret", secret, "--reveal")})
    juju.deploy(etcd_charm, "standby", config={"standby-of": str(export)})
    juju.grant_secret(export, "standby")
    bucket.use(juju, store[1], "standby")
    Cluster(juju, "standby").says("standby/0", "proven at", 600)
    return primary


def move_volume(cluster: Cluster) -> str:
    """Replace the only unit, whose machine is off, with a unit on its volume. Return that unit."""
    (volume,) = json.loads(cluster.juju.cli("storage", "--format", "json"))["storage"]
    cluster.remove_dead(*cluster.units())
    cluster.juju.add_unit("etcd", attach_storage=volume)
    (unit,) = eventually(cluster.units)
    return unit


def test_hung_remote_only_delays_the_start(juju, primary, store):
    primary.kill(*primary.units())
    juju.ssh(store[0], "sudo systemctl kill -s STOP s3")
    try:
        unit = move_volume(primary)
        primary.says(unit, "cannot check for a promoted standby", 400)
        eventually(lambda: primary.serves(unit), timeout=400, every=5)
    finally:
        juju.ssh(store[0], "sudo systemctl kill -s CONT s3")
    assert primary.wait_healthy(1).get("kept") == "yes"


def test_replaced_primary_never_starts_from_its_volume(juju, primary):
    primary.kill(*primary.units())
    standby = Cluster(juju, "standby")
    assert standby.run("promote", confirm=True, force=True).results["fenced"].startswith("yes")
    assert standby.wait_healthy(1).get("kept") == "yes"
    unit = move_volume(primary)
    primary.says(unit, "was promoted", 400)
    fence = "ls /var/lib/juju/storage/data/*/current/fenced"
    eventually(lambda: primary.shell(unit, fence))
    assert not primary.shell(unit, "journalctl -q -u etcd _COMM=etcd").strip()
    steps = [line for line in juju.debug_log().splitlines() if unit.replace("/", "-") in line]
    assert any("this application's role" in line for line in steps)
    assert not any("Starting etcd" in line for line in steps)
    assert not primary.serves(unit) and primary.failed_hooks() == []
