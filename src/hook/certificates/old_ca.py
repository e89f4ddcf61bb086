"""This unit's use of the CAs of a cluster that it takes over.

The old members trust only their own CAs, and cannot be changed without a restart. So while they
exist, the unit's `peer` and `client` certificates come from those CAs. The `server` certificate
does too, until the operator ends the trust in the old client CA: a client then needs only new
URLs. Where the credentials allow no such certificate, the unit keeps that of its own CA.

The leader records the old CAs when the takeover starts. From then on, a secret or relation that is
changed or removed cannot cut a member off: the unit keeps the certificates that it has.
"""

from __future__ import annotations

import contextlib
import hashlib
import time
from typing import TYPE_CHECKING

import msgspec
import ops
from msgspec import structs

from cluster.model.mode import Stage
from relations import certificates, option_secrets
from tls import certificate, old_credentials, renewal
from tls.ca import Pair
from tls.old_credentials import CLIENT, PEER, SERVER, OldCredentials

if TYPE_CHECKING:
    from hook.context.unit import Node
    from tls import store
    from tls.ca import CA

OPTION = "take-over-credentials"
_INHERITED = "inherited-old-ca"  # the label of the secret with the old CA of a standby's primary


class OldCa(msgspec.Struct, frozen=True):
    """The old CAs that this unit trusts, and the certificates that it takes from them.

    Attributes:
        client_ca: the PEM bundle to trust for servers and clients, in addition to the own CA.
        peer_ca: the PEM bundle to trust for peers, in addition to the own CA.
        presented: the names of the certificates that should come from the old CAs.
        credentials: the source of those certificates, or None if there is none now.
        problem: why there are no credentials, or "".
        tentative: the takeover has not started, so the CAs still follow the secret.
    """

    client_ca: bytes = b""
    peer_ca: bytes = b""
    presented: tuple[str, ...] = ()
    credentials: OldCredentials | None = None
    problem: str = ""
    tentative: bool = False

    @property
    def fingerprint(self) -> str:
        """A hash that changes when the unit's certificates must; "" without a takeover."""
        parts = (self.client_ca, self.peer_ca, self.presented, self.credentials, self.tentative)
        return hashlib.sha256(repr(parts).encode()).hexdigest() if self.presented else ""

    def with_response(self, response: certificates.Response) -> OldCa:
        """Add the certificate from the `certificates` relation, if the old cluster trusts it.

        The classic charm uses that certificate for all purposes, and so does this unit.
        """
        if PEER not in self.presented or response.state is not certificates.RequestState.READY:
            return self
        client_ca = self.client_ca or response.ca
        peer_ca = self.peer_ca or response.ca
        given = self.credentials or OldCredentials(client_ca, peer_ca)
        pair = Pair(response.cert, response.key)
        fitting = {
            name: pair
            for name, ca in ((PEER, peer_ca), (CLIENT, client_ca))
            if name not in given.signers and certificate.is_signed_by(pair.cert, ca)
        }
        merged = structs.replace(given, pairs={**fitting, **given.pairs})
        return structs.replace(self, client_ca=client_ca, peer_ca=peer_ca, credentials=merged)

    def signer(self, name: str, peer_address: str) -> CA | None:
        """Return the old CA that should sign the certificate `name`, if its key is known.

        Return None if a supplied peer certificate names this unit's address. That certificate is
        preferred, because the old members may restrict the names of their peers. Also return None
        for the server certificate if the CA is about to expire.
        """
        if self.credentials is None or name not in self.presented:
            return None
        if name == PEER and (supplied := self.credentials.pairs.get(PEER)):
            leaf = certificate.load_all(supplied.cert, "peer-cert")[0]
            named = certificate.normalize_sans(certificate.alternative_names(leaf)[0])
            if set(certificate.normalize_sans([peer_address])) <= set(named):
                return None
        found = self.credentials.signers.get(name)
        if name == SERVER and found:
            left = certificate.validity(found.cert)[1] - time.time()
            return found if left > renewal.EXPIRY_MARGIN else None
        return found

    def pair(self, name: str, disk: store.Store) -> Pair | None:
        """Return the finished certificate from an old CA to present as `name`, if there is one.

        That is the supplied certificate, or else the one in use. Return None for a server
        certificate that is about to expire: one from the cluster's own CA works for more clients.
        """
        if name not in self.presented:
            return None
        found = self.credentials.pairs.get(name) if self.credentials else None
        if found is None and (current := disk.read(name)):
            found = Pair(*current[:2])
        ca = self.peer_ca if name == PEER else self.client_ca
        if found is None or not certificate.is_signed_by(found.cert, ca):
            return None
        expiring = renewal.is_expiring(certificate.parse(found.cert, ca), time.time())
        return None if expiring and name == SERVER else found


