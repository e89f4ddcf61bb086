"""The requirer side of the `certificates` relation (interface tls-certificates).

The interface has two protocols. The unit sends its request in both protocols on the same endpoint.
A provider ignores the keys of the protocol that it does not speak.

The older protocol, used by EasyRSA, has only unit databags. The CA generates the private key. One
unit of the CA publishes the certificate under a key such as `etcd_0.server.cert`.

In the newer protocol, the unit publishes a signing request and keeps its private key. The CA
publishes the certificate under `certificates` in its application databag.
"""

from __future__ import annotations

import contextlib
import enum
import json
import math
import time
from collections.abc import Iterable, Mapping
from typing import Any, cast

import ops

import records
from machine import untrusted
from machine.untrusted import InputError
from relations import fields, liveness
from tls import certificate, csr, renewal

ENDPOINT = "certificates"
_MAX_CN_LENGTH = 64
_MAX_ENTRIES = 1000  # certificates or errors that a CA lists for all units of this application
_MAX_ENTRIES_BYTES = fields.get_limit("certificates")
_MAX_REASON_LENGTH = 200  # characters of a CA's reason for denying a request
_NOT_AVAILABLE = 201
"""The interface's code for a temporary error: the provider cannot reach its CA server."""


class RequestState(enum.Enum):
    """The state of this unit's certificate request."""

    NOT_RELATED = "not-related"
    WAITING = "waiting"
    READY = "ready"
    FAILED = "failed"


class Response(records.Redacted, frozen=True):
    """The CA's response to this unit's request.

    Attributes:
        message: the text for `juju status` if the state is WAITING or FAILED.
        remedy: what the operator should do, or "" if waiting is enough.
        remove_command: the command that removes the relation, if the certificate is unusable.
        cert: the PEM certificate, from its BEGIN line on. Empty unless the state is READY.
        key: its PEM private key.
        ca: the CA's PEM certificates.
    """

    REDACTED = ("key",)

    state: RequestState
    message: str = ""
    remedy: str = ""
    remove_command: str = ""
    cert: bytes = b""
    key: bytes = b""
    ca: bytes = b""


def common_name(application: str, unit: str, model_uuid: str) -> str:
    """Return a CN that is unique among all clients of the CA, such as `etcd-0-1a2b3c4d`.

    The CN has at most 64 characters (RFC 5280). It has no slash, because the CA uses the CN as a
    file name.
    """
    number = unit.rpartition("/")[2]
    tail = f"-{number}-{model_uuid[:8]}"
    return application[: _MAX_CN_LENGTH - len(tail)] + tail


