"""Each pre-upgrade check rejects an upgrade under load, and etcd keeps its current release."""

import pathlib
from collections.abc import Iterator

import pytest
import release as releases
from cluster_under_test import Cluster, eventually

pytestmark = [pytest.mark.minijuju, pytest.mark.timeout(1800)]
UPDATE = """\
set -e; cd "$(mktemp -d)"
dpkg-deb --raw-extract /usr/share/minijuju/repository/etcd-server_*.deb package
echo updated >>package/usr/bin/etcd
sed -i 's/^Version: .*/&+1/' package/DEBIAN/control
dpkg-deb -Znone --build package
dpkg --install package.deb
"""
"""A script that installs a new build of the distribution's package, like unattended-upgrades."""


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm: pathlib.Path) -> Cluster:
    """Three units with the distribution's early 3.5, two of which joined as learners."""
    juju.model_config({"update-status-hook-interval": "1m"})
    juju.deploy(etcd_charm, "etcd", config={"upgrade-policy": "none", "etcd-source": "package"})
    if not releases.versions(Cluster(juju).wait_healthy(1)).pop().startswith("3.5.1"):
        pytest.skip("the distribution has no early etcd 3.5")
    juju.add_unit("etcd", num_units=2)
    return Cluster(juju).wait_healthy(3)


@pytest.fixture(autouse=True)
def _load(cluster: Cluster, tmp_path: pathlib.Path) -> Iterator[None]:
    with cluster.writing(tmp_path) as load:
        yield
    cluster.check(3, load)
    assert load.longest_gap() < 5


@pytest.fixture
def unchanged(cluster: Cluster, tmp_path: pathlib.Path) -> Iterator[None]:
    """Afterwards, clear the resource and assert that no unit has switched its release."""
    before = releases.running(cluster)
    yield
    (tmp_path / "none.tar.gz").touch()
    releases.attach(cluster, tmp_path / "none.tar.gz")
    eventually(lambda: "no new etcd release is attached" in gates(cluster), every=3)
    assert releases.running(cluster) == before


def gates(cluster: Cluster) -> str:
    return cluster.run("pre-upgrade-check").results["gates"]


def stage(cluster: Cluster, folder: pathlib.Path, minor: str) -> None:
    programs = releases.built(minor)
    packed = releases.packed(folder / "etcd.tar.gz", programs)
    releases.stage(cluster, packed, releases.version_of(programs))


def upgrade(cluster: Cluster) -> None:
    before = {"", *releases.running(cluster).values()}
    cluster.run("upgrade", confirm=True)
    eventually(lambda: not before & set(releases.running(cluster).values()), 300, every=5)
    cluster.wait_healthy(3)


def test_package_update_passes_the_same_checks(cluster: Cluster):
    before = releases.running(cluster)
    for number, unit in enumerate(before):
        cluster.shell(unit, UPDATE)
        eventually(lambda unit=unit: cluster.serves(unit))
        assert releases.running(cluster) == before
        if number == 0:
            eventually(lambda: "have received different releases" in gates(cluster), every=5)
            assert "different releases" in cluster.refusal("upgrade", confirm=True)
    cluster.says(cluster.leader(), "is available but not in use")
    upgrade(cluster)


@pytest.mark.usefixtures("unchanged")
@pytest.mark.parametrize(
    ("minor", "road"),
    [("3.6", "3.5.37 or later, then 3.6"), ("3.7", "then 3.6.18 or later, then 3.7")],
)
def test_skipping_a_minor_version_is_rejected(
    cluster: Cluster, tmp_path: pathlib.Path, minor: str, road: str
):
    stage(cluster, tmp_path, minor)
    assert road in cluster.refusal("upgrade", confirm=True)


@pytest.mark.usefixtures("unchanged")
def test_damaged_or_foreign_release_is_not_staged(cluster: Cluster, tmp_path: pathlib.Path):
    programs, path = releases.built("3.5"), tmp_path / "etcd.tar.gz"
    damaged = bytearray(releases.packed(path, programs).read_bytes())
    damaged[len(damaged) // 2] ^= 1
    path.write_bytes(damaged)
    releases.attach(cluster, path)
    cluster.says(cluster.leader(), "is damaged")
    s390x = b"\x16\x00"  # The value of e_machine in the ELF header.
    native = {f"etcd/{name}": (programs / name).read_bytes() for name in releases.PROGRAMS}
    foreign = {name: each[:18] + s390x + each[20:] for name, each in native.items()}
    releases.attach(cluster, releases.archive(path, foreign))
    cluster.says(cluster.leader(), "does not run on this machine")
    assert "no new etcd release is attached" in cluster.refusal("upgrade", confirm=True)


@pytest.mark.usefixtures("unchanged")
def test_member_down_or_rotation_blocks_upgrade(cluster: Cluster, tmp_path: pathlib.Path):
    stage(cluster, tmp_path, "3.5")
    assert "run the upgrade action" in cluster.refusal("downgrade", confirm=True)
    victim = min(set(cluster.units()) - {cluster.leader(), cluster.raft_leader()})
    cluster.kill(victim)
    assert f"unhealthy or catching up: {victim.replace('/', '-')}" in cluster.refusal(
        "upgrade", confirm=True
    )
    cluster.start(victim)
    cluster.wait_healthy(3)
    cluster.run("rotate-ca", domain="peer", confirm=True)
    assert "CA rotation is in progress" in cluster.refusal("upgrade", confirm=True)
    cluster.await_rotation("peer")


@pytest.mark.usefixtures("unchanged")
def test_full_disk_fails_the_dry_run(cluster: Cluster, tmp_path: pathlib.Path):
    stage(cluster, tmp_path, "3.5")
    free = "$(df --output=avail -B1M /var/lib/etcd | tail -1)"
    cluster.shell("etcd/1", f"fallocate --length $(({free} - 200))M /var/lib/etcd/filler")
    try:
        cluster.run("upgrade", confirm=True)
        cluster.says(
            cluster.leader(), "etcd/1: testing the new release on a copy of the data needs"
        )
    finally:
        cluster.shell("etcd/1", "rm /var/lib/etcd/filler")


def test_stale_learner_flag_blocks_upgrade_to_3_6(cluster: Cluster, tmp_path: pathlib.Path):
    """An old build that is patched to report a newer version still lacks the learner fix."""
    late = releases.renamed(tmp_path / "late.tar.gz", releases.PACKAGED, "3.5.37")
    releases.stage(cluster, late, "3.5.37")
    upgrade(cluster)
    stage(cluster, tmp_path, "3.6")
    cluster.run("upgrade", confirm=True)
    cluster.says(cluster.leader(), "first attach the newest patch release")
    assert releases.versions(cluster) == {"3.5.37"}
