"""Reboots that must not happen yet, and reboots that Juju accepts and does not carry out."""

import contextlib
from collections.abc import Iterator

import pytest
from cluster_under_test import Cluster, chaos, eventually

from support import short_waits

pytestmark = pytest.mark.minijuju

BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
INVOCATION = "systemctl show etcd --property=InvocationID"
COUNT_STARTS = "journalctl -b -q -u etcd --grep '^Starting etcd.service' | wc -l"
INSTALL_KERNEL = """set -e; mkdir -p /tmp/kernel/DEBIAN; cd /tmp/kernel/DEBIAN; rm -f /run/continue
printf 'Package: test-kernel\\nVersion: 1\\nArchitecture: all\\n' > control
printf 'Maintainer: none\\nDescription: asks for a reboot before it is configured\\n' >> control
cat > postinst <<'END'
#!/bin/sh
touch /run/reboot-required
until [ -e /run/continue ]; do sleep 1; done
END
chmod 755 . postinst; dpkg-deb --build /tmp/kernel /tmp/kernel.deb
systemd-run --collect --property=RuntimeMaxSec=600 dpkg --install /tmp/kernel.deb
until [ -e /run/reboot-required ]; do sleep 0.2; done"""
KERNEL_STATE = "dpkg-query --show --showformat='${Status}' test-kernel"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    juju.deploy(
        short_waits.pack(etcd_charm, reboot_delay=45, reboot_start=10), "etcd", num_units=3
    )
    return Cluster(juju).wait_healthy(3)


def advisories(cluster: Cluster) -> str:
    return cluster.run("health").results.get("advisories", "")


def cancel_round(cluster: Cluster) -> None:
    with cluster.restarting():
        cluster.run("restart")
    assert "ended early" not in advisories(cluster)


@contextlib.contextmanager
def installing_kernel(cluster: Cluster, unit: str) -> Iterator[None]:
    cluster.shell(unit, INSTALL_KERNEL)
    try:
        yield
    finally:
        cluster.shell(unit, "touch /run/continue")


def test_host_of_containers_is_refused_with_the_steps_by_hand(cluster: Cluster):
    host = next(unit for unit in cluster.units() if unit != cluster.leader())
    model_uuid = cluster.juju.exec("printenv JUJU_MODEL_UUID", unit=host).stdout.strip()
    link = f"/var/snap/lxd/common/lxd/containers/juju-{model_uuid[-6:]}-1-lxd-0"
    cluster.shell(host, f"mkdir -p $(dirname {link}) && ln -s /pool {link}")
    cluster.shell(host, "touch /run/reboot-required")
    eventually(lambda: "by hand" in advisories(cluster), 60, 3)

    refusal = cluster.refusal("restart", reboot=True)
    assert f"{host} hosts LXD containers" in refusal and f"juju ssh {host} sudo reboot" in refusal

    cluster.shell(host, f"rm {link}")
    eventually(lambda: "restart reboot=true" in advisories(cluster), 60, 3)
    cluster.shell(host, "rm /run/reboot-required")


def test_ignored_reboot_costs_one_restart_of_one_member(cluster: Cluster, tmp_path):
    boots, starts = cluster.everywhere(BOOT_ID), cluster.everywhere(COUNT_STARTS)
    machines = [unit.machine for unit in cluster.units().values()]
    with (
        chaos(cluster.juju, "ignore-reboots", *machines, undo="allow-reboots"),
        cluster.writing(tmp_path, rate=3) as load,
    ):
        cluster.run("restart", reboot=True)
        for unit in boots:
            cluster.says(unit, "the reboots ended early: Juju has not rebooted")
        cluster.check(3, load)
    added = [int(n) - int(starts[unit]) for unit, n in cluster.everywhere(COUNT_STARTS).items()]
    assert sorted(added) == [0, 0, 1]
    assert cluster.everywhere(BOOT_ID) == boots
    assert set(cluster.everywhere("systemctl is-active etcd-keeper").values()) == {"active"}
    assert not cluster.failed_hooks()
    cancel_round(cluster)


def test_round_ends_without_a_reboot_if_dpkg_takes_too_long(cluster: Cluster):
    before, busy = cluster.everywhere(INVOCATION), cluster.leader()
    with installing_kernel(cluster, busy):
        cluster.run("restart", reboot=True)
        cluster.says(busy, f"the reboots ended early: apt or dpkg is running on {busy}")
    eventually(lambda: cluster.shell(busy, KERNEL_STATE) == "install ok installed")
    assert "Then run `juju run etcd/leader restart reboot=true`" in advisories(cluster)
    assert cluster.everywhere(INVOCATION) == before
    cluster.shell(busy, "rm /run/reboot-required")


def test_round_waits_for_dpkg_and_then_reboots_every_machine(cluster: Cluster):
    boots = cluster.everywhere(BOOT_ID)
    busy = min(unit for unit in boots if unit != cluster.raft_leader())  # It would go first.
    with installing_kernel(cluster, busy):
        assert "ask for a reboot" not in advisories(cluster)
        cluster.run("restart", reboot=True)
        cluster.says(busy, f"waiting because apt or dpkg is running on {busy}")
        assert cluster.everywhere(BOOT_ID) == boots
    eventually(lambda: not boots.items() & cluster.everywhere(BOOT_ID).items(), 400, 5)
    cluster.wait_healthy(3)
    assert cluster.shell(busy, KERNEL_STATE) == "install ok installed"
    eventually(lambda: "reboot" not in advisories(cluster), 60, 3)
    assert not cluster.failed_hooks()


def test_etcd_starts_again_without_any_hook(cluster: Cluster):
    """Juju's agent may be gone after it has accepted a reboot. `juju exec` keeps hooks away."""
    stop = "from etcd.server import service; service.stop_temporarily(10, 'etcd-keeper.service')"
    states = "systemctl show etcd etcd-keeper --property=MainPID --value | grep -c '^[1-9]' || :"
    script = (
        f'systemctl stop etcd-keeper; PYTHONPATH=lib:src venv/bin/python -c "{stop}"; '
        f"{states}; sleep 25; {states}"
    )
    assert cluster.juju.exec(script, unit=cluster.leader(), wait=300).stdout.split() == ["0", "2"]
