"""Releases of etcd take over under load, whatever dies meanwhile, and go when they fail."""

from __future__ import annotations

import contextlib
import pathlib
import re
import shutil
import subprocess
import time
import zipfile
from collections.abc import Iterator

import pytest
import release as releases
import steps
from cluster_under_test import Cluster, eventually

pytestmark = [pytest.mark.minijuju, pytest.mark.timeout(3000)]
BETWEEN = "between stop and start"


def test_given_a_release_that_dies_on_the_data_when_attached_then_it_is_taken_back(
    cluster: Cluster, tmp_path: pathlib.Path
):
    taken_back(cluster, tmp_path, b"")


def taken_back(cluster: Cluster, folder: pathlib.Path, mark: bytes) -> None:
    """Attach a release that runs and cannot read the data; all go on with the one before."""
    compiler = shutil.which("cc")
    if compiler is None:
        pytest.skip("needs a C compiler")
    releases.rebuilt(cluster, folder)  # fetches etcdctl and etcdutl
    source = pathlib.Path(__file__).with_name("faulty.c")
    program = folder / "etcd"
    subprocess.run([compiler, "-static", "-o", program, source], check=True, timeout=60)
    program.write_bytes(program.read_bytes() + mark)  # what failed once is not tried again
    before = releases.running(cluster)
    (folder / "client").mkdir()
    with cluster.writing(folder / "client") as load:
        releases.attach(cluster, releases.packed(folder / "faulty.tar.gz", folder))
        told = cluster.says(cluster.leader(), "was rolled back", timeout=600)
        assert "cannot read the data" in told
        assert releases.running(cluster) == before
    cluster.check(len(before), load)
    assert load.longest_gap() < 5
    nothing = folder / "none.tar.gz"  # as the operator does then
    nothing.touch()
    releases.attach(cluster, nothing)
    eventually(
        lambda: "was rolled back" not in cluster.units()[cluster.leader()].workload_status.message,
        300,
    )


def test_given_five_members_when_a_release_dies_on_the_data_then_it_is_taken_back(
    cluster: Cluster, tmp_path: pathlib.Path
):
    before = set(cluster.units())
    cluster.juju.add_unit("etcd", num_units=2)
    cluster.wait_healthy(5)
    taken_back(cluster, tmp_path, b"again")
    cluster.juju.remove_unit(*(set(cluster.units()) - before))
    cluster.wait_healthy(3)


def test_given_a_machine_that_dies_in_its_turn_when_it_is_back_then_the_upgrade_goes_on(
    cluster: Cluster, tmp_path: pathlib.Path
):
    """Nobody else switches meanwhile, and none starts another release than it was given."""
    before = releases.running(cluster)
    assert len(set(before.values())) == 1
    (old,) = {linked(cluster, unit) for unit in before}
    releases.attach(cluster, releases.rebuilt(cluster, tmp_path, b"once more"))

    def switched() -> list[str]:
        return [unit for unit in before if linked(cluster, unit) not in ("", old)]

    (victim,) = eventually(switched, 300, every=0.2)
    cluster.kill(victim)
    others = [unit for unit in before if unit != victim]
    time.sleep(45)  # two looks of units that wait for something
    assert {linked(cluster, unit) for unit in others} == {old}
    cluster.start(victim)
    eventually(lambda: len(switched()) == 3, 600)
    cluster.wait_healthy(3)
    assert not set(releases.running(cluster).values()) & set(before.values())


def test_given_another_build_when_attached_under_load_then_units_switch_in_turns(
    cluster: Cluster, tmp_path: pathlib.Path
):
    """A machine that loses its power meanwhile starts what it ran, or what its turn gave it."""
    before = releases.running(cluster)
    assert len(set(before.values())) == 1
    attached = releases.rebuilt(cluster, tmp_path)
    (tmp_path / "client").mkdir()
    with cluster.writing(tmp_path / "client") as load:
        releases.attach(cluster, attached)
        eventually(lambda: set(releases.running(cluster).values()) - set(before.values()), 300)
        eventually(lambda: not set(releases.running(cluster).values()) & set(before.values()), 300)
    cluster.check(3, load)
    assert len(set(releases.running(cluster).values())) == 1
    assert load.longest_gap() < 5
    told = cluster.run("upgrade").results
    assert "no new release is staged" in told["gates"]


def linked(cluster: Cluster, unit: str) -> str:
    """The folder of the release that etcd's next start runs, "" where the machine is down."""
    found = cluster.shell(unit, "readlink /usr/local/lib/etcd", ok=False).strip()
    return found if found.startswith("/usr/local/lib/etcd-") else ""


