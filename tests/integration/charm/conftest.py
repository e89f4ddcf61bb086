"""Decide which test files may run on the host at the same time."""

from typing import TYPE_CHECKING

import pytest

from support.host_lock import use_host

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module", autouse=True)
def share_host(request: pytest.FixtureRequest) -> Iterator[None]:
    """Give the host's cores and disk to a file that is marked `alone`."""
    with use_host(alone=bool(request.node.get_closest_marker("alone"))):
        yield
