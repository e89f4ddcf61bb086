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

from backup import create, keeper_files
from machine import processes
from support import needs, state_files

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


@pytest.fixture(autouse=True)
def _own_keeper_inputs(
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    """Give each test its own inputs of the keeper. Integration tests need the machines' paths."""
    if "integration" not in request.path.parts:
        folder = tmp_path_factory.getbasetemp() / secrets.token_hex(8) / "etcd"
        state_files.redirect(monkeypatch, folder, keeper_files.INPUTS, keeper_files.SECRETS)


@pytest.fixture(autouse=True)
def _own_tools(monkeypatch: pytest.MonkeyPatch) -> None:
    """Never install a package because the host lacks a tool. The tests bring their own."""
    monkeypatch.setattr("etcd.release.install.lacks_tools", lambda: False)


@pytest.fixture(scope="session", autouse=True)
def _own_member_lock(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Move the member lock out of /run, which needs root and is shared with parallel tests.

    Patching `create.LOCK` would not change the parameters that have it as their default.
    """
    lock, own = create.member_lock, tmp_path_factory.getbasetemp() / "member.lock"

    def member_lock(path=create.LOCK, *args, **named):
        return lock(own if path == create.LOCK else path, *args, **named)

    create.member_lock = member_lock
