"""Clients that know only the load balancer's address, and a view of its pool."""

import contextlib
import csv
import dataclasses
import http.client
import pathlib
import secrets
import threading
import time
from typing import TYPE_CHECKING

import errors
from etcd.client.api import Client
from minijuju.machines import build_root, image, image_recipe
from tls import pem_files

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

ROOT = pathlib.Path(__file__).parents[3]
ATTEMPT_TIMEOUT = 3.0  # seconds
REQUEST_TIMEOUT = 15.0  # seconds for all attempts at one request
INTERVAL = 0.25  # seconds between requests, and between reads of the pool
LIMIT = 20_000  # repetitions after which a thread stops by itself


def download_packages() -> pathlib.Path:
    """Return a tar of haproxy and the packages that it needs, cached under build/.

    minijuju's machines reach no package archive. A copy of their image downloads the packages
    through this host's mirror.
    """
    recipe = image_recipe.read(ROOT)
    folder = ROOT / "build" / f"haproxy-{recipe.digest}"
    if not (folder / "packages.tar").exists():
        (folder / "partial").mkdir(parents=True, exist_ok=True)
        script = (
            "apt-get update && apt-get install --download-only -o Dir::Cache::archives=/mnt "
            "haproxy"
            " && cd /mnt && tar -cf packages.part *.deb && mv packages.part packages.tar"
        )
        with build_root.writable(image.ensure(recipe)) as root:
            root.run(["sh", "-c", script], binds={"/mnt": folder}, check=True)
    return folder / "packages.tar"


def read_pool(haproxy: str) -> dict[str, bool]:
    """Map the address of each member in haproxy's pool to whether it gets new connections."""
    with contextlib.closing(http.client.HTTPConnection(haproxy, 8404, timeout=5)) as connection:
        connection.request("GET", "/stats;csv")
        rows = csv.DictReader(connection.getresponse().read().decode().splitlines())
    return {row["svname"]: row["status"].startswith("UP") for row in rows if row["type"] == "2"}


def tls_files(folder: pathlib.Path) -> pem_files.TLSFiles:
    """Return the files of an unpacked credentials archive."""
    where = next(folder.rglob("ca.crt")).parent
    return pem_files.TLSFiles(where / "ca.crt", where / "client.crt", where / "client.key")


@dataclasses.dataclass
class Traffic:
    """Two clients that retry each write. One keeps its connection, and one always reconnects.

    Attributes:
        haproxy: the load balancer's IP address.
        tls: the credentials for new connections. A test may replace them.
        written: the keys that etcd acknowledged.
        failed: the last error of each request that ran out of time.
        retried: the error of each attempt that failed.
        slowest: the seconds that the slowest request took.
        pools: each state of haproxy's pool that was seen, in order.
    """

    haproxy: str
    tls: pem_files.TLSFiles
    prefix: str = dataclasses.field(default_factory=lambda: f"{secrets.token_hex(3)}/")
    written: list[str] = dataclasses.field(default_factory=list)
    failed: list[str] = dataclasses.field(default_factory=list)
    retried: list[str] = dataclasses.field(default_factory=list)
    slowest: float = 0.0
    pools: list[dict[str, bool]] = dataclasses.field(default_factory=list)
    _kept: Client | None = None

    def connect(self) -> Client:
        """Return a client of the load balancer."""
        return Client([f"https://{self.haproxy}:2379"], self.tls, timeout=ATTEMPT_TIMEOUT)

    def drained(self) -> set[str]:
        """Return the addresses that were in the pool at some time, and missing at another."""
        listed = [set(pool) for pool in self.pools]
        return set.union(*listed) - set.intersection(*listed)

    @contextlib.contextmanager
    def running(self) -> Iterator[Traffic]:
        """Send requests while the block runs. Then assert that all succeeded and were stored."""
        stop = threading.Event()

        def repeat(action: Callable[[], None]) -> None:
            for _ in range(LIMIT):
                action()
                if stop.wait(INTERVAL):
                    return

        actions = (
            lambda: self._request(self._put_on_kept_connection),
            lambda: self._request(self._put_on_new_connection),
            self._sample_pool,
        )
        threads = [threading.Thread(target=repeat, args=(each,), daemon=True) for each in actions]
        for thread in threads:
            thread.start()
        try:
            yield self
            assert all(thread.is_alive() for thread in threads)
        finally:
            stop.set()
            for thread in threads:
                thread.join(2 * REQUEST_TIMEOUT)
            self._disconnect()
            print(
                f"\n{len(self.written)} writes, {len(self.failed)} failed, {len(self.retried)} "
                f"attempts retried, slowest {self.slowest:.1f} s\n{self.pools}\n{self.retried[:9]}"
            )
        assert self.failed == []
        with self.connect() as client:
            stored = {each.key.decode() for each in client.get_prefix(self.prefix)}
        assert stored == set(self.written) != set()

    def _request(self, put: Callable[[str], None]) -> None:
        key, began = f"{self.prefix}{secrets.token_hex(8)}", time.monotonic()
        while True:
            try:
                put(key)
            except errors.EtcdError as error:
                self.retried.append(f"{time.strftime('%H:%M:%S')} {error}")
                if time.monotonic() - began > REQUEST_TIMEOUT:
                    self.failed.append(self.retried[-1])
                    return
                time.sleep(0.1)
            else:
                self.written.append(key)
                self.slowest = max(self.slowest, time.monotonic() - began)
                return

    def _put_on_new_connection(self, key: str) -> None:
        with self.connect() as client:
            client.put(key, "")

    def _put_on_kept_connection(self, key: str) -> None:
        self._kept = self._kept or self.connect()
        try:
            self._kept.put(key, "")
        except errors.EtcdError:
            self._disconnect()
            raise

    def _disconnect(self) -> None:
        if self._kept is not None:
            self._kept.close()
            self._kept = None

    def _sample_pool(self) -> None:
        with contextlib.suppress(OSError, http.client.HTTPException):  # haproxy is reloading
            if [pool := read_pool(self.haproxy)] != self.pools[-1:]:
                self.pools.append(pool)
