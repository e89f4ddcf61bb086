"""A stand-in for Charmhub, its upload server and Ubuntu One, as far as Charmcraft uses them.

It accepts any password. Like Charmhub, it rejects an unregistered name, a token for another charm,
a charm that it already has, an undeclared resource, and a release that lacks a resource.
"""

import base64
import contextlib
import dataclasses
import email
import hashlib
import http.server
import io
import json
import re
import secrets
import threading
import zipfile
from collections.abc import Generator
from typing import Any

import yaml

_TIME = "2027-01-01T00:00:00Z"


class RefusedError(Exception):
    """Has the HTTP status and the message of a refusal."""


@dataclasses.dataclass(frozen=True)
class Revision:
    """An uploaded charm."""

    digest: str
    version: str
    base: dict[str, str]
    resources: frozenset[str]


@dataclasses.dataclass
class Charm:
    """A registered name. Revision N of the charm or of a resource has the index N - 1.

    Attributes:
        channels: for each channel, the released revisions and the revisions of their resources.
    """

    revisions: list[Revision] = dataclasses.field(default_factory=list)
    resources: dict[str, list[bytes]] = dataclasses.field(default_factory=dict)
    channels: dict[str, dict[int, dict[str, int]]] = dataclasses.field(default_factory=dict)


class Store:
    """The state of the store, and its response to each request.

    Attributes:
        tokens: the request that each token was issued for.
        outage: a pattern of the paths that are refused.
        rejection: if set, the reason for rejecting every charm.
    """

    def __init__(self) -> None:
        self.charms: dict[str, Charm] = {}
        self.tokens: dict[str, dict[str, Any]] = {}
        self.outage = self.rejection = ""
        self._login: dict[str, Any] = {}
        self._uploads: dict[str, bytes] = {}
        self._reviews: dict[str, dict[str, Any]] = {}

    def respond(self, method: str, path: str, token: str, body: Any) -> Any:
        """Return the JSON response to a request, or raise `RefusedError`."""
        if self.outage and re.search(self.outage, path):
            raise RefusedError(403, "The store is closed for maintenance.")
        match method, path.strip("/").split("/"):
            case "POST", ["v1", "tokens", "usso"]:
                self._login = body
                return {"macaroon": _make_macaroon()}
            case "POST", ["api", "v2", "tokens", "discharge"]:
                return {"discharge_macaroon": _make_macaroon()}
            case "POST", ["v1", "tokens", "usso", "exchange"]:
                self.tokens[new := secrets.token_urlsafe()] = self._login
                return {"macaroon": new}
            case "POST", ["v1", "charm", "libraries", "bulk"] if not body:
                return {"libraries": []}
        if token not in self.tokens:
            raise RefusedError(401, "The credentials are not valid.")
        return self._respond_to_publisher(method, path, self.tokens[token], body)

    def _respond_to_publisher(self, method: str, path: str, login: Any, body: Any) -> Any:
        match method, path.strip("/").split("/"):
            case "GET", ["v1", "tokens", "whoami"]:
                return {"account": {"username": "publisher"}}
            case "POST", ["v1", "charm"] if not login.get("packages"):
                self.charms[body["name"]] = Charm()
                return {"id": body["name"]}
            case "POST", ["unscanned-upload"]:
                self._uploads[upload := secrets.token_hex()] = body
                return {"successful": True, "upload_id": upload}
            case "GET", ["reviews", upload]:
                return {"revisions": [self._reviews[upload]]}
            case _, ["v1", "charm", name, *rest]:
                allowed = [each["name"] for each in login.get("packages", [])] or self.charms
                if name not in self.charms or name not in allowed:
                    raise RefusedError(403, f"No permission for {name}.")
                return self._respond_for_charm(method, rest, name, body)
        raise RefusedError(404, f"The stand-in does not know {method} {path} with {body}.")

    def _respond_for_charm(self, method: str, path: list[str], name: str, body: Any) -> Any:
        charm = self.charms[name]
        match method, path:
            case "POST", ["revisions"]:
                review = self._add_revision(name, self._uploads[body["upload-id"]])
            case "POST", ["resources", resource, "revisions"]:
                review = _add_resource(charm, resource, self._uploads[body["upload-id"]])
            case "POST", ["releases"]:
                return {"released": [_release(charm, request) for request in body]}
            case "GET", ["releases"]:
                return _list_releases(charm)
            case _:
                raise RefusedError(404, f"The stand-in does not know {method} {path}.")
        self._reviews[body["upload-id"]] = review
        return {"status-url": f"/reviews/{body['upload-id']}"}

    def _add_revision(self, name: str, file: bytes) -> dict[str, Any]:
        with zipfile.ZipFile(io.BytesIO(file)) as archive:
            metadata = yaml.safe_load(archive.read("metadata.yaml"))
            (base,) = yaml.safe_load(archive.read("manifest.yaml"))["bases"]
            version = archive.read("version").decode().strip()
        if self.rejection or metadata["name"] != name:
            return _reject(self.rejection or "The name in metadata.yaml differs.")
        (base["architecture"],) = base.pop("architectures")
        digest, revisions = hashlib.sha3_384(file).hexdigest(), self.charms[name].revisions
        for number, known in enumerate(revisions, 1):
            if known.digest == digest:
                return _reject(f"Duplicate upload. Revision of the existing package is: {number}")
        revisions.append(Revision(digest, version, base, frozenset(metadata["resources"])))
        return _approve(len(revisions))


