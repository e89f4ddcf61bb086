"""Turns the requests on the `etcd-client` endpoint into the access policy's input."""

from __future__ import annotations

import functools
import time
from typing import TYPE_CHECKING

from cluster.access.model import AccessRequest, ClientCertificate, Refusal, Rejection
from etcd.server import config as etcd_config
from hook.certificates import operator_clients
from machine.untrusted import InputError
from relations.etcd_client import CrossModelError, LostKeyError
from tls import certificate, pinning
from tls.certificate import CertificateError

if TYPE_CHECKING:
    from cluster.access.model import Trust
    from hook.context.unit import Node
    from relations.etcd_client import ClientRelation
    from relations.etcd_client_schema import RawRequest
    from tls.ca import CA


def certificate_rejection(message: str) -> Rejection:
    """Return the rejection of a request whose certificate is unusable."""
    return Rejection(
        Refusal.CERTIFICATE, message, "Give the application a valid client certificate"
    )


def malformed_rejection(error: InputError) -> Rejection:
    """Return the rejection of a relation whose databag cannot be parsed."""
    message = f"the request is malformed: {error}"
    return Rejection(Refusal.MALFORMED, message, "Check the application's relation data")


class RequestReader:
    """Reads and checks each request's certificate. One instance serves one hook.

    It runs on the leader. `trust` holds the client certificates that are already pinned, which
    means trusted individually.
    """

    def __init__(self, node: Node, trust: Trust):
        self._node = node
        self._trust = trust

    def read(self, relation: ClientRelation, raw: RawRequest) -> AccessRequest:
        """Return a request with its certificate, or with the reason why that is unusable.

        Raises:
            PeerError: the cluster's CAs cannot be read.
        """
        try:
            pem = relation.certificate(raw)
            checked = self._check(pem) if pem.strip() else None
            return AccessRequest(relation.id, raw.id, raw.prefix, checked)
        except CrossModelError as error:
            resolution = "Deploy the application in etcd's model, or use one that speaks version 1"
            rejection = Rejection(Refusal.CERTIFICATE, str(error), resolution)
        except LostKeyError as error:
            resolution = f"Run `juju remove-relation {relation.id}`, then integrate it again"
            rejection = Rejection(Refusal.CERTIFICATE, str(error), resolution)
        except (InputError, CertificateError) as error:
            rejection = certificate_rejection(str(error))
        return AccessRequest(relation.id, raw.id, raw.prefix, None, rejection)

    def _check(self, pem: bytes) -> ClientCertificate:
        leaf = pinning.check_leaf(pem, time.time())
        if leaf.serial in self._revoked:
            raise CertificateError("the client certificate has been revoked")
        if leaf.subject in self._ca_subjects:
            raise CertificateError(
                "the client certificate has the name of one of the cluster's CAs"
            )
        fingerprint = certificate.fingerprint(leaf.pem)
        issued = leaf.serial in self._issued and certificate.is_signed_by(
            leaf.pem, self._client_ca.ca
        )
        if certificate.is_signed_by(pem, self._lasting_cas):
            return ClientCertificate(leaf.common_name, fingerprint, issued_by_operator=issued)
        pin = self._trust.pins.get(fingerprint)
        trust_pem = pin.pem if pin else leaf.trust_pem().decode()
        return ClientCertificate(leaf.common_name, fingerprint, trust_pem, leaf.name_bytes, issued)

    @functools.cached_property
    def _client_ca(self) -> CA:
        return self._node.peers.require_authorities().client

    @functools.cached_property
    def _lasting_cas(self) -> bytes:
        """The CAs whose client certificates etcd trusts, except a CA that is being rotated out."""
        held = self._node.certificates.read(etcd_config.GATEWAY)
        others = certificate.without(held[2], self._client_ca.ca) if held else b""
        pinned = "".join(pin.pem for pin in self._trust.pins.values()).encode()
        external = certificate.without(others, pinned)
        trusted = external if self._node.settings.trust_client_authority else b""
        return self._client_ca.client_signer.cert + trusted

    @functools.cached_property
    def _ca_subjects(self) -> frozenset[bytes]:
        """The names of the trusted CAs, which no client certificate may have.

        The charm would mistake a client certificate with a CA's name and public key for that CA.
        """
        return pinning.subjects(self._client_ca.ca + self._lasting_cas)

    @functools.cached_property
    def _revoked(self) -> frozenset[str]:
        return frozenset(operator_clients.revoked_serials(self._node.peers))

    @functools.cached_property
    def _issued(self) -> frozenset[str]:
        return frozenset(each.serial for each in operator_clients.issued_certificates(self._node))
