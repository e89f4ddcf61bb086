"""The commands of the tutorial and of the quorum loss guide work as they are written."""

import pathlib

import everyday
import jubilant
import pytest
from cluster_under_test import Cluster
from reader import Shell, follow


@pytest.fixture(scope="module")
def shell(
    juju: jubilant.Juju, etcd_charm: pathlib.Path, tmp_path_factory: pytest.TempPathFactory
) -> Shell:
    """A shell in a directory that holds the packed charm."""
    return Shell(juju, tmp_path_factory.mktemp("reader"), etcd_charm)


def test_tutorial_commands_recover_deleted_keys(juju: jubilant.Juju, shell: Shell):
    follow("tutorial.md", shell, Cluster(juju))


@pytest.mark.minijuju
def test_tutorial_suggests_no_fault(juju: jubilant.Juju):
    everyday.check_calm(Cluster(juju))


@pytest.mark.minijuju
def test_quorum_loss_guide_recovers_the_tutorial_cluster(juju: jubilant.Juju, shell: Shell):
    cluster = Cluster(juju)
    shell.run("juju chaos kill 1 2")
    follow("how-to/recover-quorum-loss.md", shell, cluster)
    assert cluster.get("/shop/plums") == "30"
