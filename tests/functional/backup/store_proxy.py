"""An HTTP proxy with TLS in front of a real S3 server, which imitates other stores.

Requests are forwarded unchanged, so their signatures stay valid.
"""

import calendar
import contextlib
import dataclasses
import email.utils
import hashlib
import http.client
import http.server
import re
import ssl
import threading
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from functional import signing

_HOP = ("connection", "keep-alive", "transfer-encoding", "content-length")
_ERROR = (
    "<?xml version='1.0' encoding='UTF-8'?><Error><Code>{code}</Code><Message>{message}</Message>"
    "<RequestId>1</RequestId></Error>"
)


@dataclasses.dataclass
class Refusal:
    """An error response for one HTTP method and the keys that match a pattern."""

    method: str
    status: int
    code: str
    message: str = "no"
    key: str = ""


class StoreProxy:
    """A proxy whose attributes change all later responses.

    Attributes:
        etags: every ETag is 32 hexadecimal digits, but not an MD5.
        refusals: the requests to reject.
        ahead: seconds by which the store's clock is ahead of the real server's.
        seen: headers of all uploads, names in lower case.
        methods: the HTTP method of each request.
        versioned: uploads are answered with a version ID, as in a bucket with versioning.
        google: `Accept-Encoding` is rewritten before the signature is checked, as Google does.
        archived: a pattern for the keys that are in Glacier: they are listed, but cannot be read.
        write_once: no object can be overwritten or deleted, as under Google's retention policies.
        needs_md5: an upload without a checksum is rejected, as on AWS with Object Lock.
        hides_missing: a missing object gives 403, as on Ceph with a key for only one prefix.
    """

    def __init__(
        self,
        behind: int,
        authority: signing.Authority,
        address: tuple[str, int] = ("127.0.0.1", 0),
        *,
        tls_behind: bool = True,
    ) -> None:
        self.behind = behind
        self.etags = False
        self.refusals: list[Refusal] = []
        self.ahead = 0.0
        self.seen: list[dict[str, str]] = []
        self.methods: list[str] = []
        self.versioned = False
        self.google = False
        self.archived = ""
        self.write_once = False
        self.needs_md5 = False
        self.hides_missing = False
        self._tls_behind = tls_behind
        self._written: set[str] = set()
        self._real: dict[str, str] = {}
        self.ca = authority.pem.read_text()
        self._trust = ssl.create_default_context(cadata=self.ca)
        pair = authority.issue("store-proxy", address[0])
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(pair.cert, pair.key)
        self._server = http.server.ThreadingHTTPServer(
            address, type("Handler", (_Handler,), {"proxy": self})
        )
        self._server.daemon_threads = True
        self._server.socket = context.wrap_socket(
            self._server.socket, server_side=True, do_handshake_on_connect=False
        )
        self.port = self._server.server_address[1]
        self._thread = threading.Thread(
            target=self._server.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True
        )
        self._thread.start()

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join(5)

    def refusal(self, method: str, key: str) -> Refusal | None:
        name = key.partition("?")[0]
        if self.write_once and method in ("PUT", "DELETE") and name in self._written:
            message = "Object is subject to bucket's retention policy and cannot be overwritten"
            return Refusal(method, 403, "RetentionPolicyNotMet", message)
        if method == "PUT" and "partNumber" not in key:
            self._written.add(name)
        if method == "GET" and self._is_archived(key.partition("?")[0]):
            message = "The operation is not valid for the object's storage class"
            return Refusal(method, 403, "InvalidObjectState", message)
        fitting = (r for r in self.refusals if r.method == method and re.search(r.key, key))
        return next(fitting, None)

    def _is_archived(self, key: str) -> bool:
        return bool(self.archived and re.search(self.archived, key))

    def _with_storage_class(self, match: re.Match[bytes]) -> bytes:
        """Return an entry of a listing, with the class GLACIER if its key is archived."""
        key = re.search(rb"<Key>(.*?)</Key>", match[1])
        if not key or not self._is_archived(key[1].decode()):
            return match[0]
        rest = re.sub(rb"<StorageClass>.*?</StorageClass>", b"", match[1])
        return b"<Contents>%s<StorageClass>GLACIER</StorageClass></Contents>" % rest

    def ask(
        self, method: str, path: str, headers: dict[str, str], body: bytes
    ) -> tuple[int, list[tuple[str, str]], bytes]:
        address = "127.0.0.1", self.behind
        connection = (
            http.client.HTTPSConnection(*address, timeout=30, context=self._trust)
            if self._tls_behind
            else http.client.HTTPConnection(*address, timeout=120)
        )
        with contextlib.closing(connection):
            connection.putrequest(method, path, skip_host=True, skip_accept_encoding=True)
            for name, value in headers.items():
                connection.putheader(name, value)
            connection.endheaders(body or None)
            answer = connection.getresponse()
            return answer.status, answer.getheaders(), answer.read()

    def altered(self, name: str, value: str) -> str:
        if self.etags and name.lower() == "etag":
            return f'"{self._no_md5(value)}"'
        if self.ahead and name.lower() == "last-modified":
            moved = email.utils.parsedate_to_datetime(value).timestamp() + self.ahead
            return email.utils.formatdate(moved, usegmt=True)
        return value

    def listed(self, body: bytes) -> bytes:
        if self.etags:
            body = re.sub(
                rb"<ETag>(.*?)</ETag>",
                lambda m: b"<ETag>&#34;%s&#34;</ETag>" % self._no_md5(m[1].decode()).encode(),
                body,
            )
        if self.ahead:
            body = re.sub(rb"<LastModified>(.*?)</LastModified>", self._moved, body)
        return re.sub(rb"(?s)<Contents>(.*?)</Contents>", self._with_storage_class, body)

    def _no_md5(self, value: str) -> str:
        """Return an opaque replacement for an ETag, and remember the original."""
        real = value.replace("&#34;", "").replace("&quot;", "").strip('"')
        altered = hashlib.sha256(real.encode()).hexdigest()[:32]
        self._real[altered] = real
        return altered

    def restored(self, body: bytes) -> bytes:
        """Return a client's list of upload parts with the original ETags."""
        for altered, real in list(self._real.items()):
            body = body.replace(altered.encode(), real.encode())
        return body

    def _moved(self, match: re.Match[bytes]) -> bytes:
        then = time.strptime(match[1].decode()[:19], "%Y-%m-%dT%H:%M:%S")
        moved = time.gmtime(calendar.timegm(then) + self.ahead)
        stamp = time.strftime("%Y-%m-%dT%H:%M:%S.000Z", moved)
        return b"<LastModified>%s</LastModified>" % stamp.encode()


