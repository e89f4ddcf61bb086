"""What a unit knows of a move to another authority: see `cluster.changeover`."""

from __future__ import annotations

import dataclasses
import time
from typing import TYPE_CHECKING

from cluster.ca import migration
from cluster.ca.migration import Authority, Scene, Unit
from hook.certificates import operator_clients
from hook.context.unit import Node
from machine import codec
from machine.untrusted import OutsideError
from relations import db
from relations.peer.relation import Peers
from tls import certificate, issued, revocation
from tls.chain import Chain

if TYPE_CHECKING:
    from collections.abc import Iterable


_MARK = 16  # characters of a fingerprint that tell it from others
_SOON = 600.0  # seconds: what is further away is seen by update-status


@dataclasses.dataclass(frozen=True)
class _Noted:
    """The leader's record."""

    authorities: dict[str, Authority] = dataclasses.field(default_factory=dict[str, Authority])


_RECORD = codec.Codec(
    _Noted, {"pem": codec.Form(free=True, longest=64 << 10), "authorities": codec.Form()}
)


class Changeover:
    """The authorities beside the cluster's own, as one hook sees them.

    Args:
        cluster: the peer relation.
        lasts: the option `authority-overlap`, seconds.
        applications: there are some on `db` or `cos-agent`.
    """

    def __init__(self, cluster: Peers, lasts: float, *, applications: bool):
        self._cluster = cluster
        self._lasts = lasts
        self._applications = applications
        self._ours: dict[str, str] = {}
        try:
            self._known = _RECORD.read_json(cluster.noted_authorities() or "{}").authorities
        except OutsideError:
            self._known = {}  # what units show says enough to begin anew

    @property
    def bundle(self) -> bytes:
        """PEM of every authority that is to be published beside the cluster's own."""
        return "".join(each.pem for each in self._known.values()).encode()

    def review(self, ours: bytes, answered: bytes) -> None:
        """Leader: note how far each authority is; the others only hear which are our own.

        Args:
            ours: PEM of the cluster's own client authorities.
            answered: PEM of those that have answered any unit.
        """
        self._ours = _by_mark(ours)
        if not self._cluster.leads():
            return
        shown = (each.encode() for each in self._cluster.chains().values())
        needed = certificate.without(certificate.union(b"", answered, *shown), ours)
        self._known = migration.review(self._known, _by_mark(needed), self._scene())
        text = _RECORD.to_json(_Noted(self._known)) if self._known else ""
        self._cluster.note_authorities(text)

    def may_show(self, chain: Chain, shown: bytes | None) -> bool:
        """Whether this unit may show a certificate with this chain now.

        Args:
            chain: of the new certificate.
            shown: PEM of the authorities above the one that it shows, None where there is none.
        """
        return migration.may_show(
            chain.root[:_MARK],
            None if shown is None else _by_mark(shown),
            self._known,
            self._scene().units,
            founded=self._cluster.generation() is not None,
        )

    def why(self, chain: Chain) -> str:
        """What a certificate with this chain is held back for, in one sentence."""
        return migration.sentence(chain.root[:_MARK], self._known, self._scene(), self._leader)

    def rest(self) -> str:
        """Leader: which authorities stay published although nobody needs them, "" for none."""
        idle = [each for each in self._known.values() if each.idle]
        if not idle or not self._cluster.leads():
            return ""
        names = {_name(each.pem.encode()) for each in idle}
        until = max(each.idle for each in idle) + self._lasts
        return migration.resting(names, until, self._leader)

    def next_look(self) -> float | None:
        """Leader: seconds until it is to look again although nobody has told anything."""
        if not self._known or not self._cluster.leads():
            return None
        scene = self._scene()
        soon = migration.next_look(self._known, scene)
        own = any(self._cluster.name in migration.silent(each, scene) for each in self._known)
        if own:  # nobody tells it that it has published them
            return 1.0
        return soon if soon is not None and soon < _SOON else None

    @property
    def _leader(self) -> str:
        return f"{self._cluster.name.partition('/')[0]}/leader"

    def _scene(self) -> Scene:
        """All that has certificates and stays can be asked by clients, or soon will be."""
        cluster, now = self._cluster, time.time()
        chains, certificates = cluster.chains(), cluster.certificates()
        told = [
            Unit(
                name,
                frozenset(cluster.published_authorities(name).split()),
                frozenset(_by_mark(chains.get(name, "").encode())),
            )
            for name, stays in sorted(cluster.goals().items())
            if stays and certificates.get(name)
        ]
        refused = revocation.of_all(cluster.revoked())
        people = issued.known(cluster.handed_out(), now)
        believed = (each for each in people if not each.signer or each.signer in self._ours)
        made = tuple(float(each.made) for each in believed if each.serial not in refused)
        overlap = cluster.overlap(self._lasts)
        return Scene(tuple(told), self._applications, made, overlap, now)


def tell(node: Node, relation: db.Db) -> None:
    """Say which authorities this unit publishes, wherever clients read them.

    Juju hands this on together with what the same hook published.
    """
    bundles = [operator_clients.server_ca(node), *relation.authorities()]
    common = set[str].intersection(*(set(_by_mark(each)) for each in bundles))
    node.peers.tell_published_authorities(" ".join(sorted(common)))


def _by_mark(pem: bytes) -> dict[str, str]:
    """Each certificate of a PEM text by the beginning of its fingerprint."""
    return {certificate.fingerprint(each)[:_MARK]: each.decode() for each in _sound(pem)}


def _sound(pem: bytes) -> Iterable[bytes]:
    for each in certificate.split(pem):
        try:
            certificate.fingerprint(each)
        except certificate.CertificateError:
            continue
        yield each


def _name(pem: bytes) -> str:
    try:
        (found,) = certificate.loaded(pem, "the certificate authority's certificate")
    except (certificate.CertificateError, ValueError):
        return "of before"
    return certificate.common_name_of(found.subject)
