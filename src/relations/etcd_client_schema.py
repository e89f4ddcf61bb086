"""The databag formats of the `etcd_client` interface, in its versions 0 and 1.

The requirer chooses the version. Version 0 has one request, in top-level keys. Version 1 has a
JSON list of requests, and the provider answers with a list that is matched to it by request ID.
"""

from __future__ import annotations

import hashlib
import json
import re
from typing import TYPE_CHECKING, Any, cast

import msgspec

from machine import untrusted
from machine.untrusted import InputError
from relations.fields import read_field

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from cluster.access.model import Rejection

MAX_REQUESTS = 16  # on one relation
_MAX_SALT = 256  # characters
_PREFIX_KEYS = ("resource", "prefix", "database", "subject", "topic", "index", "plugin-url")
_REQUEST_ID = re.compile(r"[A-Za-z0-9]{1,64}")
SECRET_GROUPS = {"user": ("username", "uris"), "tls": ("tls", "tls-ca")}
"""The fields of an answer that may go into each Juju secret."""
_SECRET_FIELDS = frozenset(field for fields in SECRET_GROUPS.values() for field in fields)


class RawRequest(msgspec.Struct, frozen=True):
    """A request as the application wrote it.

    Attributes:
        id: its ID, or "" in version 0.
        salt: in version 1, a random value that the answer must repeat.
        secret: the URI of the secret with the client certificate, or "".
        inline_certificate: the certificate itself, possibly encrypted, or "". An application in
            another model uses this field, because Juju does not let it share a secret with etcd.
        secret_fields: the fields of the answer that must be in secrets.
    """

    id: str
    prefix: str
    salt: str = ""
    secret: str = ""
    inline_certificate: str = ""
    secret_fields: frozenset[str] = _SECRET_FIELDS


class Answer(msgspec.Struct, frozen=True):
    """A complete answer to one request.

    Attributes:
        prefix: the granted prefix.
        fingerprint: the SHA-256 of the client certificate that every member now accepts.
        ca: the CAs that verify the servers, as PEM.
    """

    prefix: str
    username: str
    fingerprint: str
    urls: tuple[str, ...]
    ca: str
    version: str

    @property
    def endpoints(self) -> str:
        """The client URLs in the format of the field `endpoints`."""
        return ",".join(url.removeprefix("https://") for url in self.urls)


def is_v1(bag: Mapping[str, str]) -> bool:
    """Return whether the requirer's databag uses version 1."""
    return bag.get("version") == "v1"


def parse_requests(bag: Mapping[str, str]) -> list[RawRequest]:
    """Return the requests in the requirer's application databag.

    Raises:
        InputError: the databag is malformed. The message says how.
    """
    if is_v1(bag):
        return _parse_v1(read_field(bag, "requests") or "[]")
    if bag.get("version", "v0") != "v0":
        raise InputError("only versions v0 and v1 of the interface are supported")
    if not bag.get("prefix"):
        return []
    listed = untrusted.json_list(read_field(bag, "requested-secrets") or "[]", 100)
    return [
        RawRequest(
            "",
            read_field(bag, "prefix"),
            secret=read_field(bag, "secret-mtls"),
            inline_certificate=read_field(bag, "mtls-cert"),
            secret_fields=frozenset(field for field in _SECRET_FIELDS if field in listed),
        )
    ]


def _parse_v1(text: str) -> list[RawRequest]:
    requests: dict[str, RawRequest] = {}
    for item in untrusted.json_list(text, MAX_REQUESTS):
        if not isinstance(item, dict):
            raise InputError("each request must be a JSON object")
        fields = cast("dict[str, Any]", item)
        prefix = next(filter(None, (_text(fields, key) for key in _PREFIX_KEYS)), "")
        salt = _text(fields, "salt")
        derived = hashlib.sha256(f"{prefix}:{salt}".encode(errors="replace")).hexdigest()[:16]
        request_id = _text(fields, "request-id") or derived
        if not _REQUEST_ID.fullmatch(request_id) or request_id in requests:
            raise InputError("each request-id must be unique, with 1 to 64 letters and digits")
        # The provider's field `data` is keyed by request ID, but reserves the key "status" for
        # rejections that no longer apply.
        if request_id == "status":
            raise InputError("request-id must not be the word status")
        if len(salt) > _MAX_SALT:
            raise InputError(f"salt must have at most {_MAX_SALT} characters")
        requests[request_id] = RawRequest(
            request_id, prefix, salt, _text(fields, "secret-mtls"), _text(fields, "mtls-cert")
        )
    return list(requests.values())


def _text(fields: Mapping[str, Any], key: str) -> str:
    value = fields.get(key)
    if value is not None and not isinstance(value, str):
        raise InputError(f"{key} must be a string")
    return value or ""


