"""A unit's upgrade steps, on real members whose data has a history that etcd 3.6 rejects."""

import contextlib
import pathlib
import subprocess
import types

import etcd_cluster
import pytest
import releases

from backup import create
from cluster.model import steps, versions
from cluster.model.upgrade_record import Upgrade
from commands.members import upgrade as actions
from etcd.offline import snapshot
from etcd.release import staging
from etcd.server import config as etcd_config
from etcd.server import service
from etcd.storage import bbolt_live
from functional import minors
from hook.context import config_rollout, configurator
from hook.context.configurator import EtcdConfigurator
from hook.lifecycle import installed_releases
from machine.waiting import wait_until
from support import fake_unit, waiting
from support.any_record import replace
from unit.cluster.upgrade import route_views

pytestmark = pytest.mark.slow

V34, V35, V36 = route_views.V34, route_views.V35, route_views.V36
PROGRAMS = {
    V34: minors.BUILD / "etcd-3.4",
    V35: minors.BUILD / "etcd-releases" / releases.pinned("3.5"),
    V36: minors.BUILD / "etcd-releases" / releases.pinned("3.6"),
}


class Site:
    """Members on loopback. The charm's code controls their processes in place of systemd."""

    def __init__(self, cluster: etcd_cluster.Cluster, patch: pytest.MonkeyPatch):
        self.cluster, self.patch = cluster, patch
        self.release = V34
        self.install(V34)
        patch.setattr(staging, "folder", PROGRAMS.get)
        patch.setattr(staging, "switch", self.install)
        patch.setattr(create, "snapshot_lock", contextlib.nullcontext)
        patch.setattr(configurator.FINGERPRINT_FILE, "path", cluster.folder / "configured")
        patch.setattr(configurator, "record_valid", lambda _: None)
        patch.setattr(config_rollout, "revert_if_failed", lambda *_: None)

    def install(self, release: str) -> None:
        self.patch.setattr(service, "INSTALLED", PROGRAMS[release])
        self.patch.setattr(staging, "active", lambda: release)

    def bootstrap_with_v2(self, **options: int) -> None:
        """Start one member that serves the v2 API until its next restart."""
        render = etcd_config.render
        with self.patch.context() as patch:
            patch.setattr(etcd_config, "render", lambda *a: f"{render(*a)}\nenable-v2: true\n")
            self.cluster.bootstrap(1, **options)

    def etcdctl_v2(self, command: str, *, check: bool = True) -> None:
        tls = self.cluster.tls
        argv = [PROGRAMS[V34] / "etcdctl", f"--endpoints={self.cluster.nodes[0].client_url}"]
        argv += [f"--ca-file={tls.ca}", f"--cert-file={tls.cert}", f"--key-file={tls.key}"]
        argv += ["--timeout=20s", "--total-timeout=20s", *command.split()]
        subprocess.run(argv, env={"ETCDCTL_API": "2"}, check=check, timeout=60)

    def unit(self, member: etcd_cluster.Node) -> fake_unit.Unit:
        """Return the unit of a member. It is valid until the next call."""
        self.install(self.release)
        unit = fake_unit.create(member.folder, online=self.cluster.client(member, timeout=30))
        unit.root.path.mkdir(exist_ok=True)
        written: list[etcd_config.EtcdConfig] = []

        def config_for(_: object, program: pathlib.Path | None = None) -> etcd_config.EtcdConfig:
            return replace(member.config, version=service.version(program))

        def start(**_: float) -> None:
            member.start(version=written[-1].version, snapshot_count=written[-1].snapshot_count)
            self.cluster.await_healthy([member])

        patch = self.patch.setattr
        patch(type(unit), "local_url", member.client_url)
        patch(type(unit), "current_admin_tls", lambda _: self.cluster.tls)
        patch(unit.root, "etcd_dir", member.data_dir)
        patch(type(unit.local_state), "update_counters", lambda *_, **__: None)
        patch(EtcdConfigurator, "config_for", config_for)
        patch(EtcdConfigurator, "configure", lambda it, **_: written.append(config_for(it)))
        patch(etcd_config, "ensure_config", written.append)
        patch(service, "stop", member.stop)
        patch(service, "start", start)
        patch(service, "restart", lambda **_: (member.stop(), start()))
        return unit

    def dry_run(self, member: etcd_cluster.Node, release: str) -> str:
        """Return why the dry run fails, or "" if it passes."""
        unit = self.unit(member)
        fake_unit.executor(unit).do(steps.DryRun(Upgrade(1, self.release, release)))
        failure = unit.state.me.rollout.upgrade_failure
        return failure.reason if failure else ""

    def running(self) -> list[etcd_cluster.Node]:
        return [member for member in self.cluster.nodes if member.process]

    def upgrade(self, release: str) -> None:
        assert self.dry_run(self.running()[0], release) == ""
        for member in self.running():
            fake_unit.executor(self.unit(member)).do(steps.Restart(release))
        self.await_version(release)

    def await_version(self, release: str) -> None:
        self.release, minor = release, versions.minor_of(release)
        online = self.cluster.client(*self.running())
        assert wait_until(
            lambda: versions.minor_of(online.cluster_version()) == minor, waiting.TIMEOUT, 0.5
        )
        self.cluster.await_healthy(self.running())

    def pre_upgrade_check(self) -> dict[str, str]:
        """Run the action on the first member's unit, with the view of a healthy cluster."""
        unit, view = self.unit(self.running()[0]), route_views.cluster(self.release, V36)
        self.patch.setattr(actions.run, "observe", lambda *_: (unit, view, None))
        host = types.SimpleNamespace(
            action="upgrade", node=unit, charm=None, require_leader=lambda: None
        )
        return actions._change_release(host)