def read(model: ops.Model, node: Node) -> OldCa:
    """Return what the takeover, if there is one, requires of this unit's certificates."""
    record = node.peers.generation()
    phase = record.takeover.phase if record and record.takeover else None
    if node.settings.take_over and node.mode.stage is Stage.BEFORE_TAKEOVER:
        given, problem = _read_secret(model, node)
        cas = (given.client_ca, given.peer_ca) if given else (b"", b"")
        return OldCa(*cas, (PEER, SERVER, CLIENT), given, problem, tentative=True)
    client_ca, peer_ca = node.peers.old_cas()
    if not client_ca:
        return OldCa()
    if not peer_ca and (inherited := node.peers.secret(_INHERITED)):
        with contextlib.suppress(certificate.CertificateError):  # The CA may have expired.
            return OldCa(client_ca, b"", (SERVER,), old_credentials.parse(inherited))
    given, _ = _read_secret(model, node)
    if given and (given.client_ca, given.peer_ca) != (client_ca, peer_ca):
        given = None  # The secret has changed, and no longer suits the recorded CAs.
    presented = (PEER, SERVER, CLIENT) if phase and phase.has_old_members else (SERVER,)
    return OldCa(client_ca, peer_ca if phase else b"", presented, given)


def export(model: ops.Model, node: Node) -> dict[str, str]:
    """Return the old client CA for a standby: `ca-cert`, and `ca-key` if it is known."""
    found = read(model, node)
    content = {"ca-cert": found.client_ca.decode()} if found.client_ca else {}
    signer = found.signer(SERVER, "")
    return content | ({"ca-key": signer.key.decode()} if signer else {})


def inherit(node: Node, exported: dict[str, str]) -> None:
    """On the leader of a standby, use the result of its primary's `export`."""
    if not exported:
        forget(node)
        return
    node.peers.set_secret(_INHERITED, exported)
    node.peers.set_old_cas(exported["ca-cert"].encode(), b"")


def forget(node: Node) -> None:
    """On the leader, stop trusting the old CAs, and erase a key that came from a primary."""
    if node.peers.secret(_INHERITED):
        node.peers.set_secret(_INHERITED, {"dropped": "true"})
    node.peers.set_old_cas(b"", b"")


def _read_secret(model: ops.Model, node: Node) -> tuple[OldCredentials | None, str]:
    """Return the credentials in the operator's secret, or why they cannot be used."""
    uri = node.options.get(OPTION)
    if not uri:
        return None, (
            ""
            if node.external_ca
            else f"There are no credentials. Set the option {OPTION}, or integrate the "
            "certificates endpoint with the old cluster's CA"
        )
    if not (content := option_secrets.read(model, node.options, OPTION)):
        grant = option_secrets.grant_command(node.options, OPTION, node.application)
        return None, f"The secret in {OPTION} cannot be read. Run `{grant}`"
    try:
        given = old_credentials.parse(content)
    except certificate.CertificateError as error:
        return None, f"The secret in {OPTION} is unusable: {error}"
    if given.peer_problem:
        return given, f"The secret in {OPTION} is unusable: {given.peer_problem}"
    if CLIENT in {*given.signers, *given.pairs} or node.external_ca:
        return given, ""
    return given, f"The secret in {OPTION} needs ca-key, or client-cert and client-key"
