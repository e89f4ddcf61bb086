"""Decide which test files may run on the host at the same time."""

import fcntl
import pathlib
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Iterator

ROOT = pathlib.Path(__file__).parents[3]


@pytest.fixture(scope="module", autouse=True)
def share_host(request: pytest.FixtureRequest) -> Iterator[None]:
    """Give the host's cores and disk to a file that is marked `alone`."""
    alone, folder = request.node.get_closest_marker("alone"), ROOT / "build"
    folder.mkdir(exist_ok=True)
    with (folder / "host.lock").open("w") as host:
        # While such a file waits, this second lock keeps further files from starting.
        with (folder / "host-queue.lock").open("w") as queue:
            fcntl.flock(queue, fcntl.LOCK_EX)
            fcntl.flock(host, fcntl.LOCK_EX if alone else fcntl.LOCK_SH)
        yield
