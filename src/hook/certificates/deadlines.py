"""Finds every certificate and CA whose expiry may need a person, and says what to do about it.

Each unit lists its own certificates. The leader adds those of the clients.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import time
from typing import TYPE_CHECKING

from backup import keeper_files
from cluster.analysis import wording
from cluster.model.advisory import Advisory, Topic
from etcd.server import config as etcd_config
from hook.certificates import db_clients, operator_clients
from relations.peer.schema import PeerError
from tls import ca, certificate, deadline, inventory, renewal
from tls.deadline import Deadline
from values import juju_run
from values.juju_run import format_params

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from cluster.access.model import AccessRecord
    from hook.context.unit import Node
    from relations.certificates import Certificates
    from tls.issued import IssuedCertificate

_MOVE_CLIENTS = (
    "replace its client certificates with generate-client-certificates, restart all clients with "
    "the current CA bundle, then run"
)


def announce(node: Node, relation: Certificates, access: AccessRecord) -> tuple[Advisory, ...]:
    """Store the deadlines for the keeper's metrics, and return those that are near.

    The keeper also gets the distant deadlines, so the alert fires even if no hook runs any more.
    """
    found = list(_of_unit(node, relation))
    if not found:
        return ()  # The unit has no certificates yet.
    try:
        found += _of_clients(node, relation, access) if node.peers.is_leader() else ()
    except PeerError:  # Juju's secrets are unavailable, so keep the previous list.
        found = list(keeper_files.SECRETS.read().deadlines)
    with contextlib.suppress(OSError):  # A full disk has its own status and alert.
        keeper_files.update(keeper_files.SECRETS, deadlines=tuple(sorted(found)))
    now = time.time()
    near = deadline.announced(found, now)
    return tuple(Advisory(Topic.EXPIRY, each.describe(now)) for each in near)


def _of_unit(node: Node, relation: Certificates) -> Iterator[Deadline]:
    """Yield the deadlines of this unit's certificates and of the CAs that signed them."""
    load = node.certificates.load
    own = {"peer": load(etcd_config.CLOSED_TLS), "client": load(etcd_config.GATEWAY)}
    stalled = _stalled_remedy(node)
    # A late renewal must still leave time to restart the clients.
    early = ca.CA_RENEW_DAYS * certificate.DAY / 2
    for domain, facts in own.items():
        if facts:
            yield Deadline(facts.chain_not_after, f"the {domain} CA", stalled, early)
    signers = {facts.signer for facts in own.values() if facts}
    for name, facts in node.certificate_facts():
        # During a rotation, the previous client CA still signs the server certificate.
        rotating = any(facts.signer.startswith(each.old) for each in node.peers.rotations())
        remedy = ca_remedy = stalled
        if facts.signer not in signers:
            if not rotating:
                remedy, ca_remedy = _external_remedies(node, relation, name)
            period = facts.chain_not_before, facts.chain_not_after
            yield deadline.if_not_renewed(*period, f"the CA of the {name} certificate", ca_remedy)
        if facts.not_after < facts.chain_not_after:
            period = facts.not_before, facts.not_after
            yield deadline.if_not_renewed(*period, f"the {name} certificate", remedy)


def _stalled_remedy(node: Node) -> str:
    """Return what to do if the charm has not renewed something that it renews by itself."""
    if node.settings.paused:
        return f"To renew it, run {wording.resume_command(node.application)}"
    return f"Its renewal is held up. To see why, run `juju status {node.application}`"


def _external_remedies(node: Node, relation: Certificates, name: str) -> tuple[str, str]:
    """Return what to do about an expiring certificate from another CA, and about that CA."""
    if node.takeover and not (relation.related and name == "server"):
        finish = f"Run {juju_run.quoted(node.application, 'finish-take-over')} before then"
        return finish, finish
    if not relation.related:
        return _drop_remedy(node), _drop_remedy(node)
    provider = relation.provider
    return (
        f"{provider} has not renewed it. To see why, run `juju status {provider}`",
        f"Renew the CA in {provider}, or stop using it: {_MOVE_CLIENTS} "
        f"`juju remove-relation {node.application}:certificates {provider}`",
    )


def _drop_remedy(node: Node) -> str:
    command = juju_run.quoted(node.application, "finish-take-over drop-old-ca=true")
    return f"First {_MOVE_CLIENTS} {command}"


def _of_old_ca(node: Node) -> Iterator[Deadline]:
    """Yield the deadline of a takeover's CA. Clients may use it although no unit does."""
    bundle = node.peers.old_cas()[0]
    for pem in certificate.split(bundle) if bundle else ():
        yield Deadline(certificate.validity(pem)[1], "the old cluster's CA", _drop_remedy(node))


def _of_clients(node: Node, relation: Certificates, access: AccessRecord) -> list[Deadline]:
    """Return the deadlines of the credentials that clients hold.

    Only those of issued certificates stay after they have passed, because the operator can end
    these by replacing or revoking the certificate.
    """
    found = [
        *_of_relations(node, access),
        *_of_earlier_ca(node),
        *_of_old_ca(node),
        *_of_provided_client(node, relation),
    ]
    return [*list_unreplaced(node).values(), *(each for each in found if each.at > time.time())]


def list_unreplaced(node: Node) -> dict[IssuedCertificate, Deadline]:
    """Return the issued certificates that clients may still use, or used until they expired."""
    states = operator_clients.certificate_states(node, expired=True)
    issued = [each for each, state in states if state == "believed"]
    scrapers = list(operator_clients.scraper_certificates(node, expired=True))
    return dict([*_of_issued(node, issued), *_of_issued(node, scrapers, metrics=True)])


