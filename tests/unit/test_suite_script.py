"""`scripts/suite.py`: the tests that it collects, and their proxy settings and priority."""

from __future__ import annotations

import importlib.util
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


HERE = "127.0.0.1,localhost,::1,198.18.0.0/15"


@pytest.mark.parametrize(
    ("own", "direct"),
    [
        ({}, HERE),
        ({"no_proxy": "a"}, f"a,{HERE}"),
        ({"NO_PROXY": "a"}, f"a,{HERE}"),
        ({"NO_PROXY": "a, b", "no_proxy": "b,c"}, f"a,b,c,{HERE}"),
        ({"no_proxy": "*"}, "*"),
    ],
)
def test_proxy_exceptions_add_the_machines_to_the_users_own(own: dict[str, str], direct: str):
    assert suite().proxy_exceptions(own) == {}
    env = {"https_proxy": "http://proxy:3128", **own}
    assert suite().proxy_exceptions(env) == {"NO_PROXY": direct, "no_proxy": direct}


def test_counts_say_what_was_left_out(tmp_path, capsys):
    made = suite()
    made.REPORTS = tmp_path
    cases = '<testcase><skipped message="needs root"/></testcase>' * 2
    (tmp_path / "unit.xml").write_text(f'<testsuite tests="5" skipped="2">{cases}</testsuite>')
    assert made.print_counts(["unit"]) == 0
    assert capsys.readouterr().out.splitlines() == [
        "Left out: 2 of the unit tests: needs root",
        "unit: 3 passed, 0 failed, 2 skipped",
        "3 passed, 0 failed, 2 skipped",
    ]


RAISE_PRIORITY = """
import suite
suite.AUTOGROUP.write_text("3")
with suite.raised_priority():
    print(suite.AUTOGROUP.read_text().split()[-1])
print(suite.AUTOGROUP.read_text().split()[-1])
"""


@pytest.mark.needs("CAP_SYS_NICE")
def test_priority_is_raised_only_during_the_run():
    if not suite().AUTOGROUP.exists():
        pytest.skip("needs a kernel with autogroup scheduling")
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
