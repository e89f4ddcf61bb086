"""etcd upgrades under load survive dying machines, and a faulty release is rolled back."""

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
import sampling
import steps
from cluster_under_test import Cluster, eventually

pytestmark = [pytest.mark.minijuju, pytest.mark.timeout(3000)]
BETWEEN = "between stop and start"


def test_faulty_release_is_rolled_back(cluster: Cluster, tmp_path: pathlib.Path):
    check_rollback(cluster, tmp_path, b"")


def check_rollback(cluster: Cluster, folder: pathlib.Path, mark: bytes) -> None:
    """Attach a release that starts but cannot read the data, and assert that it is rolled back."""
    compiler = shutil.which("cc")
    if compiler is None:
        pytest.skip("needs a C compiler")
    releases.rebuilt(cluster, folder)  # This fetches etcdctl and etcdutl.
    cluster.everywhere("install /usr/local/lib/etcd/etcd /usr/local/sbin/working-etcd")
    source = pathlib.Path(__file__).with_name("faulty.c")
    program = folder / "etcd"
    subprocess.run([compiler, "-static", "-o", program, source], check=True, timeout=60)
    program.write_bytes(program.read_bytes() + mark)  # A release that failed is never retried.
    before = releases.running(cluster)
    (folder / "client").mkdir()
    with cluster.writing(folder / "client") as load:
        releases.attach(cluster, releases.packed(folder / "faulty.tar.gz", folder))
        output = cluster.says(cluster.leader(), "was rolled back", timeout=600)
        assert "cannot read the data" in output
        assert releases.running(cluster) == before
    cluster.check(len(before), load)
    assert load.longest_gap() < 5
    nothing = folder / "none.tar.gz"  # Clear the resource, as an operator would.
    nothing.touch()
    releases.attach(cluster, nothing)
    eventually(
        lambda: "was rolled back" not in cluster.units()[cluster.leader()].workload_status.message,
        300,
    )


def test_five_units_roll_back_faulty_release(cluster: Cluster, tmp_path: pathlib.Path):
    before = set(cluster.units())
    cluster.juju.add_unit("etcd", num_units=2)
    cluster.wait_healthy(5)
    check_rollback(cluster, tmp_path, b"again")
    cluster.juju.remove_unit(*(set(cluster.units()) - before))
    cluster.wait_healthy(3)


def test_upgrade_waits_for_dead_machine(cluster: Cluster, tmp_path: pathlib.Path):
    """No other unit switches while the machine is down."""
    before = releases.running(cluster)
    assert len(set(before.values())) == 1
    (old,) = {linked(cluster, unit) for unit in before}
    releases.attach(cluster, releases.rebuilt(cluster, tmp_path, b"once more"))

    def switched() -> list[str]:
        return [unit for unit in before if linked(cluster, unit) not in ("", old)]

    (victim,) = eventually(switched, 300, every=0.2)
    cluster.kill(victim)
    others = [unit for unit in before if unit != victim]
    time.sleep(45)  # Long enough for the waiting units to reconcile twice.
    assert {linked(cluster, unit) for unit in others} == {old}
    cluster.start(victim)
    eventually(lambda: len(switched()) == 3, 600)
    cluster.wait_healthy(3)
    assert not set(releases.running(cluster).values()) & set(before.values())


def test_new_build_rolls_out_under_load(cluster: Cluster, tmp_path: pathlib.Path):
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
    output = cluster.run("upgrade").results
    assert "no new etcd release is attached" in output["gates"]


def linked(cluster: Cluster, unit: str) -> str:
    """Return the release folder that etcd will start from next, or "" if the machine is down."""
    found = cluster.shell(unit, "readlink /usr/local/lib/etcd", ok=False).strip()
    return found if found.startswith("/usr/local/lib/etcd-") else ""


@contextlib.contextmanager
def manual_upgrade(cluster: Cluster, folder: pathlib.Path) -> Iterator[None]:
    """Stage another build, and write until all units run it. The block must start the upgrade."""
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
    """Make a unit pause at this point of its restart until its machine reboots."""
    if moment != BETWEEN:
        steps.order(cluster, unit, [f"hold {moment}"])
        return
    stays = f"ExecStartPre=+/bin/sh -c 'echo {moment} >/run/etcd-held; sleep 600'"
    folder = "/run/systemd/system/etcd.service.d"
    write = f'printf "[Service]\\n{stays}\\n" >{folder}/hold.conf'
    cluster.shell(unit, f"mkdir -p {folder} && {write} && systemctl daemon-reload")


def power_cut(cluster: Cluster, units: set[str], moment: str) -> str:
    """Power-cycle the first unit that pauses at this point, and return its name."""
    (victim,) = eventually(lambda: [u for u in units if steps.is_held(cluster, u, moment)], 600)
    given = linked(cluster, victim)
    cluster.kill(victim)
    time.sleep(5)
    cluster.start(victim)
    first = "journalctl -b -u etcd -o json _COMM=etcd | grep -om1 '/usr/local/lib/etcd-[^/]*'"
    started = eventually(lambda: re.match(r"/usr\S+", cluster.shell(victim, first, ok=False)))
    assert started[0] == given, "a boot starts what the unit's turn has given it, and nothing else"
    return victim


@pytest.mark.parametrize(
    "moment", sampling.choose("power cut", ["before Restart", BETWEEN, "after Restart"])
)
def test_upgrade_survives_power_cut_at_each_restart(
    cluster: Cluster, tmp_path: pathlib.Path, moment: str
):
    with manual_upgrade(cluster, tmp_path):
        left = set(cluster.units())
        for unit in left:
            hold(cluster, unit, moment)
        cluster.run("upgrade", confirm=True)
        while left:
            left.remove(power_cut(cluster, left, moment))


def upgrade_first_unit(cluster: Cluster) -> None:
    """Start the upgrade, and wait until the first unit has switched."""
    units = list(cluster.units())
    cluster.run("upgrade", confirm=True)
    eventually(lambda: len({linked(cluster, unit) for unit in units}) == 2, 300)


@pytest.mark.parametrize("whose", sampling.choose("lost leader", ["leader", "raft_leader"]))
def test_upgrade_survives_leader_loss(cluster: Cluster, tmp_path: pathlib.Path, whose: str):
    with manual_upgrade(cluster, tmp_path):
        upgrade_first_unit(cluster)
        eventually(lambda: all(map(cluster.serves, cluster.units())))
        victim = getattr(cluster, whose)()
        cluster.kill(victim)
        eventually(lambda: any(u.leader for name, u in cluster.units().items() if name != victim))
        assert cluster.raft_leader() != victim
        cluster.start(victim)
        eventually(lambda: cluster.serves(victim))


def test_paused_upgrade_survives_charm_refresh(
    cluster: Cluster, tmp_path: pathlib.Path, etcd_charm: pathlib.Path
):
    other = pathlib.Path(shutil.copy(etcd_charm, tmp_path))
    with zipfile.ZipFile(other, "a") as packed:
        packed.writestr("refreshed", "yes")
    with manual_upgrade(cluster, tmp_path):
        upgrade_first_unit(cluster)
        cluster.run("pause-upgrade")
        cluster.says(cluster.leader(), "resume-upgrade")
        cluster.juju.refresh("etcd", path=other)
        there = "cat /var/lib/juju/agents/*/charm/refreshed || true"
        eventually(lambda: set(cluster.everywhere(there).values()) == {"yes"}, 300)
        time.sleep(30)  # Three times the pause between two restarts.
        assert len(set(releases.running(cluster).values())) == 2
        cluster.run("resume-upgrade")
