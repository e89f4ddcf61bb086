"""Settings for all tests.

Hypothesis has no time limit per example, because the tests share their cores. It tries the same
examples in every run, so that only a change of the code can cause a new failure. Set `EXPLORE=1`
to try random examples.
"""

from __future__ import annotations

import os
import secrets

import hypothesis
import pytest

from backup import keeper_files
from machine import processes
from support import needs

# Let the charm's code find the tests' etcd and rclone, which are not in the system's folders.
processes.PATH = os.environ["PATH"]

hypothesis.settings.register_profile(
    "shared",
    deadline=None,
    derandomize="EXPLORE" not in os.environ,
    print_blob=True,
    suppress_health_check=[hypothesis.HealthCheck.too_slow],
)
hypothesis.settings.load_profile("shared")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "needs(*what): see tests/support/needs.py")


def pytest_runtest_setup(item: pytest.Item) -> None:
    for mark in item.iter_markers("needs"):
        needs.require(*mark.args)


@pytest.fixture(autouse=True)
def _forget_backup_folders(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Give each test its own record of the folders that have held backups."""
    keeper_files.FOLDERS = tmp_path_factory.getbasetemp() / secrets.token_hex(8) / "folders"
