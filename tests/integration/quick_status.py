"""Read minijuju's status without starting a process, because tests poll it every second."""

import json

import jubilant
import pytest

from minijuju.controller import client
from minijuju.model import errors


@pytest.fixture(scope="module", autouse=True)
def quick_status(on_minijuju):
    run = jubilant.Juju._cli

    def cli(juju, *arguments, **options):
        if on_minijuju and juju.model and arguments == ("status", "--format", "json"):
            try:
                return json.dumps(client.call("view", {"model": juju.model, "name": "status"})), ""
            except errors.JujuError, OSError:
                pass  # The command line reports the error.
        return run(juju, *arguments, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(jubilant.Juju, "_cli", cli)
        yield
