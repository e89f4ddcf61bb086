"""A real kube-apiserver, through which a Lease is renewed as an elected controller does."""

from __future__ import annotations

import concurrent.futures
import contextlib
import datetime
import http.client
import itertools
import pathlib
import tempfile
import threading
import time
from typing import TYPE_CHECKING

from support.control_plane import ControlPlane

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from tls.pem_files import TLSFiles

DEADLINE = 10.0
"""Seconds without a renewal after which a Kubernetes controller exits."""
_PERIOD = 2.0  # seconds between renewals
_LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
# Leave the benchmark's data alone: its objects are not valid, and its history must stay.
_FLAGS = ("--etcd-prefix=/kubernetes", "--etcd-compaction-interval=0")


@contextlib.contextmanager
def api_server(endpoints: Sequence[str], tls: TLSFiles) -> Iterator[ControlPlane]:
    """Run kube-apiserver during the block."""
    with tempfile.TemporaryDirectory() as folder:
        plane = ControlPlane(pathlib.Path(folder))
        try:
            plane.start(endpoints, tls, "secrets", controllers=False, flags=_FLAGS)
            yield plane
        finally:
            plane.stop()


@contextlib.contextmanager
def renewing(plane: ControlPlane, gaps: list[float]) -> Iterator[None]:
    """Renew a Lease during the block. Add the seconds between successful renewals to `gaps`."""
    name = plane.request("POST", _LEASES, {"metadata": {"generateName": "b"}})["metadata"]["name"]
    path = f"{_LEASES}/{name}?timeout={DEADLINE / 2:.0f}s"
    done, times = threading.Event(), [time.monotonic()]

    def renew() -> None:
        while not done.wait(_PERIOD):
            # A request that fails only lengthens the gap.
            with contextlib.suppress(AssertionError, OSError, http.client.HTTPException):
                now = datetime.datetime.now(datetime.timezone.utc)
                spec = {"renewTime": now.strftime("%Y-%m-%dT%H:%M:%S.%fZ")}
                plane.request("PUT", path, plane.request("GET", path) | {"spec": spec})
                times.append(time.monotonic())

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        renewals = pool.submit(renew)
        try:
            yield
        finally:
            done.set()
            renewals.result()
    gaps += (b - a for a, b in itertools.pairwise([*times, time.monotonic()]))
