"""The bundled etcd releases: damaged ones, refreshes, and the move from a package."""

import pathlib
import tempfile
import zipfile
from typing import TYPE_CHECKING

import dist
import pytest
import release
import released_charms
import releases as builds
from cluster_under_test import Cluster, eventually
from etcd_versions import BUNDLED, add_machines_with_3_4
from kubernetes_load import kubernetes_requests
from unit_messages import messages

from support import control_plane

if TYPE_CHECKING:
    from collections.abc import Callable

pytestmark = pytest.mark.slow

PID = "systemctl show etcd --property=MainPID --value"


def with_release(charm: pathlib.Path, target: pathlib.Path, tarball: pathlib.Path) -> pathlib.Path:
    """Copy a charm, and make `tarball` its only bundled release."""
    with zipfile.ZipFile(charm) as source, zipfile.ZipFile(target, "w") as copy:
        for entry in source.infolist():
            if not entry.filename.startswith("releases/"):
                copy.writestr(entry, source.read(entry), zipfile.ZIP_STORED)
        copy.write(tarball, f"releases/{tarball.name}")
    return target


def altered(folder: pathlib.Path, version: str, change: Callable[[bytes], bytes]) -> pathlib.Path:
    """Return a tarball of the bundled programs, with `change` applied to each."""
    programs = pathlib.Path(tempfile.mkdtemp(dir=folder))
    for name in release.PROGRAMS:
        (programs / name).write_bytes(change((release.BUNDLED / name).read_bytes()))
    builds.write_tarball(programs, version, programs)
    return next(programs.glob("*.tar.gz"))


def test_cluster_follows_refreshes_under_other_names(juju_model, etcd_charm, tmp_path):
    charm = dist.write_files(etcd_charm, "etcd-cluster", "v1", tmp_path / "dist")
    newer = BUNDLED[:-1] + "9" if BUNDLED[-1] != "9" else BUNDLED[:-2] + "99"
    tarball = altered(tmp_path, newer, lambda each: each.replace(BUNDLED.encode(), newer.encode()))
    later = with_release(charm, tmp_path / "later.charm", tarball)
    tarball.write_bytes(tarball.read_bytes()[:100_000])
    damaged = with_release(charm, tmp_path / "damaged.charm", tarball)
    s390x = altered(tmp_path, BUNDLED, lambda each: each[:18] + b"\x16\x00" + each[20:4096])
    foreign = with_release(charm, tmp_path / "foreign.charm", s390x)

    with juju_model() as juju:
        empty = {"etcd": str(tmp_path / "dist" / "etcd.tar.gz")}
        juju.deploy(foreign, "store", resources=empty)
        cluster = Cluster(juju, "store")
        cluster.says("store/0", "bundled with the charm is unusable: it does not run on this")
        assert not cluster.shell("store/0", "ls /usr/local/lib | grep etcd || true").strip()

        juju.refresh("store", path=charm)
        cluster.wait_healthy(1)
        assert messages(cluster) == {"Healthy with 1 known peers"}
        assert BUNDLED in cluster.shell("store/0", "etcdctl version")
        assert not cluster.shell("store/0", "ls /usr/bin | grep etcd || true").strip()
        cluster.put("written", "first")
        pid = cluster.everywhere(PID)

        juju.refresh("store", path=damaged)
        cluster.says("store/0", "bundled with the charm is unusable: it is damaged")
        assert (cluster.everywhere(PID), cluster.get("written")) == (pid, "first")

        juju.refresh("store", path=later)
        eventually(lambda: release.versions(cluster) == {newer}, 300, every=5)
        cluster.wait_healthy(1)
        pid = cluster.everywhere(PID)

        juju.refresh("store", path=charm)
        juju.add_unit("store")
        cluster.wait_healthy(2)
        assert release.versions(cluster) == {newer}
        assert cluster.everywhere(PID)["store/0"] == pid["store/0"]
        assert all("peers; two members survive no failure" in each for each in messages(cluster))
        assert cluster.get("written", "store/1") == "first"
        assert cluster.failed_hooks() == []


def test_refresh_installs_the_patch_without_a_failed_request(juju_model, etcd_charm, tmp_path):
    control_plane.install()
    with juju_model() as juju:
        juju.deploy(released_charms.pack("d2d8de25", etcd_charm), "etcd", num_units=3)
        cluster = Cluster(juju).wait_healthy(3)
        assert release.versions(cluster) == {"3.6.16"}

        with kubernetes_requests(cluster, tmp_path):
            released_charms.start_refresh(cluster, etcd_charm)
            released_charms.await_bundled_etcd(cluster)
        assert messages(cluster) == {"Healthy with 3 known peers"}
        assert len(cluster.hashes()) == 1
        released_charms.check_refreshed(cluster)


@pytest.mark.parametrize("package", ["3.4", "distribution"])
def test_one_action_moves_from_the_package(juju_model, etcd_charm, tmp_path, package: str):
    control_plane.install()
    with juju_model() as juju:
        machines = add_machines_with_3_4(juju, 3) if package == "3.4" else None
        juju.deploy(released_charms.pack("d4dee071", etcd_charm), "etcd", num_units=3, to=machines)
        cluster = Cluster(juju).wait_healthy(3)
        (old,), pids = release.versions(cluster), cluster.everywhere(PID)
        cluster.put("written", old)
        backup = cluster.run("snapshot", "etcd/0").results["snapshot"]["path"]

        with kubernetes_requests(cluster, tmp_path):
            released_charms.refresh(cluster, etcd_charm)
            cluster.says(cluster.leader(), "`juju run etcd/leader upgrade`")
            route = cluster.run("upgrade").results["route"]
            assert route == ", ".join([old, builds.pinned("3.5"), BUNDLED])
            assert cluster.everywhere(PID) == pids

            cluster.run("upgrade", confirm=True)
            eventually(lambda: messages(cluster) == {"Healthy with 3 known peers"}, 600, every=5)
            assert release.versions(cluster) == {BUNDLED}
        assert len(cluster.hashes()) == 1
        assert BUNDLED in cluster.shell("etcd/0", "etcdctl version")
        assert cluster.run("diff-backup", "etcd/0", path=backup).results["deleted"] == "0"
        assert cluster.get("written") == old
        assert cluster.failed_hooks() == []
