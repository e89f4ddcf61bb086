"""`scripts/suite.py`: the tests that it collects, and their proxy settings and priority."""

from __future__ import annotations

import importlib.util
import os
import pathlib
import subprocess
import sys
from typing import Any

import pytest

ROOT = pathlib.Path(__file__).parents[2]


FUNCTIONAL = ["tests/functional", "minijuju/tests/functional"]


@pytest.mark.parametrize(
    ("arguments", "collected"),
    [
        ([], FUNCTIONAL),
        (["-k", "membership", "-x"], FUNCTIONAL),
        (["-k", "scripts"], FUNCTIONAL),
        (["tests/integration/charm/test_cluster.py", "-x"], []),
        (["tests/unit/test_suite_script.py::test_example"], []),
        (["minijuju/tests/conformance/test_installation.py"], []),
        (["tests/no/such_file.py"], FUNCTIONAL),
    ],
)
def test_named_files_replace_the_default_paths(arguments: list[str], collected: list[str]):
    assert suite().select_paths("functional", arguments) == collected


def test_test_machines_bypass_the_proxy():
    here = "127.0.0.1,localhost,::1,198.18.0.0/15"
    assert suite().proxy_exceptions({"PATH": "/bin"}) == {}
    env = {"https_proxy": "http://proxy:3128", "no_proxy": "example"}
    assert suite().proxy_exceptions(env) == {"NO_PROXY": here, "no_proxy": f"example,{here}"}


RAISE_PRIORITY = """
import suite
suite.AUTOGROUP.write_text("3")
with suite.raised_priority():
    print(suite.AUTOGROUP.read_text().split()[-1])
print(suite.AUTOGROUP.read_text().split()[-1])
"""


def test_priority_is_raised_only_during_the_run():
    if os.geteuid() or not suite().AUTOGROUP.exists():
        pytest.skip("needs root, and a kernel with autogroup scheduling")
    output = subprocess.check_output(
        [sys.executable, "-c", RAISE_PRIORITY],
        cwd=ROOT / "scripts",
        start_new_session=True,
        timeout=60,
    )
    assert output.split() == [b"-10", b"3"]


def test_missing_autogroup_is_ignored(tmp_path):
    made = suite()
    made.AUTOGROUP = tmp_path / "autogroup"
    with made.raised_priority():
        assert not made.AUTOGROUP.exists()


def suite() -> Any:
    spec = importlib.util.spec_from_file_location("suite", ROOT / "scripts" / "suite.py")
    assert spec
    assert spec.loader
    made = importlib.util.module_from_spec(spec)
    sys.modules[spec.name] = made  # `dataclasses` looks up the module there.
    spec.loader.exec_module(made)
    return made