@contextlib.contextmanager
def by_order(cluster: Cluster, folder: pathlib.Path) -> Iterator[None]:
    """Stage another build, and write until all run it: whoever enters gives the order."""
    cluster.juju.config("etcd", {"upgrade-policy": "none"})
    cluster.wait_healthy(3)
    before = set(releases.running(cluster).values())
    releases.stage(cluster, releases.rebuilt(cluster, folder))
    (folder / "client").mkdir()
    with cluster.writing(folder / "client") as load:
        yield
        eventually(lambda: not {"", *before} & set(releases.running(cluster).values()), 600, 3)
    cluster.check(3, load)
    assert len(set(releases.running(cluster).values())) == 1
    assert load.longest_gap() < 15
    cluster.juju.config("etcd", reset="upgrade-policy")


def hold(cluster: Cluster, unit: str, moment: str) -> None:
    """Have a unit stay at a moment until its machine boots."""
    if moment != BETWEEN:
        steps.order(cluster, unit, [f"hold {moment}"])
        return
    stays = f"ExecStartPre=+/bin/sh -c 'echo {moment} >/run/etcd-held; sleep 600'"
    folder = "/run/systemd/system/etcd.service.d"
    write = f'printf "[Service]\\n{stays}\\n" >{folder}/hold.conf'
    cluster.shell(unit, f"mkdir -p {folder} && {write} && systemctl daemon-reload")


def power_cut(cluster: Cluster, units: set[str], moment: str) -> str:
    """Cut the power of the first unit that comes to a moment, and give it back; answers which."""
    (victim,) = eventually(lambda: [u for u in units if steps.is_held(cluster, u, moment)], 600)
    given = linked(cluster, victim)
    cluster.kill(victim)
    time.sleep(5)
    cluster.start(victim)
    first = "journalctl -b -u etcd -o json _COMM=etcd | grep -om1 '/usr/local/lib/etcd-[^/]*'"
    started = eventually(lambda: re.match(r"/usr\S+", cluster.shell(victim, first, ok=False)))
    assert started[0] == given, "a boot starts what the unit's turn has given it, and nothing else"
    return victim


@pytest.mark.parametrize("moment", ["before Restart", BETWEEN, "after Restart"])
def test_given_each_machine_when_it_dies_at_its_turn_then_the_upgrade_comes_to_its_end(
    cluster: Cluster, tmp_path: pathlib.Path, moment: str
):
    with by_order(cluster, tmp_path):
        left = set(cluster.units())
        for unit in left:
            hold(cluster, unit, moment)
        cluster.run("upgrade", confirm=True)
        while left:
            left.remove(power_cut(cluster, left, moment))


def to_the_middle(cluster: Cluster) -> None:
    """Begin the upgrade, and wait until the first unit has switched."""
    units = list(cluster.units())
    cluster.run("upgrade", confirm=True)
    eventually(lambda: len({linked(cluster, unit) for unit in units}) == 2, 300)


@pytest.mark.parametrize("whose", ["leader", "raft_leader"])
def test_given_a_leader_that_dies_in_the_middle_when_another_leads_then_the_upgrade_goes_on(
    cluster: Cluster, tmp_path: pathlib.Path, whose: str
):
    with by_order(cluster, tmp_path):
        to_the_middle(cluster)
        eventually(lambda: all(map(cluster.serves, cluster.units())))
        victim = getattr(cluster, whose)()
        cluster.kill(victim)
        eventually(lambda: any(u.leader for name, u in cluster.units().items() if name != victim))
        assert cluster.raft_leader() != victim
        cluster.start(victim)
        eventually(lambda: cluster.serves(victim))


def test_given_a_paused_upgrade_when_the_charm_is_refreshed_then_it_goes_on_once_resumed(
    cluster: Cluster, tmp_path: pathlib.Path, etcd_charm: pathlib.Path
):
    other = pathlib.Path(shutil.copy(etcd_charm, tmp_path))
    with zipfile.ZipFile(other, "a") as packed:
        packed.writestr("refreshed", "yes")
    with by_order(cluster, tmp_path):
        to_the_middle(cluster)
        cluster.run("pause-upgrade")
        cluster.says(cluster.leader(), "paused until resume-upgrade")
        cluster.juju.refresh("etcd", path=other)
        there = "cat /var/lib/juju/agents/*/charm/refreshed || true"
        eventually(lambda: set(cluster.everywhere(there).values()) == {"yes"}, 300)
        time.sleep(30)  # three times what is between two turns
        assert len(set(releases.running(cluster).values())) == 2
        cluster.run("resume-upgrade")