def _approve(revision: int) -> dict[str, Any]:
    return {"status": "approved", "revision": revision, "errors": None}


def _reject(message: str) -> dict[str, Any]:
    errors = [{"code": "review-error", "message": message}]
    return {"status": "rejected", "revision": None, "errors": errors}


def _add_resource(charm: Charm, name: str, file: bytes) -> dict[str, Any]:
    if not any(name in revision.resources for revision in charm.revisions):
        raise RefusedError(404, f"No revision declares the resource {name}.")
    files = charm.resources.setdefault(name, [])
    if file not in files:
        files.append(file)
    return _approve(files.index(file) + 1)


def _release(charm: Charm, request: dict[str, Any]) -> dict[str, Any]:
    revision = charm.revisions[request["revision"] - 1]
    resources = {each["name"]: each["revision"] for each in request["resources"]}
    for name in revision.resources:
        if not 0 < resources.get(name, 0) <= len(charm.resources.get(name, [])):
            raise RefusedError(400, f"The resource {name} has no such revision.")
    channel = f"latest/{request['channel'].removeprefix('latest/')}"
    others = {
        number: attached
        for number, attached in charm.channels.get(channel, {}).items()
        if charm.revisions[number - 1].base != revision.base
    }
    charm.channels[channel] = others | {request["revision"]: resources}
    return request


def _list_releases(charm: Charm) -> dict[str, Any]:
    released = [
        {
            "channel": channel,
            "revision": number,
            "base": charm.revisions[number - 1].base,
            "resources": [{"name": k, "revision": v, "type": "file"} for k, v in used.items()],
            "when": _TIME,
        }
        for channel, numbers in charm.channels.items()
        for number, used in numbers.items()
    ]
    revisions = [
        {
            "revision": number,
            "version": revision.version,
            "bases": [revision.base],
            "status": "released",
            "created-at": _TIME,
        }
        for number, revision in enumerate(charm.revisions, 1)
    ]
    return {"channel-map": released, "revisions": revisions, "package": {"channels": []}}


def _make_macaroon() -> str:
    """Return a macaroon in format 1, with a caveat for a third party. Its signature is random."""
    fields = dict.fromkeys(("location", "identifier", "cid", "vid", "cl"), b"stand-in")
    fields["signature"] = secrets.token_bytes(32)
    lines = [b"%s %s\n" % (key.encode(), value) for key, value in fields.items()]
    return base64.urlsafe_b64encode(b"".join(b"%04x%s" % (len(x) + 4, x) for x in lines)).decode()


@contextlib.contextmanager
def serve(store: Store) -> Generator[dict[str, str]]:
    """Serve a store on loopback. Yield the variables that replace all of Charmcraft's servers."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def handle_request(self) -> None:
            token = self.headers.get("Authorization", "").removeprefix("Macaroon ")
            try:
                status, result = 200, store.respond(self.command, self.path, token, self.read())
            except RefusedError as error:
                status, message = error.args
                result = {"error-list": [{"code": "refused", "message": message}]}
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(result).encode())

        def read(self) -> Any:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if self.headers.get_content_maintype() != "multipart":
                return json.loads(body or "null")
            header = f"Content-Type: {self.headers['Content-Type']}\r\n\r\n".encode()
            return email.message_from_bytes(header + body).get_payload(0).get_payload(decode=True)

        do_GET = do_POST = handle_request  # noqa: N815

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        servers = ("STORE_API", "UPLOAD", "REGISTRY", "STORE_SSO")
        url = f"http://127.0.0.1:{server.server_port}"
        try:
            yield {f"CHARMCRAFT_{name}_URL": url for name in servers}
        finally:
            server.shutdown()
            thread.join()
