"""This unit's part in a move to another external CA. The policy is `cluster.ca.migration`."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

from msgspec import structs

from cluster.ca import migration
from cluster.ca.migration import Context, PublishingUnit
from cluster.model.rotation_record import short_fingerprint
from hook.certificates import operator_clients
from tls import certificate, issued, revocation, scrapers

if TYPE_CHECKING:
    from hook.context.unit import Node
    from relations import db
    from relations.peer.relation import Peers
    from tls.chain import Chain


# A CA migration deadline within this many seconds gets a scheduled check. `update-status` handles
# later deadlines.
_SOON = 600.0


class CaMigration:
    """The external CAs that the cluster uses or publishes, as seen by one hook.

    `overlap` is the option `authority-overlap`, in seconds. `applications` is whether any
    application is related on `db` or `cos-agent`.
    """

    def __init__(self, peers: Peers, overlap: float, *, applications: bool):
        self._peers = peers
        self._application = peers.name.partition("/")[0]
        self._overlap = overlap
        self._applications = applications
        self._ours: dict[str, str] = {}
        self._known = peers.external_cas()

    @property
    def bundle(self) -> bytes:
        """The external CAs that clients are given in addition to the cluster's own CAs, as PEM."""
        return "".join(each.pem for each in self._known.values()).encode()

    def review(
        self, ours: bytes, received: bytes, relation: int | None, *, serving: bool = True
    ) -> None:
        """Remember the cluster's own CAs and, on the leader, update the record of external CAs.

        Args:
            ours: the cluster's own client CAs, as PEM.
            received: the external CAs that have signed a certificate for any unit, as PEM.
            relation: the ID of the relation on which they were received.
            serving: False while the units wait for a takeover. No client has seen their server
                certificates then, so the CAs of those certificates need no overlap.
        """
        self._ours = _by_fingerprint(ours)
        if not self._peers.is_leader():
            return
        presented = (each.encode() for each in self._peers.chains().values() if serving)
        external = certificate.without(certificate.union(b"", received, *presented), ours)
        needed = _by_fingerprint(external)
        known = {key: ca for key, ca in self._known.items() if serving or key in needed}
        self._known = migration.update_tracked(known, needed, self._policy_input())
        for key in _by_fingerprint(received).keys() & self._known.keys():
            self._known[key] = structs.replace(self._known[key], relation=relation)
        self._peers.set_external_cas(self._known)

    def removed_cas(self, earlier: bytes, relation: int, trusted: bytes) -> bytes:
        """Return the CAs in `earlier` whose client certificates etcd must not accept.

        `earlier` has CAs that `relation` does not provide now. `trusted` has the CAs that this
        unit trusts for clients so far. Both are PEM.
        """
        current = _by_fingerprint(trusted)
        return "".join(
            pem
            for key, pem in _by_fingerprint(earlier).items()
            if not migration.may_sign_clients(
                self._known.get(key), relation, trusted_now=key in current
            )
        ).encode()

    def may_present(self, chain: Chain, presented: bytes | None) -> bool:
        """Return whether this unit may start serving a certificate with this chain.

        `presented` has the CAs in the current server certificate's chain as PEM, or is None if
        there is no server certificate.
        """
        return migration.may_present(
            short_fingerprint(chain.root),
            None if presented is None else _by_fingerprint(presented),
            self._known,
            self._policy_input().units,
            bootstrapped=self._peers.generation() is not None,
        )

    def waiting_message(self, chain: Chain) -> str:
        """Return a message that says why a certificate with this chain is not served yet."""
        return migration.describe_wait(
            short_fingerprint(chain.root), self._known, self._policy_input(), self._application
        )

    def overlap_message(self) -> str:
        """On the leader, return a message about CAs that are unused but still published."""
        unused = [each for each in self._known.values() if each.unused_since]
        if not unused or not self._peers.is_leader():
            return ""
        names = {_common_name(each.pem.encode()) for each in unused}
        until = max(each.unused_since for each in unused) + self._overlap
        return migration.describe_unused(names, until, self._application)

    def next_check(self) -> float | None:
        """Return the seconds until the leader must check the CA migration again.

        Return None on other units, or if a Juju event or `update-status` will come soon enough.
        """
        if not self._known or not self._peers.is_leader():
            return None
        context = self._policy_input()
        soon = migration.next_change_in(self._known, context)
        own = any(
            self._peers.name in migration.unpublished_units(each, context) for each in self._known
        )
        if own:  # Juju sends the leader no event for its own databag.
            return 1.0
        return soon if soon is not None and soon < _SOON else None

    def _policy_input(self) -> Context:
        """Return the input of the rules in `cluster.ca.migration`.

        It includes every unit that has certificates and is not being removed, because clients can
        reach such a unit, or soon will.
        """
        peers = self._peers
        now = time.time()
        chains = peers.chains()
        certificates = peers.certificates()
        units = [
            PublishingUnit(
                name,
                frozenset(peers.advertised_cas(name).split()),
                frozenset(_by_fingerprint(chains.get(name, "").encode())),
            )
            for name, staying in sorted(peers.goals().items())
            if staying and certificates.get(name)
        ]
        revoked = revocation.parse_revoked_serials(peers.revoked())
        client_certs = (
            *issued.unexpired(peers.client_certificates(), now),
            *scrapers.read(peers.scrapers(), revoked, now),
        )
        trusted = (each for each in client_certs if not each.signer or each.signer in self._ours)
        issued_at = tuple(float(each.issued_at) for each in trusted if each.serial not in revoked)
        overlap = peers.overlap(self._overlap)
        return Context(tuple(units), self._applications, issued_at, overlap, now)


def report_published_cas(node: Node, relation: db.Db) -> None:
    """Report to the peers which CAs this unit has published in every place that clients read.

    Juju commits this report together with the hook's other databag changes.
    """
    bundles = [operator_clients.server_ca(node), *relation.published_cas()]
    common = set[str].intersection(*(set(_by_fingerprint(each)) for each in bundles))
    node.peers.publish_advertised_cas(" ".join(sorted(common)))


def _by_fingerprint(pem: bytes) -> dict[str, str]:
    """Map the short fingerprint of each certificate in a PEM bundle to the certificate."""
    found: dict[str, str] = {}
    for each in certificate.split(pem):
        with contextlib.suppress(certificate.CertificateError):
            found[short_fingerprint(certificate.fingerprint(each))] = each.decode()
    return found


def _common_name(pem: bytes) -> str:
    try:
        (found,) = certificate.load_all(pem, "the CA certificate")
    except (certificate.CertificateError, ValueError):
        return "(unknown name)"
    return certificate.common_name_of(found.subject)
