"""An upgrade repairs the false removal mark that an earlier charm's upgrade from 3.4 has left."""

import pytest
import release
import released_charms
from cluster_under_test import Cluster, eventually
from etcd_versions import BUNDLED

pytestmark = pytest.mark.slow


def test_upgrade_replaces_the_marked_member(juju_model, etcd_charm, tmp_path):
    if not (release.BUILT / "3.4").exists():
        pytest.skip("the distribution has no etcd 3.4")
    with juju_model() as juju:
        old = release.packed(tmp_path / "old.tar.gz", release.built("3.4"))
        charm = released_charms.pack("d2d8de25", etcd_charm)
        juju.deploy(charm, "etcd", resources={"etcd": str(old)})
        cluster = Cluster(juju).wait_healthy(1)
        cluster.put("written", "before the joins")
        juju.add_unit("etcd", num_units=2)
        cluster.wait_healthy(3)

        def check() -> dict[str, str]:
            return cluster.run("pre-upgrade-check").results

        def upgrade(version: str) -> None:
            cluster.run("upgrade", confirm=True)
            eventually(lambda: release.versions(cluster) == {version}, 600, every=10)
            cluster.wait_healthy(3)

        def member_ids() -> set[int]:
            return {member["ID"] for member in cluster.members("etcd/0")["members"]}

        # An exact copy of a bundled release would count as no resource, so append some bytes.
        programs = release.built("3.5")
        own = {f"etcd/{n}": (programs / n).read_bytes() + b"own" for n in release.PROGRAMS}
        release.stage(cluster, release.archive(tmp_path / "new.tar.gz", own))
        upgrade(release.version_of(programs))
        before = member_ids()
        released_charms.refresh(cluster, etcd_charm)
        assert "with an empty file" in check()["gates"]
        (tmp_path / "none.tar.gz").touch()
        release.stage(cluster, tmp_path / "none.tar.gz", BUNDLED)
        eventually(lambda: "run" in check(), every=5)
        assert "leave and join again" in check()["gates"]
        assert member_ids() == before

        with cluster.writing(tmp_path, rate=2) as load:
            upgrade(BUNDLED)
            cluster.check(3, load)
        assert len(before - member_ids()) == 1
        assert cluster.get("written") == "before the joins"
        assert cluster.failed_hooks() == []