class Certificates(liveness.Endpoint):
    """Typed access to the `certificates` relation during one hook."""

    NAME = ENDPOINT

    @property
    def relation_id(self) -> int | None:
        """Juju's ID of the relation, or None if there is no relation."""
        relation = self._relation
        return relation.id if relation else None

    @property
    def provider(self) -> str:
        """The provider's application name, or the endpoint's name if Juju does not report it."""
        return self.application or ENDPOINT

    def _remote_value(self, key: str) -> str:
        """Return a value of the provider's application databag, or ""."""
        relation = self._relation
        if not (relation and relation.app):
            return ""
        return fields.read_or_ignore(relation.data[relation.app], key)

    def request(
        self, common_name: str, sans: Iterable[str], request: csr.SigningRequest | None = None
    ) -> None:
        """Request a server certificate.

        The CA issues a new certificate when the set of `sans` changes. The older protocol has no
        other way to renew one; see `tls.renewal`.

        `common_name` comes from the function of that name. `request` is a signing request for the
        same names, for the newer protocol.
        """
        relation = self._relation
        if relation is None:
            return
        bag = relation.data[self._charm.unit]
        offered = self._older_response(relation)
        marker = renewal.choose_marker(_marker(bag), offered.cert if offered else b"", time.time())
        wanted = {
            "unit_name": _key_prefix(self._charm.unit.name),
            "common_name": common_name,
            "certificate_name": common_name,
            "sans": _sans((*sans, marker)),
        }
        if request is not None:
            signing = {"certificate_signing_request": request.csr.decode().strip(), "ca": False}
            wanted["certificate_signing_requests"] = json.dumps([signing])
        liveness.write(bag, wanted)

    def response(
        self, common_name: str, sans: Iterable[str], request: csr.SigningRequest | None = None
    ) -> Response:
        """Return the CA's response to this unit's certificate request.

        Pass the same arguments as to `request`. This method does not verify the certificate. The
        caller must verify it with `certificate.check_pair`, and pass any error to `rejection`.
        """
        relation = self._relation
        if relation is None:
            return Response(RequestState.NOT_RELATED)
        requested = relation.data[self._charm.unit]
        names = _sans((*sans, _marker(requested)))
        if (requested.get("common_name"), requested.get("sans")) != (common_name, names):
            return Response(
                RequestState.WAITING, f"No certificate has been requested from {self.provider} yet"
            )
        found: Response | None = None
        if request is not None and (signed := self._remote_value("certificates")):
            found = self._signed_response(signed, request)
        found = found or self._older_response(relation)
        if request is not None and (found is None or found.state is RequestState.WAITING):
            found = (
                self._error_response(self._remote_value("request_errors"), request, sans) or found
            )
        return found or Response(
            RequestState.WAITING, f"Waiting for a certificate from {self.provider}"
        )

    def has_signed(self, request: csr.SigningRequest) -> bool:
        """Return whether the CA has published a certificate for this signing request."""
        response = self._signed_response(self._remote_value("certificates"), request)
        return response is not None and response.state is RequestState.READY

    def client_ca(self) -> bytes:
        """Return the PEM of every CA that the provider sent to any unit; b"" if there is none."""
        relation = self._relation
        if relation is None:
            return b""
        found: list[bytes] = []
        for unit in relation.units:
            with contextlib.suppress(certificate.CertificateError):
                found.append(_ca_bundle(relation.data[unit]))
        entries = _entries(self._remote_value("certificates"))
        distinct = {json.dumps([e.get("chain"), e.get("ca")]): e for e in entries}
        for entry in distinct.values():
            with contextlib.suppress(certificate.CertificateError):
                found.append(_chain(entry)[1])
        return certificate.union(b"", *found)

    def client_certificates(self) -> list[bytes]:
        """Return the PEM client certificates that the provider publishes in the older protocol."""
        relation = self._relation
        found: list[Any] = []
        for bag in (relation.data[unit] for unit in relation.units) if relation else ():
            found.append(fields.read_or_ignore(bag, "client.cert"))
            for key in (key for key in bag if key.endswith(".processed_client_requests")):
                with contextlib.suppress(InputError, TypeError, KeyError):
                    pairs = untrusted.json_object(fields.read_field(bag, key), _MAX_ENTRIES_BYTES)
                    found += [pair["cert"] for pair in pairs.values()]
        return [_pem(each) for each in found if each]

    def rejection(self, error: certificate.CertificateError) -> Response:
        """Return a FAILED response that says why a certificate is unusable, and what to do."""
        remote = self.provider
        return Response(
            RequestState.FAILED,
            f"{remote} issued a certificate that cannot be used: {error}",
            remedy=f"fix {remote}",
            remove_command=f"`juju remove-relation {self._charm.app.name} {remote}`",
        )

    def _error_response(
        self, text: str, request: csr.SigningRequest, sans: Iterable[str]
    ) -> Response | None:
        """Return the CA's error for this signing request, or None if it published no error."""
        csr = request.csr.decode().split()
        error = next(
            (each.get("error") for each in _entries(text) if str(each.get("csr")).split() == csr),
            None,
        )
        if not isinstance(error, dict):
            return None
        details = cast("dict[str, Any]", error)
        remote = self.provider
        parts = [str(details[key]) for key in ("message", "reason") if details.get(key)]
        reason = ": ".join(parts) or str(details.get("name") or "no reason given")
        reason = untrusted.printable(reason, _MAX_REASON_LENGTH)
        if details.get("code") == _NOT_AVAILABLE:
            return Response(
                RequestState.WAITING, f"Waiting for {remote}, which cannot sign now: {reason}"
            )
        return Response(
            RequestState.FAILED,
            f"{remote} denied this unit's request for a certificate: {reason}",
            remedy=f"configure {remote} to sign for {', '.join(certificate.normalize_sans(sans))}",
        )

    def _older_response(self, relation: ops.Relation) -> Response | None:
        """Return the best response in the older protocol from any provider unit, or None."""
        units = sorted(relation.units, key=lambda unit: unit.name)
        responses = [each for unit in units if (each := self._unit_response(relation.data[unit]))]
        if ready := [each for each in responses if each.state is RequestState.READY]:
            return _newest(ready)
        return next(iter(responses), None)

    def _unit_response(self, bag: Mapping[str, str]) -> Response | None:
        """Return the older protocol's response in a provider unit's databag, or None."""
        name = _key_prefix(self._charm.unit.name)
        keys = (f"{name}.server.cert", f"{name}.server.key", "ca")
        if not all(map(bag.get, keys)):
            return None
        try:
            (cert, key) = _read_pems(bag, *keys[:2])
            ca = _ca_bundle(bag)
        except certificate.CertificateError as error:
            return self.rejection(error)
        return self._ready(certificate.strip_preamble(cert), certificate.strip_preamble(key), ca)

    def _ready(self, cert: bytes, key: bytes, ca: bytes) -> Response:
        """Return a READY response, or a FAILED one if a part is empty."""
        for what, pem in (("certificate", cert), ("private key", key), ("CA certificate", ca)):
            if not pem:
                return self.rejection(certificate.CertificateError(f"the {what} is not PEM"))
        return Response(RequestState.READY, cert=cert, key=key, ca=ca)

    def _signed_response(self, text: str, request: csr.SigningRequest) -> Response | None:
        """Return the response to this signing request, or None if there is none yet."""
        csr = request.csr.decode().split()
        revoked = False
        for entry in _entries(text):
            if str(entry.get("certificate_signing_request", "")).split() != csr:
                continue
            if entry.get("revoked"):
                revoked = True
                continue
            try:
                cert, ca = _chain(entry)
            except certificate.CertificateError as error:
                return self.rejection(error)
            return self._ready(cert, request.key, ca)
        remote = self.provider
        message = f"Waiting for a new certificate from {remote}, which revoked the previous one"
        return Response(RequestState.WAITING, message) if revoked else None


