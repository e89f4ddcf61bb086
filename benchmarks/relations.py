"""The time of the leader's hook, as the number of `etcd-client` relations grows."""

import contextlib
import json
import pathlib
import statistics
import tempfile
from typing import TYPE_CHECKING

import jubilant
from cluster_under_test import eventually

from benchmarks import ROOT
from benchmarks.support import deployment
from benchmarks.support.figures import Benchmark, Figure, log
from hook.reconcile import fast_path
from minijuju.testing import packing
from tls.ca import CA, Usage

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster_under_test import Cluster

_FEW, _HALF, _MANY = 5, 25, 50
_ROUNDS = 5
_UNIT = "etcd/0"
_TIME_HOOK = f"""rm -f {fast_path.FILE}; python3 -c '
import os, subprocess, time
os.environ.update(JUJU_DISPATCH_PATH="hooks/update-status", JUJU_HOOK_NAME="update-status")
began = time.monotonic()
subprocess.run(["./dispatch"], check=True)
print(time.monotonic() - began)'"""
"""Times a full reconcile. Without the file of the idle state, `update-status` cannot end early."""
_SEND_REQUEST = """relation=$(relation-ids {name})
secret=$(secret-add 'mtls-cert={certificate}')
secret-grant --relation "$relation" "$secret"
relation-set --app -r "$relation" prefix=/{name}/ secret-mtls="$secret"
relation-set --app -r "$relation" 'requested-secrets={fields}'
"""


def measure() -> Iterator[Figure]:
    """Time the leader's hook with 5, 25 and 50 `etcd-client` relations.

    Each relation has already received its own etcd user, and has its own certificate.

    One application with 50 endpoints makes the relations, so they need only one more unit.
    """
    with deployment.deploy(1) as cluster, tempfile.TemporaryDirectory() as folder:
        cluster.juju.deploy(_pack_requirer(pathlib.Path(folder)), "app", to="0")
        seconds: dict[int, float] = {}
        for count in (_FEW, _HALF, _MANY):
            _add_relations(cluster, range(max(seconds, default=0), count))
            samples = (cluster.juju.exec(_TIME_HOOK, unit=_UNIT).stdout for _ in range(_ROUNDS))
            seconds[count] = statistics.median(float(each.split()[-1]) for each in samples)
            log(f"{count} relations: {seconds[count]:.2f} s")
        for fewer in (_FEW, _HALF):
            yield Figure(
                f"The leader's hook with {_MANY} `etcd-client` relations, against {fewer}",
                seconds[_MANY],
                seconds[fewer],
                _MANY / fewer,
                against=f"{fewer} relations",
            )


def _pack_requirer(folder: pathlib.Path) -> pathlib.Path:
    """Pack a client charm whose hooks do nothing, and return its path.

    `_add_relations` writes the relation requests on behalf of this charm.
    """
    requires = {f"client{number}": {"interface": "etcd_client"} for number in range(_MANY)}
    return packing.pack(
        ROOT / "tests/support/charms/requirer-v0",
        folder,
        files={"dispatch": "#!/bin/sh\n"},
        metadata={"requires": requires},
    )


def _add_relations(cluster: Cluster, numbers: range) -> None:
    """Relate these endpoints, send a request on each, and wait until all are answered."""
    juju, ca = cluster.juju, CA.create("CA of the application")
    names = [f"client{number}" for number in numbers]
    fields = json.dumps(["username", "uris", "tls", "tls-ca"])
    script = "set -e\n" + "".join(
        _SEND_REQUEST.format(
            name=name, certificate=ca.sign(name, (), Usage.CLIENT).cert.decode(), fields=fields
        )
        for name in names
    )
    with _hooks_skipped(cluster):
        for name in names:
            juju.integrate(f"app:{name}", "etcd:etcd-client")
        _await_idle(cluster)
        juju.exec(script, unit="app/0", wait=deployment.TIMEOUT)
    juju.exec(_TIME_HOOK, unit=_UNIT, wait=deployment.TIMEOUT)
    eventually(lambda: _count_answers(cluster) == numbers.stop, every=3)
    cluster.wait_healthy(1)


@contextlib.contextmanager
def _hooks_skipped(cluster: Cluster) -> Iterator[None]:
    """Disable the etcd charm's hooks during the `with` block.

    A single later hook then handles all relations that were added in the block.

    This only shortens the preparation, which would otherwise run two full hooks for each relation.
    """
    skip = "mv dispatch dispatch.real && echo '#!/bin/sh' > dispatch && chmod +x dispatch"
    cluster.juju.exec(skip, unit=_UNIT)
    yield
    _await_idle(cluster)
    cluster.juju.exec("mv dispatch.real dispatch", unit=_UNIT)


def _await_idle(cluster: Cluster) -> None:
    cluster.juju.wait(jubilant.all_agents_idle, successes=3)


def _count_answers(cluster: Cluster) -> int:
    shown = json.loads(cluster.juju.cli("show-unit", "app/0", "--format", "json"))["app/0"]
    return sum("secret-user" in each["application-data"] for each in shown["relation-info"])


BENCHMARKS = (Benchmark("relations", "the leader's hook with 50 etcd-client relations", measure),)
