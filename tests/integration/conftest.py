"""Fixtures for all tests of the packed charm on real machines."""

import contextlib
import os
import pathlib
import subprocess
import sys
from typing import TYPE_CHECKING

import jubilant
import pytest

from integration.quick_status import quick_status  # noqa: F401
from minijuju.testing import entering
from minijuju.testing.fixtures import *  # noqa: F403
from minijuju.testing.fixtures import _agent_version, _skip_elsewhere  # noqa: F401

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from cluster_under_test import Cluster

ROOT = pathlib.Path(__file__).parents[2]
# The tests in the other folders use the helper modules of charm/ too.
sys.path.insert(0, str(ROOT / "tests" / "integration" / "charm"))


@pytest.fixture(scope="session")
def charms() -> pathlib.Path:
    """The directory of minijuju's test charms."""
    return ROOT / "minijuju" / "charms"


@pytest.fixture(scope="session")
def etcd_charm() -> pathlib.Path:
    """The charm from `make pack`, or the file that $ETCD_CHARM names."""
    named = os.environ.get("ETCD_CHARM")
    found = [pathlib.Path(named)] if named else sorted(ROOT.glob("etcd_*.charm"))
    if not found or not found[0].exists():
        pytest.exit("the charm is not packed: run make pack", returncode=3)
    return found[0].absolute()


@pytest.fixture(scope="module")
def cluster(juju: jubilant.Juju, etcd_charm: pathlib.Path) -> Cluster:
    """Three healthy units, shared by all tests of a module."""
    from cluster_under_test import Cluster

    juju.deploy(etcd_charm, "etcd", num_units=3)
    return Cluster(juju).wait_healthy(3)


@pytest.fixture(scope="session")
def easyrsa_charm(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    """The test charm that provides certificates from Debian's easy-rsa."""
    charms = ROOT / "tests" / "support" / "charms"
    target = tmp_path_factory.mktemp("easyrsa") / "easyrsa.charm"
    argv = [sys.executable, str(charms / "pack.py"), str(charms / "easyrsa"), str(target)]
    subprocess.run(argv, check=True, timeout=60)
    return target


@pytest.fixture
def juju_model(on_minijuju: bool) -> Callable[[], contextlib.AbstractContextManager]:
    """Return a context manager that creates a model for one test, and then destroys it."""

    @contextlib.contextmanager
    def model() -> Iterator[jubilant.Juju]:
        with jubilant.temp_model() as juju:
            juju.wait_timeout = 300
            entering.admit(juju, on_minijuju)
            try:
                yield juju
            except Exception:  # The model is gone by the time pytest reports the failure.
                with contextlib.suppress(jubilant.CLIError):
                    errors = juju.cli("debug-log", "--replay", "--no-tail", "--level=ERROR")
                    print(juju.cli("status"), errors, juju.debug_log(limit=200), sep="\n")
                raise

    return model
