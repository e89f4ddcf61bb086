"""A pytest plugin that records the name of each model that a test adds.

A test that is killed leaves its model behind. `juju_tests` destroys such models later, and must
not touch any other model of a contributor's controller.
"""

import os
from collections.abc import Iterator
from typing import Any

import jubilant
import pytest

VARIABLE = "TEST_MODELS"
"""The environment variable with the path of the file, which has a name on each line."""


@pytest.fixture(scope="session", autouse=True)
def _record_models() -> Iterator[None]:
    add_model = jubilant.Juju.add_model

    def record_and_add(juju: jubilant.Juju, model: str, *arguments: Any, **options: Any) -> None:
        with open(os.environ[VARIABLE], "a") as file:
            print(model, file=file)
        add_model(juju, model, *arguments, **options)

    with pytest.MonkeyPatch.context() as patch:
        if VARIABLE in os.environ:
            patch.setattr(jubilant.Juju, "add_model", record_and_add)
        yield
