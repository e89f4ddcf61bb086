"""The image and the charm for machines like Ubuntu 26.04."""

import os
import pathlib
import subprocess
import sys

import next_base_image
import pytest

from minijuju.machines import system


@pytest.fixture(scope="session")
def next_suite(on_minijuju) -> str:
    """The value of MINIJUJU_SUITE for machines like Ubuntu 26.04."""
    if not on_minijuju:
        pytest.skip("this needs minijuju")
    try:
        return next_base_image.ensure().suite
    except system.Unsupported as error:
        pytest.skip(str(error))


@pytest.fixture(scope="session")
def next_charm(next_suite) -> pathlib.Path:
    """The charm, packed on such a machine."""
    command = [sys.executable, next_base_image.ROOT / "scripts/pack.py"]
    env = os.environ | {"MINIJUJU_SUITE": next_suite}
    return pathlib.Path(subprocess.check_output(command, env=env, text=True, timeout=1800).strip())


@pytest.fixture(scope="module")
def use_next_image(juju, next_suite):
    """A function after which the module's new machines are like Ubuntu 26.04."""
    with pytest.MonkeyPatch.context() as patch:

        def select() -> None:
            patch.setenv("MINIJUJU_SUITE", next_suite)
            juju.cli("up", include_model=False)

        yield select
    juju.cli("up", include_model=False)