class _Handler(http.server.BaseHTTPRequestHandler):
    proxy: StoreProxy
    protocol_version = "HTTP/1.1"

    def answer(self) -> None:
        headers = dict(self.headers.items())
        if self.headers.get("Expect", "").lower() == "100-continue":
            headers.pop("Expect", None)
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        self.proxy.methods.append(self.command)
        if self.command == "PUT":
            self.proxy.seen.append({k.lower(): v for k, v in headers.items()})
        refused = self.proxy.refusal(self.command, self.path)
        if refused := refused or self._check_md5():
            self._refuse(refused)
            return
        if self.command == "POST":
            body = self.proxy.restored(body)
        if self.proxy.google and "Accept-Encoding" in headers:
            headers["Accept-Encoding"] += ",gzip(gfe)"
        status, given, body = self.proxy.ask(self.command, self.path, headers, body)
        if self.proxy.hides_missing and status == 404 and self._names_object():
            self._refuse(Refusal(self.command, 403, "AccessDenied"))
            return
        if self.proxy.versioned and self.command in ("PUT", "POST"):
            given.append(("x-amz-version-id", "version-1"))
        passed_on = [(n, self.proxy.altered(n, v)) for n, v in given if n.lower() not in _HOP]
        lengths = [v for n, v in given if n.lower() == "content-length"]
        if self.command == "HEAD":
            self._answer(status, [*passed_on, ("Content-Length", (lengths or ["0"])[0])], None)
            return
        kind = next((v for n, v in given if n.lower() == "content-type"), "")
        self._answer(status, passed_on, self.proxy.listed(body) if "xml" in kind else body)

    def _names_object(self) -> bool:
        return "/" in self.path.partition("?")[0].strip("/")

    def _check_md5(self) -> Refusal | None:
        checksums = ("Content-MD5", "x-amz-sdk-checksum-algorithm", "x-amz-copy-source")
        is_upload = self.command == "PUT" and self._names_object()
        if self.proxy.needs_md5 and is_upload and not any(map(self.headers.get, checksums)):
            message = "Content-MD5 is required for Put Object requests with Object Lock parameters"
            return Refusal("PUT", 400, "InvalidRequest", message)
        return None

    def _refuse(self, refusal: Refusal) -> None:
        text = _ERROR.format(code=refusal.code, message=refusal.message).encode()
        self._answer(refusal.status, [("Content-Type", "application/xml")], text)

    def _answer(self, status: int, headers: list[tuple[str, str]], body: bytes | None) -> None:
        self.send_response_only(status)
        for name, value in headers:
            self.send_header(name, value)
        if body is not None:
            self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if body and self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


for _method in ("GET", "PUT", "POST", "DELETE", "HEAD"):
    setattr(_Handler, f"do_{_method}", _Handler.answer)