def _of_issued(
    node: Node, issued: Sequence[IssuedCertificate], *, metrics: bool = False
) -> Iterator[tuple[IssuedCertificate, Deadline]]:
    """Yield each certificate that an operator has issued and not replaced, with its deadline.

    Several clients may share a name. So a later certificate with that name replaces only one, and
    only if it was issued during the announcement, or late in the life of a short-lived one.
    """
    successors = sorted(issued, key=lambda each: each.issued_at)
    for each in sorted(issued, key=lambda each: each.expires_at):
        due, replaceable_from = _find_deadline(node.application, each, metrics)
        replacements = [
            other
            for other in successors
            if other.name == each.name
            and other.issued_at >= replaceable_from
            and other.expires_at > due.at
        ]
        if replacements:
            successors.remove(replacements[0])
        else:
            yield each, due


def _find_deadline(
    application: str, issued: IssuedCertificate, metrics: bool
) -> tuple[Deadline, float]:
    """Return a certificate's deadline, and the Unix time from which a new one replaces it."""
    reissue = juju_run.quoted(
        application, f"generate-client-certificates {_parameters(issued, metrics)}"
    )
    revoke = juju_run.quoted(
        application, f"revoke-client-certificate --string-args serial={issued.serial}"
    )
    subject = f"the client certificate {issued.name} (serial {issued.serial[:8]})"
    remedy = f"Replace it with {reissue}. If it is unused, run {revoke}"
    usual = Deadline(issued.expires_at, subject, remedy)
    lifetime = issued.expires_at - issued.issued_at
    if lifetime > usual.notice:
        return usual, usual.at - usual.notice
    # The usual notice would announce a short-lived certificate for all of its life.
    short = deadline.if_not_renewed(issued.issued_at, issued.expires_at, subject, remedy)
    return short, short.at - lifetime * renewal.FRACTION


def _parameters(issued: IssuedCertificate, metrics: bool) -> str:
    """Return the action parameters for another certificate with the same access and key type."""
    access = issued.access
    given = {
        "common-name": issued.name,
        "prefix": access.prefix,
        "read-only": access.read_only,
        "json-gateway": access.gateway,
        "metrics": metrics,
        "key-type": issued.key_type if issued.key_type == "rsa" else "",
    }
    return " ".join(format_params({key: value for key, value in given.items() if value}))


def _of_relations(node: Node, access: AccessRecord) -> Iterator[Deadline]:
    """Yield the deadlines of the related applications' certificates."""
    for number, expiry in db_clients.expiry_times(node).items():
        yield Deadline(expiry, f"the certificate on db:{number}", _stalled_remedy(node))
    for grant in access.grants:
        if grant.current and (pin := access.trust.pins.get(grant.current.fingerprint)):
            remedy = "Its application must send a new one. Run `juju status --relations`"
            if grant.pending:
                remedy = _stalled_remedy(node)
            subject = f"the certificate of {pin.user} on etcd-client:{grant.relation}"
            yield deadline.if_not_renewed(*certificate.validity(pin.pem.encode()), subject, remedy)


def _of_earlier_ca(node: Node) -> Iterator[Deadline]:
    """Yield the deadline of the copies of the client CA that were loaded before its renewal.

    The charm cannot see which copy a client holds, so the operator confirms the restarts.
    """
    if node.peers.generation() is None and not operator_clients.scraper_certificates(node):
        return  # No client uses a standby's own CA.
    if (authorities := node.peers.authorities()) is None:
        return
    client = authorities.client
    earlier = client.earlier + authorities.peer.earlier
    if earlier and any(unit.alive and unit.etcd.stale for unit in node.peers.units()):
        for end in {certificate.validity(pem)[1] for pem in certificate.split(earlier)}:
            yield Deadline(end, "the CA that etcd loaded at its start", _stalled_remedy(node))
    copies = (*certificate.split(client.earlier), client.cert) if client.earlier else ()
    for before, after in itertools.pairwise(certificate.validity(each)[1] for each in copies):
        renewed = wording.format_time(after - (ca.CA_DAYS - 1) * certificate.DAY, "%Y-%m-%d")
        found = Deadline(
            before,
            f"the CA of clients that were started before {renewed}",
            "Restart them with the current CA, then run "
            f"{juju_run.quoted(node.application, 'finish-rotation')}",
        )
        if node.peers.overlap(0.0).ended < found.at - found.notice:
            yield found


def _of_provided_client(node: Node, relation: Certificates) -> Iterator[Deadline]:
    """Yield the deadline of the newest client certificate that EasyRSA publishes, if it works.

    EasyRSA issues a client certificate only once for each name.
    """
    if not node.settings.trust_client_authority:
        return
    provided: list[inventory.Details] = []
    for pem in relation.client_certificates():
        with contextlib.suppress(certificate.CertificateError):
            provided.append(inventory.details(pem)[0])
    if newest := max(provided, key=lambda each: each.not_after, default=None):
        name = time.strftime("client-%Y%m%d", time.gmtime(newest.not_after))
        request = json.dumps({name: {"sans": []}}, separators=(",", ":"))
        yield deadline.if_not_renewed(
            newest.not_before,
            newest.not_after,
            f"the client certificate from {relation.provider}",
            f"Request another for its users with `juju exec --unit {node.unit} -- relation-set "
            f"-r {relation.relation_id} 'client_cert_requests={request}'`",
        )
