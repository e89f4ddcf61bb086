"""The awkward mode on real machines. The unit tests check each liberty."""

from typing import TYPE_CHECKING

import pytest

from conformance import prober as probers
from minijuju.agent import liberties
from minijuju.model import behaviour

if TYPE_CHECKING:
    import pathlib

pytestmark = pytest.mark.minijuju

SEED = "18494"
"""A seed with which the unit starts late, restarts its agent, and runs `config-changed` late."""


def test_unit_takes_the_liberties_of_its_seed(prober: probers.Prober, probe: pathlib.Path) -> None:
    prober.juju.model_config({behaviour.AWKWARD_OPTION: SEED})
    prober.juju.deploy(probe, "slow")
    prober.expect("slow/0", "start", timeout=probers.BOOT_TIMEOUT)
    prober.settle()
    mark = prober.mark()
    prober.juju.config("slow", {"text": "late"})
    prober.expect("slow/0", "config-changed", mark)
    lines = [
        line.partition(liberties.LOG_MODULE)[2] for line in prober.juju.debug_log().splitlines()
    ]
    taken = [line.split()[0] for line in lines if line]
    assert taken == ["late-unit", "agent-restart", "late-config"]
    assert prober.event_names("slow/0").count("install") == 1