def split_answer(
    request: RawRequest, answer: Answer
) -> tuple[dict[str, str], dict[str, dict[str, str]]]:
    """Split an answer into the fields for the databag and the fields for Juju secrets.

    The second result maps each group in `SECRET_GROUPS` that is used to its secret's content.

    The field `mtls-cert-sha256` is this charm's addition to the interface. It names the client
    certificate that every member accepts. After a renewal, the change of this field gives the
    application a `secret-changed` event at the right time to switch to the new certificate.
    """
    values = {
        "username": answer.username,
        "uris": ",".join(answer.urls),
        "tls": "true" if request.id else "True",
        "tls-ca": answer.ca,
    }
    plain = {
        "endpoints": answer.endpoints,
        "version": answer.version,
        **{field: value for field, value in values.items() if field not in request.secret_fields},
    }
    if request.id:
        plain |= {"resource": answer.prefix, "request-id": request.id, "salt": request.salt}
    else:
        plain["prefix"] = answer.prefix
    secrets = {
        group: content
        for group, fields in SECRET_GROUPS.items()
        if (
            content := {field: values[field] for field in fields if field in request.secret_fields}
        )
    }
    secrets.get("user", plain)["mtls-cert-sha256"] = answer.fingerprint
    return plain, secrets


def encode_answers(answers: Sequence[Mapping[str, str]], *, v1: bool) -> dict[str, str]:
    """Return the provider's databag for a relation's answers.

    In version 1, the field `data` must repeat every answered request. Otherwise the requirer's
    library raises an exception, and the requirer's hook fails.
    """
    if not v1:
        return dict(answers[0]) if answers else {}
    echoed = {
        answer["request-id"]: {key: answer[key] for key in ("resource", "request-id", "salt")}
        for answer in answers
    }
    return {
        "version": "v1",
        "requests": json.dumps(list(answers), sort_keys=True),
        "data": json.dumps(echoed, sort_keys=True),
    }


def decode_answers(bag: Mapping[str, str]) -> dict[str, dict[str, str]]:
    """Return the answers in the provider's own databag, by request ID."""
    if "requests" not in bag:
        return {"": dict(bag)} if "endpoints" in bag else {}
    try:
        return {answer["request-id"]: answer for answer in json.loads(bag["requests"])}
    except (ValueError, TypeError, KeyError):
        return {}


def decode_handled(unit_bag: Mapping[str, str], request_id: str) -> dict[str, Any]:
    """Return the answer that a unit of the application last handled, or {} if it reports none.

    The requirer's library stores each answer in its unit's field `data`, in the hook in which it
    emits the event for that answer. Juju stores the field only if that hook succeeds.
    """
    try:
        data = untrusted.json_object(read_field(unit_bag, "data"))
    except InputError:
        return {}
    handled = data.get(request_id) if request_id else data
    return cast("dict[str, Any]", handled) if isinstance(handled, dict) else {}


def add_rejections(
    bag: Mapping[str, str], rejections: Iterable[Rejection], published: Mapping[str, str]
) -> dict[str, str]:
    """Return the provider's databag with the rejections in its `status` field.

    In version 1, the requirer's library emits `status_resolved` only for a status code that is in
    the databag's field `data` and not in its field `status`. So when a rejection no longer
    applies, its entry moves from `status` to `data`.

    Args:
        bag: the new databag, with the answers.
        rejections: the rejections that apply now.
        published: the databag as the previous hook left it.
    """
    entries = _status_entries(rejections)
    result = {**bag, "status": json.dumps(list(entries.values())) if entries else ""}
    if "data" in bag:
        ended = {k: v for k, v in _published_entries(published).items() if k not in entries}
        data = {k: v for k, v in json.loads(bag["data"]).items() if k != "status"}
        result["data"] = json.dumps(data | ({"status": ended} if ended else {}), sort_keys=True)
    return result


def _status_entries(rejections: Iterable[Rejection]) -> dict[str, dict[str, Any]]:
    """Merge the rejections by code, because a requirer keeps only one entry for each code."""
    by_code: dict[int, list[Rejection]] = {}
    for rejection in dict.fromkeys(rejections):
        by_code.setdefault(int(rejection.code), []).append(rejection)
    return {
        str(code): {
            "code": code,
            "message": "; ".join(each.message for each in group),
            "resolution": group[0].resolution,
        }
        for code, group in sorted(by_code.items())
    }


def _published_entries(bag: Mapping[str, str]) -> dict[str, dict[str, Any]]:
    """Map each status code in the provider's databag to its current or resolved rejection."""
    try:
        current = {str(entry["code"]): entry for entry in json.loads(bag.get("status", "[]"))}
        return json.loads(bag.get("data", "{}")).get("status", {}) | current
    except (ValueError, TypeError, KeyError, AttributeError):
        return {}
