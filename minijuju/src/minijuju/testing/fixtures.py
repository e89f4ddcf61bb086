"""Fixtures for charm tests. Put `from minijuju.testing.fixtures import *` in a conftest.py.

Tests use Juju only through jubilant, so they run on any controller. They use minijuju unless
`--juju-binary` or $JUJU_BINARY names another binary. The chosen binary is put on PATH as `juju`.
The `juju` fixture comes from pytest-jubilant, and gives each module a new model.
"""

import contextlib
import os
import pathlib
import shutil
import subprocess
import sys
from typing import Any
lazy from collections.abc import Callable, Iterator

import jubilant
import pytest

from minijuju.testing import entering, hurting, packing
lazy from minijuju.agent import liberties

LOG_LINES = 200
"""The number of debug-log lines to show when a test fails."""
PATIENCE = 3
"""The factor by which all timeouts are multiplied, so that tests also pass on slow machines."""
_BOOTSTRAP_FLAGS = ("--agent-version", "--awkward")


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options that select Juju, unless another conftest.py has already added them."""
    with contextlib.suppress(ValueError):
        parser.addoption(
            "--juju-binary",
            default=os.environ.get("JUJU_BINARY"),
            help="the juju binary to test with (default: minijuju)",
        )
        parser.addoption(
            "--agent-version",
            default=os.environ.get("JUJU_AGENT_VERSION", ""),
            help="the Juju version that minijuju imitates, such as 4.0",
        )
        parser.addoption(
            "--awkward",
            default=os.environ.get("MINIJUJU_AWKWARD", ""),
            help="a seed with which minijuju takes the liberties that a slow Juju takes",
        )


def pytest_configure(config: pytest.Config) -> None:
    """Register the markers."""
    config.addinivalue_line("markers", "timing: measures time, so a slow controller can fail it")
    config.addinivalue_line("markers", "minijuju: needs something that only minijuju can do")


@pytest.fixture(scope="session", autouse=True)
def juju_binary(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[pathlib.Path]:
    """Put the Juju under test on PATH as `juju`, and yield its path."""
    chosen = pytestconfig.getoption("--juju-binary")
    found = shutil.which(chosen) if chosen else shutil.which("minijuju", path=_scripts())
    if not found:
        pytest.exit(f"{chosen or 'minijuju'} is not installed", returncode=3)
    link = pathlib.Path(found).absolute()
    # Create a link named `juju` only if the binary has another name. The Juju snap must keep its
    # own path, because it is recognised as a snap by that path.
    if link.name != "juju":
        link = tmp_path_factory.mktemp("bin") / "juju"
        link.symlink_to(pathlib.Path(found).absolute())
    before = os.environ["PATH"]
    os.environ["PATH"] = f"{link.parent}{os.pathsep}{before}"
    yield link
    os.environ["PATH"] = before


def _scripts() -> str:
    return str(pathlib.Path(sys.executable).parent)


@pytest.fixture(scope="session", autouse=True)
def patience() -> Iterator[None]:
    """Multiply the timeouts of `Juju.wait` by `PATIENCE`.

    This does not slow down passing tests, because a wait ends as soon as its condition holds.
    """
    wait = jubilant.Juju.wait

    def patient(self: jubilant.Juju, ready: Any, *, timeout: float | None = None, **rest: Any):
        return wait(self, ready, timeout=PATIENCE * (timeout or self.wait_timeout), **rest)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(jubilant.Juju, "wait", patient)
        yield


@pytest.fixture(scope="session")
def on_minijuju(juju_binary: pathlib.Path) -> bool:
    """Return whether the Juju under test is minijuju."""
    return hurting.on_minijuju()


@pytest.fixture(scope="session", autouse=True)
def _agent_version(
    pytestconfig: pytest.Config, juju_binary: pathlib.Path, on_minijuju: bool
) -> None:
    """Give `--agent-version` and `--awkward` to minijuju, as its defaults for new models.

    This also runs without them, so that no seed is left over from an earlier run.
    """
    if on_minijuju:
        flags = [f"{name}={pytestconfig.getoption(name)}" for name in _BOOTSTRAP_FLAGS]
        subprocess.run([juju_binary, "bootstrap", *flags], check=True, timeout=60)


@pytest.fixture(scope="module")
def juju(juju: jubilant.Juju, on_minijuju: bool) -> jubilant.Juju:
    """Return pytest-jubilant's model, with SSH access to its machines.

    $MODEL_CONSTRAINTS sets the model's constraints, such as `arch=arm64`.
    """
    if constraints := os.environ.get("MODEL_CONSTRAINTS"):
        juju.cli("set-model-constraints", *constraints.split())
    entering.admit(juju, on_minijuju)
    return juju


@pytest.fixture(autouse=True)
def _skip_elsewhere(request: pytest.FixtureRequest, on_minijuju: bool) -> None:
    if request.node.get_closest_marker("minijuju") and not on_minijuju:
        pytest.skip("needs a feature that only minijuju has")


@pytest.fixture(scope="session")
def pack_charm(tmp_path_factory: pytest.TempPathFactory) -> Callable[..., pathlib.Path]:
    """Return a function that calls `packing.pack` with a temporary `target` directory."""

    def pack(source: pathlib.Path, **changes: Any) -> pathlib.Path:
        return packing.pack(source, tmp_path_factory.mktemp("charm"), **changes)

    return pack


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Any:
    """Show the status, the log's end and the liberties of the model in which a test failed."""
    report = yield
    if report.failed and report.when != "teardown":
        for juju in _models_of(item):
            report.sections.extend(_sections(juju))
    return report


def _models_of(item: pytest.Item) -> list[jubilant.Juju]:
    values = getattr(item, "funcargs", {}).values()
    found = [getattr(value, "juju", value) for value in values]
    models = [value for value in found if isinstance(value, jubilant.Juju) and value.model]
    return list({juju.model: juju for juju in models}.values())


def _sections(juju: jubilant.Juju) -> list[tuple[str, str]]:
    sections: list[tuple[str, str]] = []
    try:
        sections.append((f"status of {juju.model}", juju.cli("status")))
        lines = juju.debug_log().splitlines()
        shown = "\n".join(line[:300] for line in lines[-LOG_LINES:])
        sections.append((f"debug-log of {juju.model}", shown))
        if taken := [line for line in lines if f" {liberties.LOG_MODULE} " in line]:
            sections.append((f"liberties taken in {juju.model}", "\n".join(taken[-LOG_LINES:])))
    except (jubilant.CLIError, OSError) as error:
        sections.append((f"no status of {juju.model}", str(error)))
    return sections
