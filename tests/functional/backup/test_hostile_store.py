"""A local S3 server that returns malformed listings and oversized objects."""

import contextlib
import http.server
import threading
import time
import urllib.parse
from typing import TYPE_CHECKING

import pytest

from backup.catalog.repository import Catalog
from backup.remote import objects, rclone
from backup.remote import settings as remote_settings
from backup.remote.error_map import RemoteError
from backup.remote.settings import S3Settings
from support import memory_store
from support.any_record import replace

if TYPE_CHECKING:
    import pathlib

    from backup.catalog.manifest import Manifest

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("also_debian_rclone")]

ID = "20261121T020849Z-g1-r7-abcdef"
MANIFEST = memory_store.manifest(1_795_000_000.0, 7, bytes(1000), id=ID, file=f"{ID}.db")
ENDLESS = None
"""The body of an endless object."""
OTHER = ID.replace("abcdef", "0{:05}")


class Store:
    """Objects by name. The listing may report other sizes."""

    def __init__(self) -> None:
        self.objects: dict[str, bytes | None] = {}
        self.sizes: dict[str, int] = {}
        self.sent = 0
        store = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def log_message(self, format: str, *args: object) -> None:  # noqa: A002
                pass

            def do_HEAD(self) -> None:
                self.answer(body=False)

            def do_GET(self) -> None:
                self.answer(body=True)

            def answer(self, *, body: bool) -> None:
                split = urllib.parse.urlsplit(self.path)
                name = urllib.parse.unquote(split.path).removeprefix("/bucket").strip("/")
                if not name:
                    self.page(store.listing(urllib.parse.parse_qs(split.query)))
                elif name not in store.objects:
                    self.send_response(404)
                    self.send_header("Content-Length", "0")
                    self.end_headers()
                else:
                    self.object(name, body=body)

            def page(self, text: str) -> None:
                self.send_response(200)
                self.send_header("Content-Type", "application/xml")
                self.send_header("Content-Length", str(len(text.encode())))
                self.end_headers()
                self.wfile.write(text.encode())

            def object(self, name: str, *, body: bool) -> None:
                content = store.objects[name]
                self.send_response(200)
                self.send_header("Last-Modified", "Sat, 21 Nov 2026 02:08:49 GMT")
                self.send_header("ETag", '"0"')
                if content is not None or not body:
                    self.send_header("Content-Length", str(store.size(name)))
                else:
                    self.send_header("Connection", "close")
                    self.close_connection = True
                self.end_headers()
                with contextlib.suppress(OSError):
                    while body:
                        self.wfile.write(content if content is not None else b"[" * 65536)
                        store.sent += 65536
                        if content is not None:
                            break

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.daemon_threads = True
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def size(self, name: str) -> int:
        content = self.objects[name]
        return self.sizes.get(name, len(content) if content is not None else 1000)

    def listing(self, asked: dict[str, list[str]]) -> str:
        prefix = asked.get("prefix", [""])[0]
        found = "".join(
            f"<Contents><Key>{name}</Key><Size>{self.size(name)}</Size><ETag>0</ETag>"
            "<LastModified>2026-11-21T02:08:49.000Z</LastModified></Contents>"
            for name in sorted(self.objects)
            if name.startswith(prefix)
        )
        return (
            '<?xml version="1.0"?><ListBucketResult><Name>bucket</Name><IsTruncated>false'
            f"</IsTruncated><Prefix>{prefix}</Prefix>{found}</ListBucketResult>"
        )

    @property
    def remote(self) -> rclone.Remote:
        port = self.server.server_address[1]
        return rclone.Remote(
            remote_settings.from_s3(
                S3Settings("bucket", "a" * 8, "b" * 8, endpoint=f"http://127.0.0.1:{port}")
            )
        )

    def add(self, manifest: Manifest) -> None:
        self.objects[f"here/snapshots/{manifest.file}"] = b"x" * manifest.stored_size
        self.objects[f"here/snapshots/{manifest.id}.json"] = manifest.to_json().encode()


@pytest.fixture
def store():
    made = Store()
    made.add(MANIFEST)
    yield made
    made.server.shutdown()
    made.server.server_close()


def named(number: int) -> str:
    return f"here/snapshots/{OTHER.format(number)}.json"


def test_backups_are_listed_despite_malformed_objects(store, tmp_path: pathlib.Path):
    """Covers deep nesting, impossible dates, invalid numbers and binary data."""
    good = MANIFEST.to_json()
    odd = [
        b"[" * 200_000,
        b'{"a":' * 30_000 + b"1" + b"}" * 30_000,
        good.replace("1795000000.0", "1e18").encode(),
        good.replace("1795000000.0", "NaN").encode(),
        good.replace('"revision": 7', '"revision": ' + "9" * 5000).encode(),
        good.replace('"t"', '"\\u001b[31m"').encode(),
        b"\xff" * 1000,
        b"",
    ]
    for number, content in enumerate(odd):
        store.objects[named(number)] = content
    store.objects["here/snapshots/\u202e\u0085odd"] = b"x"
    began = time.monotonic()
    listing = Catalog(store.remote, "here", tmp_path / "cache").read()
    assert time.monotonic() - began < 60
    assert listing.manifests == (MANIFEST,)
    assert len(listing.problems) == len(odd) + 1
    assert all(problem.isprintable() and len(problem) < 300 for problem in listing.problems)


def test_endless_manifests_do_not_fill_the_disk(store, tmp_path: pathlib.Path):
    for number in range(2):
        store.objects[named(number)] = ENDLESS
    listing = Catalog(store.remote, "here", tmp_path / "cache").read()
    assert listing.manifests == (MANIFEST,)
    assert any("cannot be read" in problem for problem in listing.problems)
    assert sum(path.stat().st_size for path in (tmp_path / "cache").iterdir()) < 2**20


def test_download_of_endless_snapshot_stops_at_declared_size(store, tmp_path: pathlib.Path):
    store.objects[f"here/snapshots/{MANIFEST.file}"] = ENDLESS
    backups = Catalog(store.remote, "here")
    with pytest.raises(RemoteError):
        backups.get(MANIFEST, tmp_path / "got")
    assert sum(path.stat().st_size for path in tmp_path.iterdir()) <= 1001
    assert store.sent < 64 * 2**20


def test_single_endless_manifest_is_rejected(store):
    store.objects[f"here/snapshots/{MANIFEST.id}.json"] = ENDLESS
    with pytest.raises(RemoteError, match="is invalid"):
        Catalog(store.remote, "here").manifest(MANIFEST.id)


def test_oversized_listing_is_rejected(store, monkeypatch):
    monkeypatch.setattr(objects, "_MAX_LISTING", 10_000)
    for number in range(100):
        store.objects[named(number)] = replace(MANIFEST).to_json().encode()
    with pytest.raises(RemoteError, match="more than 10000 bytes"):
        store.remote.list("here")
