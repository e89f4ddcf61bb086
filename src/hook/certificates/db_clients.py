"""What applications on `db` are told: where the cluster is, and a client certificate each.

The leader signs one for each relation, keeps them in one secret of the application, and revokes
that of a relation which is gone. It notes their serial numbers in the peer relation, so that the
other units hear of a new one.
"""

from __future__ import annotations

import dataclasses
import logging
import time
import urllib.parse
from typing import TYPE_CHECKING

from cluster.analysis import queries
from cluster.model import upgrade_record, versions
from etcd.server import config as etcd_config
from etcd.server import service
from hook.certificates import operator_clients
from machine import codec
from machine.untrusted import OutsideError
from relations import db
from tls import certificate, revocation
from tls.ca import Usage

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from cluster.model.view import Member, Unit
    from hook.context.unit import Node


log = logging.getLogger(__name__)
CREDENTIALS = "db-client"  # app-owned secret
RENEW_BELOW = 90  # days left at which the leader signs a new one
DAYS = 365
LEARN = 86400  # seconds that applications have to go over to a certificate of their own
_SHARED = "shared"
"""What earlier revisions gave to all of them, by its place in the records."""
_STATE = "consumers"
_HAD = "consumers-had"
"""What they had before. An earlier revision that leads refuses at once what it finds beside the
numbers of relations in the other record."""


@dataclasses.dataclass(frozen=True)
class _Given:
    """One certificate: its serial number, its end, and when it was signed or replaced."""

    serial: str
    until: int
    at: int


@dataclasses.dataclass(frozen=True)
class _Record:
    """Number of a relation to the certificate that it was given.

    One that it had before is behind the same number, with its own serial number.
    """

    given: dict[str, _Given] = dataclasses.field(default_factory=dict[str, _Given])


_RECORD = codec.Codec(_Record, {"given": codec.Form(listed=True)})


def publish(node: Node, relation: db.Db, *, leader: bool) -> None:
    """Tell each consumer where the cluster is; nothing until a member is started.

    A consumer reads any one unit: one that has yet to join tells the same as the members, and one
    whose member is down keeps up with them.
    """
    if leader and not node.peers.dying:  # a unit that is removed loses relations that others keep
        _give(node, relation)
    _tell_reached(node, relation)
    if not relation.related:
        return
    held = node.peers.secret(CREDENTIALS) or {}
    members = node.state.members
    units = [unit for unit in node.peers.units() if unit.alive]
    voters = {name for unit in units if unit.started for name in unit.voters}
    urls = {u.name: u.client_url for u in units if u.client_url and _serves(u, members, voters)}
    ca = operator_clients.server_ca(node).decode()
    if not urls or not ca:
        return
    for number in relation.numbers:
        cert, key = _names(number)
        told = relation.told(number)
        version = _version(node.state.me, told, units)
        if cert not in held or not version:
            continue  # the leader is about to sign one, or etcd to start
        where = db.connection_string(_seen_from(node, urls, number))
        if told and members is None:  # no quorum says who has a vote now
            where = told.connection_string
        relation.publish(
            db.Credentials(
                client_cert=held[cert],
                client_key=held[key],
                client_ca=ca,
                connection_string=where,
                version=version,
            ),
            number,
        )
        relation.publish_first_unit((unit.name for unit in units), number)


def _tell_reached(node: Node, relation: db.Db) -> None:
    """Tell the other units where consumers in other models reach this one.

    Not before the certificate that it shows has that address: they would refuse it.
    """
    hosts = relation.reached()
    shown = node.certificates.load("server") if hosts else None
    covered = shown.sans if shown else ()
    node.peers.tell_reached(
        {
            of: host
            for of, host in hosts.items()
            if {*certificate.normal_sans([host])} <= {*covered}
        }
    )


def _seen_from(node: Node, urls: Mapping[str, str], number: int) -> Iterable[str]:
    """The URLs of units, by their names, as one consumer has to call them."""
    for unit, url in urls.items():
        host, port = node.peers.reached(unit).get(str(number)), urllib.parse.urlsplit(url).port
        yield etcd_config.url(host, port) if host and port else url


def _version(me: Unit, told: db.Credentials | None, units: Iterable[Unit]) -> str:
    """The version of etcd, "" while none has started; this unit's may not even be installed."""
    if me.started:
        return versions.dotted(service.version())
    if told:
        return told.version
    return next(filter(None, (upgrade_record.shown(u.release) for u in units if u.started)), "")


