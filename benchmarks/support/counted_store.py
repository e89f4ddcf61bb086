"""A minimal S3 server on loopback that counts requests and bytes.

It keeps the objects in memory, checks no signature, and lists them as S3 does, in pages of 1,000.
"""

from __future__ import annotations  # `week_archive` runs this on a unit.

import collections
import contextlib
import email.utils
import http.server
import threading
import time
import urllib.parse
from typing import TYPE_CHECKING

from backup.remote import rclone, settings

if TYPE_CHECKING:
    from collections.abc import Iterator

BYTES = "bytes"
_PAGE = 1000
_ETAG = f'"{"0" * 32}-1"'  # like that of a multipart upload, which is no checksum


class Store(http.server.ThreadingHTTPServer):
    """One bucket.

    Attributes:
        objects: the content and the Unix time of each object, by key.
        totals: the requests by kind, and the `BYTES` of both directions with their HTTP headers.
    """

    request_queue_size = 64

    def __init__(self, port: int = 0) -> None:
        super().__init__(("127.0.0.1", port), _Handler)
        self.objects: dict[str, tuple[bytes, float]] = {}
        self.totals = collections.Counter[str]()
        self.lock = threading.Lock()
        endpoint = f"http://127.0.0.1:{self.server_address[1]}"
        s3 = settings.S3Settings(
            bucket="backups", access_key="any", secret_key="any", endpoint=endpoint
        )
        self.remote = rclone.Remote(settings.from_s3(s3))

    def list_page(self, query: dict[str, str]) -> bytes:
        """Return the response to ListObjects or ListMultipartUploads."""
        if "uploads" in query:
            return b"<Result><IsTruncated>false</IsTruncated></Result>"
        prefix, after = query.get("prefix", ""), query.get("marker", "")
        keys = [key for key in self.objects if key.startswith(prefix)]
        if query.get("delimiter"):
            keys = {key[: key.find("/", len(prefix)) + 1 or None] for key in keys}
        rest = sorted(key for key in keys if key > after)
        more = f"<NextMarker>{rest[_PAGE - 1]}</NextMarker>" if len(rest) > _PAGE else ""
        return (
            f"<ListBucketResult><IsTruncated>{str(bool(more)).lower()}</IsTruncated>{more}"
            f"{''.join(map(self._describe, rest[:_PAGE]))}</ListBucketResult>"
        ).encode()

    def _describe(self, key: str) -> str:
        if key.endswith("/"):
            return f"<CommonPrefixes><Prefix>{key}</Prefix></CommonPrefixes>"
        content, at = self.objects[key]
        stamp = time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(at))
        return (
            f"<Contents><Key>{key}</Key><LastModified>{stamp}</LastModified><ETag>{_ETAG}</ETag>"
            f"<Size>{len(content)}</Size><StorageClass>STANDARD</StorageClass></Contents>"
        )


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def _respond(self) -> None:
        store, url = self.server, urllib.parse.urlsplit(self.path)
        assert isinstance(store, Store)
        key = urllib.parse.unquote(url.path[1:].partition("/")[2])
        sent = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        kind, status, body, at = self.command if key else "LIST", "200 OK", b"", time.time()
        with store.lock:
            if kind == "LIST":
                query = urllib.parse.parse_qsl(url.query, keep_blank_values=True)
                body = store.list_page(dict(query))
            elif kind == "PUT":
                store.objects[key] = sent, at
            elif kind == "DELETE":
                store.objects.pop(key, None)
            elif key in store.objects:
                body, at = store.objects[key]
            else:
                status = "404 Not Found"
            response = (
                f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\nETag: {_ETAG}\r\n"
                f"Last-Modified: {email.utils.formatdate(at, usegmt=True)}\r\n\r\n"
            ).encode() + (b"" if kind == "HEAD" else body)
            request = len(self.requestline) + len(str(self.headers)) + len(sent)
            store.totals.update({kind: 1, BYTES: request + len(response)})
        self.wfile.write(response)

    do_GET = do_HEAD = do_PUT = do_DELETE = _respond  # noqa: N815


@contextlib.contextmanager
def serve(port: int = 0) -> Iterator[Store]:
    """Run the server, by default on a free port."""
    with Store(port) as store:
        threading.Thread(target=store.serve_forever, daemon=True).start()
        try:
            yield store
        finally:
            store.shutdown()