def _newest(responses: list[Response]) -> Response:
    """Return the response with the newest certificate.

    The units of a CA application can publish different certificates, because a unit that is down
    keeps its old databag.
    """
    if len({each.cert for each in responses}) == 1:
        return responses[0]

    def valid_from(response: Response) -> float:
        with contextlib.suppress(certificate.CertificateError):
            return certificate.validity(response.cert)[0]
        return -math.inf

    return max(responses, key=valid_from)


def _entries(text: str) -> list[dict[str, Any]]:
    """Parse a JSON list of certificates or errors from a provider. Return [] if malformed."""
    try:
        raw = untrusted.json_list(text or "[]", _MAX_ENTRIES, _MAX_ENTRIES_BYTES)
    except InputError:
        return []
    return [cast("dict[str, Any]", each) for each in raw if isinstance(each, dict)]


def _chain(entry: Mapping[str, Any]) -> tuple[bytes, bytes]:
    """Return two PEM bundles from a provider's entry: the certificate chain, and the CAs to trust.

    The chain is the certificate followed by its intermediates. A bundle that the entry lacks is
    b"".

    Raises:
        certificate.CertificateError: the entry is malformed or too large.
    """
    raw = entry.get("chain")
    chain = cast("list[Any]", raw) if isinstance(raw, list) else []
    issuers = certificate.checked_ca_bundle(
        *(str(each).encode(errors="replace") for each in chain)
    )
    cert = certificate.bundle(_pem(entry.get("certificate")))
    ca = certificate.checked_ca_bundle(_pem(entry.get("ca")))
    if not cert or not ca:
        return cert, ca
    leaf = certificate.split(cert)[0]
    others = [each for each in certificate.split(issuers) if each != leaf]
    trusted = set(certificate.split(ca))
    intermediates = [each for each in others if each not in trusted]
    return certificate.bundle(cert, *intermediates), certificate.bundle(ca, *others)


def _pem(value: Any) -> bytes:
    return str(value or "").encode(errors="replace")[: certificate.MAX_PEM_BYTES]


def _key_prefix(unit: str) -> str:
    """Return a unit's name as it appears in databag keys: `etcd/0` becomes `etcd_0`."""
    return unit.replace("/", "_")


def _marker(bag: Mapping[str, str]) -> str:
    """Return the renewal marker in this unit's published request, or ""."""
    found = renewal.MARKER.search(bag.get("sans", ""))
    return found[0] if found else ""


def _sans(sans: Iterable[str]) -> str:
    return json.dumps(certificate.normalize_sans(sans))


def _ca_bundle(bag: Mapping[str, str]) -> bytes:
    """Return the PEM bundle of a databag's `ca` and `chain`, or b"" if it has neither.

    Raises:
        certificate.CertificateError: a certificate in the bundle cannot be used.
    """
    return certificate.checked_ca_bundle(*_read_pems(bag, "ca", "chain"))


def _read_pems(bag: Mapping[str, str], *keys: str) -> list[bytes]:
    """Return fields of a databag. Raise `certificate.CertificateError` if one is too long."""
    try:
        return [_pem(fields.read_field(bag, key)) for key in keys]
    except InputError as error:
        raise certificate.CertificateError(str(error)) from error
