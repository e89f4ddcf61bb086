"""How `juju-exec` splits its arguments into its own flags, a unit and a command."""

import types
from typing import Any

import pytest

from minijuju.agent import toolserver


@pytest.fixture
def server() -> Any:
    """A tool server without a socket, for a machine with one unit."""
    made = toolserver.ToolServer.__new__(toolserver.ToolServer)
    made._host = types.SimpleNamespace(agents={"db/0": None})  # type: ignore[assignment]
    return made


@pytest.mark.parametrize(
    ("words", "unit", "script"),
    [
        (["db/0", "is-leader"], "db/0", "is-leader"),
        (["unit-db-0", "is-leader"], "db/0", "is-leader"),
        (["-u", "db/1", "--", "status-set", "active"], "db/1", "status-set active"),
        (["db/0", "is-leader --format=json"], "db/0", "is-leader --format=json"),
        (["db/0", "--", "is-leader", "--format=json"], "db/0", "is-leader --format=json"),
        (["db/0", "sh", "-c", "a; b"], None, "option provided but not defined: -c"),
        (["is-leader"], "db/0", "is-leader"),
        (["--no-context", "hostname"], "", "hostname"),
        (["db/0", "is-leader", "--format=json"], None, "not defined: --format"),
        (["--no-context", "-u", "db/0"], None, "-no-context cannot be passed"),
        (["db/0"], None, "missing commands"),
        ([], None, "missing unit-name"),
    ],
)
def test_juju_exec_finds_unit_and_script(
    server: Any, words: list[str], unit: str | None, script: str
) -> None:
    if unit is None:
        code, out, stderr = server._execute(["juju-exec", *words], "")
        assert (code, out) == (2, "")
        assert script in stderr
    else:
        assert server._parse_exec(["juju-exec", *words], "") == (unit, script)


def test_juju_exec_rejected_inside_a_hook(server: Any) -> None:
    code, _, stderr = server._execute(["juju-exec", "db/0", "is-leader"], "db/0-start-1")
    assert (code, "from within a hook" in stderr) == (2, True)


def test_juju_exec_needs_unit_on_shared_machine(server: Any) -> None:
    server._host.agents["web/0"] = None
    assert server._execute(["juju-exec", "is-leader"], "") == (
        *(2, ""),
        'ERROR "is-leader" is not a valid tag\n',
    )
