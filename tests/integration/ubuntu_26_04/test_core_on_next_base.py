"""The core tests, on machines like Ubuntu 26.04."""

import pytest
from test_core import *  # noqa: F403


@pytest.fixture(scope="module")
def etcd_charm(next_charm, use_next_image):
    use_next_image()
    return next_charm


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("cat /etc/os-release", 'VERSION_ID="26.04"'),
        ("readlink /proc/$(systemctl show etcd-keeper -p MainPID --value)/exe", "python3.14"),
        ("stat --version", "uutils"),
        ("sudo --version 2>&1", "sudo-rs"),
        ("findmnt --output FSTYPE /tmp", "tmpfs"),
    ],
    ids=["release", "python", "coreutils", "sudo", "tmp"],
)
def test_machines_are_like_the_next_base(cluster, command, expected):
    assert expected in cluster.shell(cluster.leader(), command)
