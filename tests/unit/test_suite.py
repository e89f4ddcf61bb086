"""What `make integration PYTEST="..."` and its siblings collect."""

from __future__ import annotations

import importlib.util
import os
import pathlib
import subprocess
import sys
from typing import Any

import pytest

ROOT = pathlib.Path(__file__).parents[2]


INTEGRATION = ["tests/integration", "minijuju/tests/conformance"]


@pytest.mark.parametrize(
    ("arguments", "collected"),
    [
        ([], INTEGRATION),
        (["-k", "membership", "-x"], INTEGRATION),
        (["-k", "scripts"], INTEGRATION),
        (["tests/integration/charm/test_cluster.py", "-x"], []),
        (["tests/unit/test_suite.py::test_given_arguments"], []),
        (["minijuju/tests/conformance/test_installation.py"], []),
        (["tests/no/such_file.py"], INTEGRATION),
    ],
)
def test_given_arguments_when_they_name_files_then_nothing_else_is_collected(
    arguments: list[str], collected: list[str]
):
    assert suite().select_paths("integration", arguments) == collected


def test_given_a_proxy_when_tests_run_then_their_machines_are_reached_past_it():
    here = "127.0.0.1,localhost,::1,198.18.0.0/15"
    assert suite().proxy_exceptions({"PATH": "/bin"}) == {}
    env = {"https_proxy": "http://proxy:3128", "no_proxy": "example"}
    assert suite().proxy_exceptions(env) == {"NO_PROXY": here, "no_proxy": f"example,{here}"}


FAVOUR = """
import suite
suite.AUTOGROUP.write_text("3")
with suite.raised_priority():
    print(suite.AUTOGROUP.read_text().split()[-1])
print(suite.AUTOGROUP.read_text().split()[-1])
"""


def test_given_a_session_when_tests_run_on_machines_then_it_is_favoured_until_they_end():
    if os.geteuid() or not suite().AUTOGROUP.exists():
        pytest.skip("needs root, and a Linux that weighs sessions")
    told = subprocess.check_output(
        [sys.executable, "-c", FAVOUR], cwd=ROOT / "scripts", start_new_session=True, timeout=60
    )
    assert told.split() == [b"-10", b"3"]


def test_given_a_linux_that_weighs_no_sessions_when_tests_run_then_they_run_as_they_are(tmp_path):
    made = suite()
    made.AUTOGROUP = tmp_path / "autogroup"
    with made.raised_priority():
        assert not made.AUTOGROUP.exists()


def suite() -> Any:
    spec = importlib.util.spec_from_file_location("suite", ROOT / "scripts" / "suite.py")
    assert spec
    assert spec.loader
    made = importlib.util.module_from_spec(spec)
    sys.modules[spec.name] = made  # dataclasses look their module up
    spec.loader.exec_module(made)
    return made
