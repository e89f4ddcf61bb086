"""Where etcd listens: this machine's running member, and the HTTP ports of all members.

With the option `http-port`, a member's client URL may speak only gRPC. etcd's member list does not
name the other port, and members differ while a change rolls through them. So each unit publishes
its port, and hooks copy those to `HTTP_URLS` for all of the charm's processes.
"""

from __future__ import annotations

import contextlib
import pathlib
import re

import msgspec

from machine import files, state_file
from machine.state_file import StateFile

RUNNING = pathlib.Path("/run/etcd/listening")
"""The `listen-*` lines with which the running etcd was started. The start script writes it."""
HTTP_URLS = StateFile(
    state_file.CONFIG_DIR / "http-urls.json",
    state_file.json_value(dict[str, str]),
    default=dict[str, str](),
)
_LINE = re.compile(r'^listen-(client|client-http|peer)-urls: "([^"\n]{1,2000})"$', re.MULTILINE)
_URL = re.compile(r"https://[0-9A-Za-z.:\[\]-]{1,260}:[0-9]{1,5}")


class Listeners(msgspec.Struct, frozen=True):
    """The listen URLs of one member.

    Attributes:
        http: a URL for each of `client`, on the same host. Empty without `http-port`.
    """

    client: tuple[str, ...] = ()
    http: tuple[str, ...] = ()
    peer: tuple[str, ...] = ()

    @property
    def for_clients(self) -> tuple[str, ...]:
        """The URLs at which any kind of client can connect."""
        return (*self.client, *self.http)

    @property
    def urls(self) -> frozenset[str]:
        """All URLs."""
        return frozenset((*self.for_clients, *self.peer))

    @property
    def client_port(self) -> int:
        """The port of `client`, or 0 if there is none."""
        return _port_of(self.client)

    @property
    def http_port(self) -> int:
        """The port of `http`, or 0 if there is none."""
        return _port_of(self.http)


def _port_of(urls: tuple[str, ...]) -> int:
    return int(urls[-1].rpartition(":")[2]) if urls else 0


def read(path: pathlib.Path) -> Listeners:
    """Return the listen URLs in a configuration file, or none if the file cannot be used.

    The URLs are validated because the `etcd` user may have altered the file.
    """
    with contextlib.suppress(OSError, ValueError):
        found = {kind: tuple(urls.split(",")) for kind, urls in _LINE.findall(files.read(path))}
        if all(_URL.fullmatch(url) for urls in found.values() for url in urls):
            return Listeners(*(found.get(kind, ()) for kind in ("client", "client-http", "peer")))
    return Listeners()


def read_running() -> Listeners:
    """Return the URLs that the running etcd was started with, or none if it is not running."""
    return read(RUNNING)


def record_http_urls(urls: dict[str, str]) -> None:
    """Store the HTTP URL of each member that has one, by the member's client URL."""
    if urls:
        HTTP_URLS.write(urls)
    else:
        HTTP_URLS.remove()


def find_http_url(client_url: str) -> str:
    """Return the URL at which the member with this client URL serves pages such as `/metrics`."""
    own = read_running()
    if client_url in own.client:  # This is right even if etcd has restarted since the last hook.
        return dict(zip(own.client, own.http, strict=False)).get(client_url, client_url)
    return HTTP_URLS.read().get(client_url, client_url)
