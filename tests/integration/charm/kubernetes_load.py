"""Send requests through a real kube-apiserver while a cluster changes."""

import concurrent.futures
import contextlib
import itertools
import threading
from typing import TYPE_CHECKING

from support import control_plane
from tls.pem_files import TLSFiles

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator, Sequence

    from cluster_under_test import Cluster

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


def kubernetes_requests(
    cluster: Cluster, folder: pathlib.Path
) -> contextlib.AbstractContextManager[None]:
    """Return `sending`, with a certificate from `generate-client-certificates`."""
    keys = next(cluster.credentials(folder, "kube-apiserver").rglob("ca.crt")).parent
    tls = TLSFiles(keys / "ca.crt", keys / "client.crt", keys / "client.key")
    return sending(cluster.endpoints(), tls, folder)


@contextlib.contextmanager
def sending(endpoints: Sequence[str], tls: TLSFiles, folder: pathlib.Path) -> Iterator[None]:
    """Create and read objects through kube-apiserver during the block. No request may fail."""
    stop, created, failed = threading.Event(), [], []

    def send(plane: control_plane.ControlPlane) -> None:
        for name in map("map-{}".format, itertools.count()):
            try:
                plane.request("POST", CONFIG_MAPS, {"metadata": {"name": name}})
                created.append(name)
                plane.request("GET", f"{CONFIG_MAPS}/{name}")
            except AssertionError as error:
                failed.append(str(error))
            if stop.wait(0.5):
                return

    with (
        control_plane.running(folder / "k8s", endpoints, tls, controllers=False) as plane,
        concurrent.futures.ThreadPoolExecutor(1) as pool,
    ):
        sender = pool.submit(send, plane)
        try:
            yield
        finally:
            stop.set()
        sender.result()
        print(f"kube-apiserver created {len(created)} objects; {len(failed)} requests failed")
        assert created and failed == []
        listed = plane.request("GET", CONFIG_MAPS)["items"]
        assert {item["metadata"]["name"] for item in listed} >= set(created)
