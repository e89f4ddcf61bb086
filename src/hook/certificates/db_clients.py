"""Publishes the endpoints and a client certificate to each application related on `db`.

The leader signs one certificate per relation, keeps them all in one application secret, and
revokes a certificate when its relation is removed. It records the serial numbers in the peer
relation, which also triggers a hook on the other units when there is a new certificate.
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from cluster.model import upgrade_record, versions
from etcd.server import service
from hook.certificates import cutoffs, operator_clients
from hook.context import client_endpoints
from machine import codec
from machine.untrusted import InputError
from relations import db
from tls import certificate
from tls.ca import Usage

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from cluster.model.unit_record import EtcdReport, Unit
    from hook.context.unit import Node, ObservedNode
    from relations.peer.relation import Peers


log = logging.getLogger(__name__)
CREDENTIALS = "db-client"  # app-owned secret
RENEW_BELOW = 90  # days of validity left at which a certificate is renewed
DAYS = 365
# Keys in the application's `state`.
CURRENT_KEY = "consumers"
_PREVIOUS_KEY = "consumers-had"  # certificates that were renewed, but are still valid


class _Issued(NamedTuple):
    """A certificate's serial number, its expiry time, and when it was signed or replaced."""

    serial: str
    expires_at: int
    at: int


class _Record(msgspec.Struct, frozen=True):
    """The certificates issued on `db` relations.

    The key of a relation's current certificate is the relation ID. The key of an earlier
    certificate that a renewal has replaced is "RELATION_ID SERIAL".
    """

    given: dict[str, _Issued] = msgspec.field(default_factory=dict[str, _Issued])


_RECORD = codec.Codec(_Record)


def publish(node: ObservedNode, relation: db.Db, *, leader: bool) -> None:
    """Publish the endpoints and credentials on each relation, once a member has started.

    An application may read any unit's databag. So every unit publishes the same data, even if it
    has not joined yet or its member is down.
    """
    # A leader that is being removed no longer sees all of the application's relations, so it would
    # revoke certificates that are still in use.
    if leader and not node.peers.dying:
        _sync_certificates(node, relation)
    if not relation.related:
        return
    secret = node.peers.secret(CREDENTIALS) or {}
    units = [unit for unit in node.peers.units() if unit.alive]
    ca = operator_clients.server_ca(node).decode()
    if not ca:
        return
    for number in relation.relation_ids:
        cert, key = _secret_keys(number)
        published = relation.published(number)
        version = _version(node.state.me.etcd, published, units)
        previous = published.connection_string.split(",") if published else ()
        urls = client_endpoints.client_urls(node, number, previous)
        if cert not in secret or not version or not urls:
            continue  # The certificate is not signed yet, or etcd has not started.
        addresses = db.connection_string(urls)
        relation.publish(db.Credentials(secret[cert], secret[key], ca, addresses, version), number)
        relation.publish_first_unit((unit.name for unit in units), number)


def publish_cross_model_addresses(node: Node, hosts: Mapping[str, str]) -> None:
    """Publish to the peers the addresses at which applications in other models reach this unit.

    An address is published only once the server certificate covers it. `hosts` has the addresses
    by relation ID, for all endpoints that clients relate to.
    """
    server = node.certificates.load("server") if hosts else None
    sans = set(server.sans if server else ())
    covered = {
        k: host for k, host in hosts.items() if sans.issuperset(certificate.normalize_sans([host]))
    }
    node.peers.publish_cross_model_addresses(covered)


def has_departed_clients(node: Node, relation: db.Db) -> bool:
    """Return whether a certificate is still valid although its relation is gone."""
    return bool(expiry_times(node).keys() - map(str, relation.relation_ids))


def has_certificate(peers: Peers, relation_id: int) -> bool:
    """Return whether the leader has issued a certificate for a relation."""
    return str(relation_id) in _read_record(peers)


def expiry_times(node: Node) -> dict[str, int]:
    """Return when each relation's current certificate expires, by relation ID."""
    return {
        key: each.expires_at for key, each in _read_record(node.peers).items() if key.isdecimal()
    }


