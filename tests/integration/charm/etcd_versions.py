"""The bundled etcd's version, and machines whose distribution has etcd 3.4."""

import itertools

import pytest
import release
import releases as builds

BUNDLED = builds.pinned(builds.DEFAULT)


def add_machines_with_3_4(juju, count: int) -> list[str]:
    """Add machines on which etcd 3.4 lies where Ubuntu 24.04's package puts it."""
    if not (release.BUILT / "3.4").exists():
        pytest.skip("the distribution has no etcd 3.4")
    juju.cli("add-machine", "-n", str(count))
    juju.wait(lambda now: all(m.juju_status.current == "started" for m in now.machines.values()))
    machines = list(juju.status().machines)
    for machine, name in itertools.product(machines, ("etcd", "etcdctl")):
        juju.scp(release.built("3.4") / name, f"{machine}:{name}")
        juju.ssh(machine, f"sudo install {name} /usr/bin/")
    return machines
