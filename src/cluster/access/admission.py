"""Accepts or rejects requests on the `etcd-client` endpoint.

A user name and a prefix belong to the relation that was granted them first. Two prefixes may
overlap only if the shorter of them is in the option `shared-prefixes`. That option is also the
operator's consent to a prefix that holds another's keys. A request that becomes invalid keeps its
previous grant, so that a bad renewal does not cut off a running application.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from msgspec import structs

from cluster.access import accounts, trust
from cluster.access.model import (
    CHARM_PREFIX,
    DB_USER,
    AccessGrant,
    AccessRequest,
    AccessView,
    ClientCertificate,
    Credential,
    Refusal,
    Rejection,
)
from values import juju_run

MAX_PREFIX_BYTES = 512
MAX_NAME_BYTES = 48_000
"""The limit on the total size of the subject and issuer names of all pinned certificates.

etcd sends these names in every TLS handshake, in a list that can hold at most 65,535 bytes.
"""
RESERVED_PREFIXES = ("/registry/", "/calico/", "/coreos.com/network/")
"""The prefixes of Kubernetes, Calico and Flannel.

These clients connect through `db` or with a certificate, and so never declare their prefix.
"""
_OTHER_NAME = "Give the application a certificate with another common name"
_OTHER_PREFIX = "Configure the application with another prefix"


def _continuing_grants(view: AccessView) -> Iterator[AccessGrant]:
    """Yield each previously accepted request (`AccessGrant`) that its application still makes.

    Some applications renew a certificate by replacing the whole request, which changes its ID. So
    a new request takes over the grant of a withdrawn request with the same relation and prefix.
    The old certificate then keeps working for the time in the option `authority-overlap`, as in
    any other renewal.
    """
    requested = {request.key for request in view.requests}
    recorded = {grant.key for grant in view.record.grants}
    new = {(r.relation, r.prefix): r.id for r in view.requests if r.key not in recorded}
    for grant in view.record.grants:
        if grant.key in requested or grant.relation in view.unreadable:
            yield grant
        elif (successor := new.pop((grant.relation, grant.prefix), None)) is not None:
            previous = trust.replaced_credentials(view, grant)
            yield AccessGrant(grant.relation, successor, grant.prefix, previous=previous)


def unlisted_shared_prefixes(view: AccessView, grants: Sequence[AccessGrant]) -> list[str]:
    """Return the prefixes that are still shared, but no longer in the option `shared-prefixes`."""
    found: set[str] = set()
    for grant in grants:
        others = [CHARM_PREFIX, *_other_prefixes(grants, grant.relation)]
        found.update(_unlisted_overlaps(view, grant.prefix, others))
    return sorted(found)


def _other_prefixes(grants: Iterable[AccessGrant], relation: int) -> list[str]:
    return [grant.prefix for grant in grants if grant.relation != relation]


def _unlisted_overlaps(view: AccessView, prefix: str, others: Iterable[str]) -> list[str]:
    """Return the entries that `shared-prefixes` lacks for `prefix` to overlap `others`."""
    overlapping = (each for each in others if prefix.startswith(each) or each.startswith(prefix))
    shorter = {min(prefix, each, key=len) for each in overlapping}
    return sorted(shorter.difference(view.shared_prefixes))


class Admission:
    """Accepts or rejects each request in an `AccessView`.

    `grants` and `rejections` are by `AccessRequest.key`. `certificates` has the accepted
    certificates by fingerprint, each with its relation.
    """

    def __init__(self, view: AccessView):
        self._view = view
        grants = map(self._without_foreign_users, _continuing_grants(view))
        self.grants = {grant.key: grant for grant in grants if grant.credentials}
        self.rejections: dict[tuple[int, str], Rejection] = {}
        self.certificates: dict[str, tuple[ClientCertificate, int]] = {}
        self._holders = {c.user: g.relation for g in self.grants.values() for c in g.credentials}
        self._issued = {client.user for client in view.clients}
        self._name_bytes = sum(pin.name_bytes for pin in view.record.trust.pins.values())
        for request in sorted(view.requests, key=lambda request: request.key):
            self._judge(request)

    def _without_foreign_users(self, grant: AccessGrant) -> AccessGrant:
        """Return the grant without the credentials whose etcd user the charm did not create.

        A restore can bring back a user that was created by hand and has the same name as a
        credential. If the credential were kept, the related application would get that user's
        permissions.
        """
        etcd = self._view.etcd
        if etcd is None or not any(etcd.is_foreign(each.user) for each in grant.credentials):
            return grant
        current, pending = (
            None if each is None or etcd.is_foreign(each.user) else each
            for each in (grant.current, grant.pending)
        )
        previous = tuple(each for each in grant.previous if not etcd.is_foreign(each.user))
        return structs.replace(grant, current=current, pending=pending, previous=previous)

    def _judge(self, request: AccessRequest) -> None:
        certificate = request.certificate
        if request.rejection is not None:
            self.rejections[request.key] = request.rejection
        if request.rejection is not None or certificate is None or self._view.etcd is None:
            return
        rejection = (
            self._check_authentication(request)
            or self._check_version(request)
            or self._check_user(request, certificate)
            or self._check_prefix(request, certificate)
            or self._check_capacity(certificate)
        )
        if rejection is not None:
            self.rejections[request.key] = rejection
        elif not self._is_name_still_pinned(request, certificate):
            self._accept(request, certificate)

    def _accept(self, request: AccessRequest, certificate: ClientCertificate) -> None:
        grant = self.grants.get(request.key) or AccessGrant(*request.key, request.prefix)
        credential = Credential(certificate.user, certificate.fingerprint)
        pending = None if credential == grant.current else credential
        self.grants[request.key] = structs.replace(grant, prefix=request.prefix, pending=pending)
        self._name_bytes += self._added_name_bytes(certificate)
        self._holders[certificate.user] = request.relation
        self.certificates[certificate.fingerprint] = (certificate, request.relation)

    def _check_authentication(self, request: AccessRequest) -> Rejection | None:
        view = self._view
        enabled = view.option is None and view.etcd is not None and view.etcd.enabled
        if enabled or view.wants_authentication or request.key in self.grants:
            return None
        return Rejection(
            Refusal.AUTHENTICATION_OFF,
            "authentication is off, so access cannot be limited to a prefix",
            accounts.describe_enabling(view.application),
        )

    def _check_version(self, request: AccessRequest) -> Rejection | None:
        view = self._view
        if not view.prefix_leak or request.key in self.grants:
            return None
        upgrade = f"Start with {juju_run.quoted(view.application, 'upgrade')}"
        return Rejection(Refusal.OUTDATED_ETCD, view.prefix_leak, upgrade)

    def _check_user(
        self, request: AccessRequest, certificate: ClientCertificate
    ) -> Rejection | None:
        user = certificate.user
        view = self._view
        holder = self._holders.get(user)
        if holder == request.relation:
            return None
        if user == DB_USER or accounts.is_reserved(user, view.application):
            reason = "is reserved"
        elif holder is not None:
            reason = "belongs to another application"
        elif view.etcd is not None and view.etcd.is_foreign(user):
            reason = "belongs to an etcd user that the charm did not create"
        elif user in self._issued and not certificate.issued_by_operator:
            reason = "belongs to a certificate from generate-client-certificates"
        else:
            return None
        return Rejection(Refusal.USER_TAKEN, f"the common name {user!r} {reason}", _OTHER_NAME)

    def _check_prefix(
        self, request: AccessRequest, certificate: ClientCertificate
    ) -> Rejection | None:
        prefix = request.prefix
        grant = self.grants.get(request.key)
        if grant is not None and grant.prefix == prefix:
            return None
        if not prefix or not prefix.isprintable() or len(prefix.encode()) > MAX_PREFIX_BYTES:
            message = f"the prefix must be 1 to {MAX_PREFIX_BYTES} bytes of printable text"
            return Rejection(Refusal.PREFIX, message, _OTHER_PREFIX)
        view = self._view
        if prefix.startswith(CHARM_PREFIX):
            message = f"the prefix {prefix!r} is reserved for the charm's own keys"
            return Rejection(Refusal.PREFIX, message, _OTHER_PREFIX)
        taken = {
            "the charm's own keys": [CHARM_PREFIX],
            "the keys of Kubernetes, Calico or Flannel": RESERVED_PREFIXES,
            "the prefix of another application": _other_prefixes(
                self.grants.values(), request.relation
            ),
            "the prefix of a certificate from generate-client-certificates": (
                client.prefix
                for client in view.clients
                if client.prefix and not client.read_only and client.user != certificate.user
            ),
        }
        for owner, others in taken.items():
            if unlisted := _unlisted_overlaps(view, prefix, others):
                return Rejection(
                    Refusal.PREFIX,
                    f"the prefix {prefix!r} overlaps {owner}",
                    f"{_OTHER_PREFIX}, or add {unlisted[0]!r} to etcd's option shared-prefixes",
                )
        if request.key in view.occupied:
            return Rejection(
                Refusal.PREFIX,
                f"the prefix {prefix!r} holds keys that may be another client's",
                f"{_OTHER_PREFIX}, or add {prefix!r} to etcd's option shared-prefixes",
            )
        return None

    def _check_capacity(self, certificate: ClientCertificate) -> Rejection | None:
        added = self._added_name_bytes(certificate)
        if not added or self._name_bytes + added <= MAX_NAME_BYTES:
            return None
        return Rejection(
            Refusal.TOO_MANY,
            "etcd's list of individually trusted client certificates is full",
            "Use a certificate from generate-client-certificates, or remove another relation",
        )

    def _added_name_bytes(self, certificate: ClientCertificate) -> int:
        fingerprint = certificate.fingerprint
        known = fingerprint in self._view.record.trust.pins or fingerprint in self.certificates
        return 0 if known else certificate.name_bytes

    def _is_name_still_pinned(
        self, request: AccessRequest, certificate: ClientCertificate
    ) -> bool:
        """Return whether a member may still trust another relation's certificate for this user.

        The request must then wait until the members have restarted without that certificate.
        Otherwise the application that had the user name before could access the new prefix.
        """
        if self._holders.get(certificate.user) == request.relation:
            return False
        return any(
            pin.user == certificate.user
            and pin.relation != request.relation
            and fingerprint != certificate.fingerprint
            and pin.may_be_loaded(self._view.loaded_version)
            for fingerprint, pin in self._view.record.trust.pins.items()
        )