def _version(own: EtcdReport, published: db.Credentials | None, units: Iterable[Unit]) -> str:
    """Return etcd's version, or "" if no member has started. etcd need not be installed here."""
    if own.started:
        return versions.dotted(service.version())
    if published:
        return published.version
    return next(
        filter(
            None, (upgrade_record.version_of(u.installed.release) for u in units if u.etcd.started)
        ),
        "",
    )


def _sync_certificates(node: Node, relation: db.Db) -> None:
    """On the leader, sign missing or expiring certificates and revoke those no longer needed."""
    recorded = _read_record(node.peers)
    now = int(time.time())
    authorities = node.peers.authorities()
    if authorities is None or not (recorded or relation.related):
        return
    present = {str(number) for number in relation.relation_ids}
    secret = node.peers.secret(CREDENTIALS)
    if secret is None and recorded:
        return  # Juju cannot find the secret now. The issued certificates stay valid.
    secret = secret or {}
    revoked = operator_clients.revoked_serials(node.peers)
    given: dict[str, _Issued] = {}
    kept: dict[str, str] = {}
    signer = authorities.client.client_signer
    # Renew a certificate that expires before `due`. No certificate outlives its CA, so `due` is
    # capped at the CA's expiry. Otherwise, every hook would renew certificates as that date nears.
    due = min(now + RENEW_BELOW * certificate.DAY, int(certificate.validity(signer.cert)[1]))
    for number in sorted(present):
        names = _secret_keys(int(number))
        pair = {name: secret[name] for name in names if name in secret}
        facts = _describe(pair.get(names[0], ""), signer.cert, now)
        # A relation that was suspended resumes under the same ID, with a revoked certificate.
        if facts is None or facts.expires_at < due or facts.serial in revoked:
            signed = signer.sign("client", (), Usage.CLIENT, DAYS)
            pair = dict(zip(names, (signed.cert.decode(), signed.key.decode()), strict=True))
            facts = _describe(pair[names[0]], signer.cert, now)
        before = recorded.get(number)
        if facts is not None:
            given[number] = before if before and before.serial == facts.serial else facts
            given |= _previous_certificates(recorded, number, facts.serial, now)
        kept |= pair
    dropped = (each for number, each in recorded.items() if number not in given)
    operator_clients.add_revoked_serials(
        node.peers, {each.serial: each.expires_at for each in dropped}
    )
    for number in sorted(filter(str.isdecimal, recorded.keys() - present)):
        cutoffs.request(node, int(number))
    if kept and kept != secret:
        node.peers.set_secret(CREDENTIALS, kept)
    for key, replaced in ((CURRENT_KEY, False), (_PREVIOUS_KEY, True)):
        part = {number: each for number, each in given.items() if (" " in number) is replaced}
        node.peers.set_state(key, _RECORD.to_json(_Record(part)) if part else "")


def _previous_certificates(
    recorded: dict[str, _Issued], number: str, serial: str, now: int
) -> dict[str, _Issued]:
    """Return a relation's earlier certificates that have not expired.

    They stay trusted until they expire, and are revoked if the relation is removed before then.
    """
    issued = [each for key, each in recorded.items() if key.partition(" ")[0] == number]
    return {
        f"{number} {each.serial}": each
        for each in issued
        if each.serial != serial and each.expires_at > now
    }


def _secret_keys(number: int) -> tuple[str, str]:
    """Return the secret's keys for a relation's certificate and private key."""
    return f"r{number}-cert", f"r{number}-key"


def _describe(cert: str, trusted: bytes, now: int) -> _Issued | None:
    """Return a certificate's record, or None if no CA in the bundle `trusted` signed it."""
    try:
        facts = certificate.parse(cert.encode(), trusted)
    except certificate.CertificateError:
        return None
    return _Issued(facts.serial, int(facts.not_after), now)


def _read_record(peers: Peers) -> dict[str, _Issued]:
    state = peers.state()
    try:
        previous, current = (
            _RECORD.read_json(state.get(key) or "{}").given for key in (_PREVIOUS_KEY, CURRENT_KEY)
        )
        return previous | current
    except InputError as error:
        log.warning("Cannot read the record of certificates issued on db relations: %s", error)
        return {}
