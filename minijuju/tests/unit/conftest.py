"""The `world` fixture: a model without machines."""

import pathlib
from collections.abc import Iterator

import pytest

from unit import world as worlds


@pytest.fixture
def world(tmp_path: pathlib.Path) -> Iterator[worlds.World]:
    made = worlds.World(tmp_path)
    yield made
    made.store.close()