def _serves(unit: Unit, members: Iterable[Member] | None, voters: Collection[str]) -> bool:
    """Whether consumers are to know of a unit: it has a vote, as far as that is known.

    A learner refuses what they ask. One that is away for a moment stays: they go on with the
    others, and a control plane of Kubernetes restarts at every change.
    """
    if members is None:
        return unit.name in voters if voters else unit.started or unit.token is not None
    return any(
        not member.learner and member.client_urls and queries.is_member_of(member, unit)
        for member in members
    )


def _give(node: Node, relation: db.Db) -> None:
    """Leader: sign what is missing or ends soon, revoke what nobody should have any more."""
    noted, now = _noted(node), int(time.time())
    authorities = node.peers.authorities()
    if authorities is None or not (noted or relation.related):
        return
    present = {str(number) for number in relation.numbers}
    held = node.peers.secret(CREDENTIALS)
    if held is None and noted:
        return  # Juju does not find it now: what consumers have is still believed
    held, refused = held or {}, operator_clients.refused(node)
    given: dict[str, _Given] = {}
    kept: dict[str, str] = {}
    signer = authorities.client.for_clients
    ours = authorities.client.ca
    (above,) = certificate.loaded(signer.cert, "the client authority")
    # None lasts longer than its authority: another one would be signed in each hook.
    due = min(now + RENEW_BELOW * certificate.DAY, int(above.not_valid_after_utc.timestamp()))
    shared = noted.get(_SHARED) or _facts(held.get("client-cert", ""), ours, now)
    if shared is not None and now < shared.at + LEARN:
        # Units of that revision, which are refreshed later, still read it.
        given[_SHARED] = shared
        kept = {key: text for key, text in held.items() if key in ("client-cert", "client-key")}
    for number in sorted(present):
        names = _names(int(number))
        pair = {name: held[name] for name in names if name in held}
        facts = _facts(pair.get(names[0], ""), signer.cert, now)
        # One is refused whose relation was suspended, and goes on by the same number.
        if facts is None or facts.until < due or facts.serial in refused:
            made = signer.sign("client", (), Usage.CLIENT, DAYS)
            pair = dict(zip(names, (made.cert.decode(), made.key.decode()), strict=True))
            facts = _facts(pair[names[0]], signer.cert, now)
        before = noted.get(number)
        if facts is not None:
            given[number] = before if before and before.serial == facts.serial else facts
            given |= _earlier(noted, number, facts.serial, now)
        kept |= pair
    _revoke(node, [each for number, each in noted.items() if number not in given])
    if kept and kept != held:
        node.peers.set_secret(CREDENTIALS, kept)
    for key, had in ((_STATE, False), (_HAD, True)):
        part = {number: each for number, each in given.items() if (" " in number) is had}
        node.peers.set_state(key, _RECORD.to_json(_Record(part)) if part else "")


def _earlier(noted: dict[str, _Given], number: str, serial: str, now: int) -> dict[str, _Given]:
    """What a consumer had before its present certificate: members believe it to its end.

    It is forgotten then, and revoked where the relation is gone before.
    """
    had = [each for key, each in noted.items() if key.partition(" ")[0] == number]
    return {
        f"{number} {each.serial}": each
        for each in had
        if each.serial != serial and each.until > now
    }


def _revoke(node: Node, gone: list[_Given]) -> None:
    """Have all members refuse these from the next connection on."""
    if gone:
        listed = revocation.of_all(node.peers.revoked())
        listed |= {each.serial: each.until for each in gone}
        node.peers.set_revoked(revocation.to_text(revocation.latest(listed, now=time.time())))


def _names(number: int) -> tuple[str, str]:
    """The keys of a relation's certificate and private key in the secret."""
    return f"r{number}-cert", f"r{number}-key"


def _facts(cert: str, believed: bytes, now: int) -> _Given | None:
    """What to note of a certificate, None when no authority among the PEM `believed` signed it."""
    try:
        facts = certificate.parse(cert.encode(), believed)
    except certificate.CertificateError:
        return None
    return _Given(facts.serial, int(facts.not_after), now)


def _noted(node: Node) -> dict[str, _Given]:
    state = node.peers.state()
    try:
        had, given = (_RECORD.read_json(state.get(key) or "{}").given for key in (_HAD, _STATE))
        return had | given
    except OutsideError as error:
        log.warning("the record of what consumers were given cannot be read: %s", error)
        return {}
