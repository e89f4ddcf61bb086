"""Juju 4 deletes a unit during `stop`, and keeps listing it for a consumer in another model."""

import json
from collections.abc import Iterator

import bucket
import jubilant
import pytest
import requirers
from cluster_under_test import Cluster, eventually

from hook.lifecycle import removal
from minijuju.testing import entering

pytestmark = pytest.mark.minijuju
CONSUMER = "consumer/0"


@pytest.fixture(scope="module")
def four(etcd_charm, pack_charm) -> Iterator[jubilant.Juju]:
    """Two units of `etcd` with a remote consumer, whose machine also has a bucket and `solo`."""
    config = {"agent-version": "4.0", "minijuju-remote-applications": "consumer"}
    with jubilant.temp_model(config=config) as juju:
        juju.wait_timeout = 300
        entering.admit(juju, True)
        machine, store = bucket.serve(juju)
        idle = {"src/write.py": "import signal\nsignal.pause()"}
        juju.deploy(pack_charm(requirers.CHARMS / "consumer", files=idle), "consumer", to=machine)
        # Without the archive, only a last backup can hold the last write.
        juju.deploy(etcd_charm, "solo", to=machine, config={"archive": False})
        bucket.use(juju, store, "solo")
        juju.deploy(etcd_charm, "etcd", num_units=2)
        juju.integrate("etcd:db", "consumer")
        yield juju


def test_deleted_unit_saves_its_last_write_and_leaves_nothing(four):
    solo = Cluster(four, "solo").wait_healthy(1)
    eventually(lambda: solo.keeper_remote("solo/0"))
    solo.run("create-backup")
    solo.put("last", "write")
    revision = solo.status("solo/0")["header"]["revision"]
    four.remove_unit("solo/0")
    eventually(lambda: not solo.units(), 240)

    log = four.debug_log()
    assert "Juju has deleted solo/0" in log
    saved = int(log.partition("all of this member's data, up to revision ")[2].split()[0])
    assert saved >= revision
    assert "Traceback" not in log
    paths = " ".join(map(str, removal.paths_to_remove()))
    assert solo.shell(CONSUMER, f"ls -d {paths} 2>/dev/null || true") == ""
    assert solo.shell(CONSUMER, "systemctl list-units --no-legend --state=active 'etcd*'") == ""
    assert solo.shell(CONSUMER, f"ls {removal.RETAINED_DIR}/*/current/etcd/member/snap/db")


def test_credentials_of_a_removed_unit_that_stays_listed_remain_valid(four):
    cluster = Cluster(four).wait_healthy(2)
    Cluster(four, "consumer").says(CONSUMER, "Using the settings")
    four.remove_unit("etcd/0")
    cluster.wait_healthy(1)

    def ask(command: str):
        return json.loads(four.exec(f"{command} --format=json", unit=CONSUMER).stdout)

    (relation,) = ask("relation-ids db")
    eventually(lambda: ask(f"relation-get -r {relation} - etcd/1").get("first_unit") == "1")
    assert ask(f"relation-list -r {relation}") == ["etcd/0", "etcd/1"]
    removed, current = (ask(f"relation-get -r {relation} - etcd/{n}") for n in (0, 1))
    for key in ("client_cert", "client_key", "client_ca"):
        assert removed[key] == current[key]
    assert cluster.endpoints()[0] in removed["connection_string"].split(",")
    assert "Traceback" not in four.debug_log()
