"""This unit's part in a move to another external CA. The policy is `cluster.ca.migration`."""

from __future__ import annotations

import dataclasses
import time
from typing import TYPE_CHECKING

from cluster.ca import migration
from cluster.ca.migration import Context, TrackedCA, Unit
from hook.certificates import operator_clients
from machine import codec
from machine.untrusted import InputError
from tls import certificate, issued, revocation

if TYPE_CHECKING:
    from collections.abc import Iterable

    from hook.context.unit import Node
    from relations import db
    from relations.peer.relation import Peers
    from tls.chain import Chain


_FINGERPRINT_LENGTH = 16  # characters of a fingerprint that identify a CA
# A CA migration deadline within this many seconds gets a scheduled check. `update-status` handles
# later deadlines.
_SOON = 600.0


@dataclasses.dataclass(frozen=True)
class _Record:
    """The leader's record of the external CAs."""

    authorities: dict[str, TrackedCA] = dataclasses.field(default_factory=dict[str, TrackedCA])


_RECORD = codec.Codec(
    _Record, {"pem": codec.Form(any_text=True, max_length=64 << 10), "authorities": codec.Form()}
)


class CaMigration:
    """The external CAs that the cluster uses or publishes, as seen by one hook.

    Args:
        cluster: the peer relation.
        lasts: the option `authority-overlap`, in seconds.
        applications: whether any application is related on `db` or `cos-agent`.
    """

    def __init__(self, cluster: Peers, lasts: float, *, applications: bool):
        self._cluster = cluster
        self._lasts = lasts
        self._applications = applications
        self._ours: dict[str, str] = {}
        try:
            self._known = _RECORD.read_json(cluster.external_cas() or "{}").authorities
        except InputError:
            # The leader can rebuild the record from the CA chains that the units publish.
            self._known = {}

    @property
    def bundle(self) -> bytes:
        """The external CAs that clients are given in addition to the cluster's own CAs, as PEM."""
        return "".join(each.pem for each in self._known.values()).encode()

    def review(self, ours: bytes, answered: bytes) -> None:
        """Remember the cluster's own CAs and, on the leader, update the record of external CAs.

        Args:
            ours: the cluster's own client CAs, as PEM.
            answered: the external CAs that have signed a certificate for any unit, as PEM.
        """
        self._ours = _by_fingerprint(ours)
        if not self._cluster.is_leader():
            return
        shown = (each.encode() for each in self._cluster.chains().values())
        needed = certificate.without(certificate.union(b"", answered, *shown), ours)
        self._known = migration.update_tracked(
            self._known, _by_fingerprint(needed), self._policy_input()
        )
        text = _RECORD.to_json(_Record(self._known)) if self._known else ""
        self._cluster.set_external_cas(text)

    def may_present(self, chain: Chain, shown: bytes | None) -> bool:
        """Return whether this unit may start serving a certificate with this chain.

        Args:
            chain: the new certificate's chain.
            shown: the CAs in the current server certificate's chain as PEM, or None if there is no
                server certificate.
        """
        return migration.may_present(
            chain.root[:_FINGERPRINT_LENGTH],
            None if shown is None else _by_fingerprint(shown),
            self._known,
            self._policy_input().units,
            founded=self._cluster.generation() is not None,
        )

    def waiting_message(self, chain: Chain) -> str:
        """Return a message that says why a certificate with this chain is not served yet."""
        return migration.describe_wait(
            chain.root[:_FINGERPRINT_LENGTH], self._known, self._policy_input(), self._leader
        )

    def overlap_message(self) -> str:
        """On the leader, return a message about CAs that are unused but still published."""
        idle = [each for each in self._known.values() if each.idle]
        if not idle or not self._cluster.is_leader():
            return ""
        names = {_common_name(each.pem.encode()) for each in idle}
        until = max(each.idle for each in idle) + self._lasts
        return migration.describe_unused(names, until, self._leader)

    def next_check(self) -> float | None:
        """Return the seconds until the leader must check the CA migration again.

        Return None on other units, or if a Juju event or `update-status` will come soon enough.
        """
        if not self._known or not self._cluster.is_leader():
            return None
        scene = self._policy_input()
        soon = migration.next_change_in(self._known, scene)
        own = any(
            self._cluster.name in migration.unpublished_units(each, scene) for each in self._known
        )
        if own:  # Juju sends the leader no event for its own databag.
            return 1.0
        return soon if soon is not None and soon < _SOON else None

    @property
    def _leader(self) -> str:
        return f"{self._cluster.name.partition('/')[0]}/leader"

    def _policy_input(self) -> Context:
        """Return the input of the rules in `cluster.ca.migration`.

        It includes every unit that has certificates and is not being removed, because clients can
        reach such a unit, or soon will.
        """
        cluster, now = self._cluster, time.time()
        chains, certificates = cluster.chains(), cluster.certificates()
        told = [
            Unit(
                name,
                frozenset(cluster.advertised_cas(name).split()),
                frozenset(_by_fingerprint(chains.get(name, "").encode())),
            )
            for name, stays in sorted(cluster.goals().items())
            if stays and certificates.get(name)
        ]
        refused = revocation.parse_revoked_serials(cluster.revoked())
        client_certs = issued.unexpired(cluster.client_certificates(), now)
        trusted = (each for each in client_certs if not each.signer or each.signer in self._ours)
        made = tuple(float(each.made) for each in trusted if each.serial not in refused)
        overlap = cluster.overlap(self._lasts)
        return Context(tuple(told), self._applications, made, overlap, now)


def report_published_cas(node: Node, relation: db.Db) -> None:
    """Report to the peers which CAs this unit has published in every place that clients read.

    Juju commits this report together with the hook's other databag changes.
    """
    bundles = [operator_clients.server_ca(node), *relation.published_cas()]
    common = set[str].intersection(*(set(_by_fingerprint(each)) for each in bundles))
    node.peers.publish_advertised_cas(" ".join(sorted(common)))


def _by_fingerprint(pem: bytes) -> dict[str, str]:
    """Map the short fingerprint of each certificate in a PEM bundle to the certificate."""
    return {
        certificate.fingerprint(each)[:_FINGERPRINT_LENGTH]: each.decode()
        for each in _parsable(pem)
    }


def _parsable(pem: bytes) -> Iterable[bytes]:
    for each in certificate.split(pem):
        try:
            certificate.fingerprint(each)
        except certificate.CertificateError:
            continue
        yield each


def _common_name(pem: bytes) -> str:
    try:
        (found,) = certificate.load_all(pem, "the CA certificate")
    except (certificate.CertificateError, ValueError):
        return "(unknown name)"
    return certificate.common_name_of(found.subject)