@pytest.fixture
def site(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch):
    if not (PROGRAMS[V34] / "etcd").exists():
        pytest.skip("the distribution has no etcd 3.4")
    with contextlib.closing(etcd_cluster.Cluster(tmp_path)) as cluster:
        yield Site(cluster, monkeypatch)


def join_after_last_write(cluster: etcd_cluster.Cluster) -> None:
    cluster.bootstrap(1).client().put("key", "value")
    cluster.join()
    cluster.join()
    cluster.await_healthy()


def test_upgrade_from_3_4_marks_no_member(site: Site):
    join_after_last_write(site.cluster)
    site.upgrade(V35)
    for member in site.running():
        database = member.data_dir / "member/snap/db"
        assert bbolt_live.read(database, lambda file: file.rows(b"members_removed")) == {}
    site.upgrade(V36)
    assert site.cluster.client().count() == 1


def test_marked_member_is_found_and_a_rejoin_cures_it(site: Site):
    cluster = site.cluster
    join_after_last_write(cluster)
    site.install(V35)
    for member in cluster.nodes:
        member.stop()
        member.start(version=service.version(), snapshot_count=1)
        cluster.await_healthy()
    site.await_version(V35)
    first, _, last = cluster.nodes
    online = cluster.client(first, timeout=30)
    marked = online.members().by_url(last.peer_url).id
    assert "marks a member as removed" in site.dry_run(first, V36)
    assert installed_releases.observe_releases(site.unit(first)).marked_removed == (marked,)

    online.move_leader(online.members().by_url(first.peer_url).id)
    online.remove(marked)
    last.stop()
    cluster.await_healthy([cluster.join()])
    assert installed_releases.observe_releases(site.unit(first)).marked_removed == ()
    site.upgrade(V36)
    assert all(cluster.client(member).get("key") for member in site.running())


def test_upgrade_drops_v2_requests(site: Site):
    site.bootstrap_with_v2()
    site.cluster.client().put("key", "value")
    site.etcdctl_v2("cluster-health")
    site.cluster.await_healthy([site.cluster.join()])
    site.upgrade(V35)
    site.upgrade(V36)
    site.cluster.await_healthy([joined := site.cluster.join()])
    assert site.cluster.client(joined).get("key")


def test_check_reports_v2_requests_and_passes(site: Site):
    site.bootstrap_with_v2()
    assert "restarts one more time" not in site.pre_upgrade_check()["gates"]
    for command in ("cluster-health", "set /gone/key 1", "rm -r /gone", "set --ttl 1 /brief 1"):
        site.etcdctl_v2(command)
    site.etcdctl_v2("update /missing 1", check=False)
    results = site.pre_upgrade_check()
    assert "restarts one more time" in results["gates"]
    assert "run" in results


@pytest.mark.parametrize("snapshot_count", [1, 10_000], ids=["raft-snapshot", "log"])
def test_v2_keys_stop_the_upgrade_until_a_restore(site: Site, snapshot_count: int, tmp_path):
    site.bootstrap_with_v2(snapshot_count=snapshot_count)
    site.etcdctl_v2("set /coreos.com/network/config {}")
    (member,), online = site.running(), site.cluster.client(timeout=30)
    for number in range(5):
        online.put("key", str(number))
    results = site.pre_upgrade_check()
    assert "(/coreos.com)" in results["gates"]
    assert "run" not in results
    site.upgrade(V35)
    assert "(/coreos.com)" in site.dry_run(member, V36)

    site.cluster.client(timeout=30).snapshot(tmp_path / "taken.db", member.client_url)
    member.stop()
    new = site.cluster.node()
    members = f"{new.name}={new.peer_url}"
    snapshot.restore(tmp_path / "taken.db", new.data_dir, new.name, members, "t-2", new.peer_url)
    site.cluster.await_healthy([new.start()])
    assert "run" in site.pre_upgrade_check()
    site.upgrade(V36)
    assert site.cluster.client(new).get("key").value == b"4"
