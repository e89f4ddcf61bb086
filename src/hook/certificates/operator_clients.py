"""Issues, lists and revokes the client certificates that operators request."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from cluster.model import rotation_record
from cluster.model.mode import Stage
from hook.context import client_endpoints
from tls import ca, certificate, client_archive, inventory, issued, revocation, scrapers
from tls.ca import CA, KeyType, Usage
from tls.issued import FULL_ACCESS, Access, IssuedCertificate
from values import juju_run

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Mapping

    from hook.context.unit import Node
    from relations.peer.relation import Peers


def issue_certificate(
    node: Node,
    name: str,
    days: int,
    key_type: str = "ec",
    *,
    classic: bool = False,
    access: Access = FULL_ACCESS,
    password: str = "",
    inherited_ca: CA | None = None,
) -> tuple[pathlib.Path, IssuedCertificate]:
    """Issue a client certificate and pack it; return the tarball's path and the certificate.

    `name` is the etcd user, and must have passed `client_archive.check_common_name`. `key_type` is
    `ec` or `rsa`. `classic` selects the path and the layout of the classic charm's tarball.
    `access` is recorded with the certificate. `password` is for a client of the JSON gateway.
    `inherited_ca` is, on a standby, the client CA that it will have after its promotion.

    Raises:
        client_archive.BundleError: this unit has no certificates yet, or too many certificates are
            valid.
        databag.PeerError: this unit's databag cannot be read.
    """
    signer = _client_ca(node, inherited_ca)
    valid = valid_certificates(node)
    is_renewal = sum(each.name == name for each in valid) == 1
    if len(valid) >= issued.MAX_VALID and not is_renewal:
        raise client_archive.BundleError(
            f"{len(valid)} client certificates are valid, and the limit is {issued.MAX_VALID}. No "
            f"certificate was issued. Run {juju_run.quoted(node.unit, 'list-client-certificates')}"
            ", and revoke those that are not in use"
        )
    kind = KeyType(key_type)
    pair = signer.sign("" if access.gateway else name, (), Usage.CLIENT, days, key_type=kind)
    urls = client_endpoints.archive_urls(node)
    if not (ca := server_ca(node, inherited_ca)):
        raise client_archive.BundleError(
            f"{node.unit} has no certificates yet. Wait until it is healthy, then try again"
        )
    # Fail early if the databag is unreadable: an unrecorded certificate could not be revoked.
    node.peers.extras(node.unit)
    facts = certificate.parse(pair.cert, signer.ca)
    record = IssuedCertificate(
        facts.serial,
        name,
        int(time.time()),
        int(facts.not_after),
        node.unit,
        rotation_record.short_fingerprint(signer.first_fingerprint),
        access,
        kind.value,
    )
    target = client_archive.CLASSIC_PATH if classic else client_archive.PATH
    login = client_archive.Login(name, password) if access.gateway else None
    path = client_archive.write(pair, ca, urls, target, classic=classic, login=login)
    known = [each for each in issued_certificates(node, expired=True) if each.unit == node.unit]
    own = issued.shorten([record, *known], {record, *valid}, issued.MAX_PER_UNIT)
    node.peers.publish_client_certificates(issued.to_text(own))
    return path, record


def issued_certificates(node: Node, *, expired: bool = False) -> tuple[IssuedCertificate, ...]:
    """Return the issued client certificates that have not expired, newest first.

    With `expired`, also return those that expired in the last month.
    """
    return issued.unexpired(node.peers.client_certificates(), _cutoff(expired))


def scraper_certificates(node: Node, *, expired: bool = False) -> dict[IssuedCertificate, bytes]:
    """Return the valid certificates that can read only the metrics, each with its PEM.

    With `expired`, also return those that expired in the last month.
    """
    bundle = node.peers.scrapers()
    return scrapers.read(bundle, revoked_serials(node.peers), _cutoff(expired)) if bundle else {}


def _cutoff(expired: bool) -> float:
    return time.time() - (issued.REMEMBERED if expired else 0)


def record_issued(node: Node) -> None:
    """On the leader, copy the units' lists of issued certificates to the application databag.

    A list then survives the removal of its unit.
    """
    known = issued_certificates(node, expired=True)
    # Without the CAs, no certificate looks valid.
    if len(known) > issued.MAX_VALID and node.peers.authorities():
        known = issued.shorten(known, set(valid_certificates(node)), issued.MAX_VALID)
    node.peers.record_client_certificates(issued.to_text(known))


def revoked_serials(peers: Peers) -> dict[str, int]:
    """Map each revoked serial number to the expiry time of its certificate."""
    return revocation.parse_revoked_serials(peers.revoked())


def add_revoked_serials(peers: Peers, serials: Mapping[str, int]) -> None:
    """On the leader, revoke certificates. `serials` maps each serial number to its expiry time."""
    if serials:
        listed = revocation.latest({**revoked_serials(peers), **serials}, now=time.time())
        peers.set_revoked(revocation.to_text(listed))


def certificate_states(
    node: Node, *, expired: bool = False
) -> list[tuple[IssuedCertificate, str]]:
    """Return each issued client certificate with its state.

    The state is `believed` (trusted), `revoked`, or `replaced` if its CA has been rotated out.
    With `expired`, those that expired in the last month are included, with their last state.
    """
    certificates = issued_certificates(node, expired=expired)
    if not certificates or (authorities := node.peers.authorities()) is None:
        return []
    revoked = revoked_serials(node.peers)
    ours = inventory.details(authorities.client.copies)
    trusted_cas = {rotation_record.short_fingerprint(each.fingerprint) for each in ours}
    created = min(each.not_after for each in ours) - ca.CA_DAYS * certificate.DAY
    standby = node.mode.stage is Stage.STANDBY  # It issues from its primary's CA.

    def state(cert: IssuedCertificate) -> str:
        if cert.serial in revoked:
            return "revoked"
        # Records from before the charm could rotate CAs do not name the signing CA. For such a
        # record, the date of issue decides whether the certificate's CA is still trusted.
        current = cert.signer in trusted_cas if cert.signer else cert.issued_at >= created
        return "believed" if current or standby else "replaced"

    return [(cert, state(cert)) for cert in certificates]


def valid_certificates(node: Node, *, expired: bool = False) -> list[IssuedCertificate]:
    """Return the issued certificates that etcd accepts: not expired, revoked or rotated out.

    With `expired`, also return those that have only expired, in the last month.
    """
    states = certificate_states(node, expired=expired)
    return [each for each, state in states if state == "believed"]


def revoke_certificates(node: Node, serial: str, name: str) -> tuple[IssuedCertificate, ...]:
    """On the leader, revoke client certificates and return them.

    Each member rejects new connections with them once its unit has run its next hook. Select them
    by the hexadecimal `serial` or by the common `name`, and leave the other "".

    Raises:
        BundleError: both or neither are given, or no unrevoked certificate matches.
    """
    if bool(serial) == bool(name):
        raise client_archive.BundleError("give either serial or common-name. Nothing was revoked")
    known = revoked_serials(node.peers)
    wanted = serial.lower().replace(":", "").lstrip("0")
    valid = (*issued_certificates(node, expired=True), *scraper_certificates(node, expired=True))
    name = name and client_archive.parse_common_name(name)
    found = [
        cert
        for cert in valid
        if (cert.serial == wanted if serial else cert.name == name) and cert.serial not in known
    ]
    if not found:
        which = f"the serial {serial!r}" if serial else f"the common name {name!r}"
        raise client_archive.BundleError(
            f"no valid client certificate has {which}. Nothing was revoked. Run "
            f"{juju_run.quoted(node.unit, 'list-client-certificates')} to see them all"
        )
    add_revoked_serials(node.peers, {cert.serial: cert.expires_at for cert in found})
    return tuple(found)


def server_ca(node: Node, inherited_ca: CA | None = None) -> bytes:
    """Return the CA bundle that verifies every member, or b"" if there are no certificates yet."""
    try:
        return node.admin_tls().ca.read_bytes() + (inherited_ca.ca if inherited_ca else b"")
    except FileNotFoundError:
        return b""


def _client_ca(node: Node, inherited_ca: CA | None) -> CA:
    authorities = node.peers.authorities()
    if authorities is None:
        raise client_archive.BundleError(
            "the cluster has no client CA yet. Wait until it is healthy, then try again"
        )
    return (inherited_ca or authorities.client).client_signer
