"""Issues, renews and installs this unit's certificates.

There are two trust domains. Peer connections trust only the cluster's peer CA. By default, client
certificates are verified against the cluster's client CA, even when an external CA signed the
server certificates. While client access is blocked, etcd trusts only the peer CA, so the charm
connects with the `founder` certificate, which that CA signs.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import time
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import structs

from cluster.analysis import wording
from cluster.model import generation
from etcd.server import config as etcd_config
from etcd.server import service
from hook.certificates.ca_migration import CaMigration
from hook.certificates.old_ca import OldCa
from machine import files, state_file
from machine.state_file import StateFile
from relations import certificates
from tls import certificate, csr, renewal, revocation, store
from tls import chain as tls_chain
from tls.ca import CA, KeyType, Usage
from tls.generation_uri import GenerationId

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Iterable

    from hook.context.unit import ObservedNode
    from relations.peer.relation import Peers


LOOPBACK = ("127.0.0.1", "::1", "localhost")
ADMIN = "root"  # etcd's administrative user
_NAMES = ("peer", "server", "client", etcd_config.GATEWAY, etcd_config.CLOSED_TLS)
RECHECK_INTERVAL = 6 * 3600  # seconds between full certificate checks when no event requires one
_DEPARTURE_POLL = 30.0  # seconds between checks whether a departing unit is gone
_CHECKED = StateFile(
    state_file.CONFIG_DIR / "tls/checked.json",
    state_file.json_value(dict[str, Any]),
    default=None,
)
_CRL_SOURCE = StateFile(
    state_file.CONFIG_DIR / "tls/heeded",
    state_file.TEXT,
    default=None,
)


class CertificateStatus(msgspec.Struct, frozen=True):
    """The state of this unit's certificates.

    Attributes:
        ready: all certificates are on disk, so etcd can start.
        message: what the unit is waiting for, or what is wrong.
        blocked: the message describes a problem that the operator must fix.
        recheck_in: seconds until a check that no Juju event will trigger, or None.
    """

    ready: bool
    message: str = ""
    blocked: bool = False
    recheck_in: float | None = None


def revoke_departed_units(node: ObservedNode) -> bool:
    """On the leader, record every unit's certificates and revoke those of removed units.

    A unit counts as removed once it is gone from both Juju and the member list, so revocation
    never cuts off a member. A removed unit could have reported another unit's serial number, so a
    number that a remaining unit also reports is not revoked.

    Returns:
        Whether a unit is being removed. If that unit has already left the peer relation, a
        reconcile is scheduled, because Juju sends no further event about it. Nothing is scheduled
        before then, because a unit on a lost machine can stay in the relation forever.
    """
    members = node.members
    if members is None:
        return False
    cluster = node.peers
    now = time.time()
    goals = cluster.goals()
    issued = {unit: revocation.parse_unit_serials(text) for unit, text in cluster.issued().items()}
    for unit, text in cluster.certificates().items():
        issued[unit] = revocation.merged(issued.get(unit, {}), revocation.parse_unit_serials(text))
    names = {member.name for member in members}
    settled = "" not in names  # A member without a name could belong to any unit.
    gone = [u for u in issued if u not in goals and generation.member_name(u) not in names]
    revoked = revocation.parse_revoked_serials(cluster.revoked())
    for unit in gone if settled else ():
        revoked |= issued.pop(unit)
    in_use = {serial for serials in issued.values() for serial in serials}
    revoked = {serial: until for serial, until in revoked.items() if serial not in in_use}
    removal_under_way = bool(gone) or not all(goals.values())
    if removal_under_way or not _awaits_restored_units(node):
        cluster.set_issued({u: revocation.to_text(s) for u, s in sorted(issued.items()) if s})
    cluster.set_revoked(revocation.to_text(revocation.latest(revoked, now=now)))
    leaving = {unit for unit in issued if not goals.get(unit)}
    if leaving - cluster.joined():
        node.schedule_reconcile_exactly(_DEPARTURE_POLL)
    return bool(leaving)


def _awaits_restored_units(node: ObservedNode) -> bool:
    """Return whether a unit has yet to report the peer certificate that it got in a restore.

    Each write to the application databag runs a hook on every unit, so the leader records those
    certificates together. A periodic hook does not wait, because the unit may be dead.
    """
    record = node.peers.generation()
    if node.is_periodic or record is None or not record.detail.previous_token:
        return False
    return any(unit.disk.token == record.detail.previous_token for unit in node.peers.units())


class Keyring:
    """This unit's certificates: `peer`, `server`, `gateway`, `client` and `founder`.

    The `ca.pem` next to `client` verifies the servers. The one next to `gateway` holds the CAs
    that etcd trusts for clients.

    Args:
        cluster: the peer relation.
        relation: the `certificates` relation.
        token: returns the generation token of this unit's data, or None if it has no data.
        trust_clients: also trust client certificates from the external CA.
        extra_sans: names and addresses for the server certificate, in addition to Juju's.
        overlap: the option `authority-overlap`, in seconds.
        applications: whether any application is related on `db` or `cos-agent`.
        key_type: `rsa` or `ec`, for signing requests on the `certificates` relation.
        pinned: client certificates to trust individually, without their CA, as PEM. See
            `cluster.access.trust`.
        old_ca: the CAs of a cluster that is or was being taken over.
        is_drill: production trusts the CA of the server certificate, so a client must not be able
            to log in with that certificate.
    """

    def __init__(
        self,
        disk: store.Store,
        cluster: Peers,
        relation: certificates.Certificates,
        unit: str,
        application: str,
        model_uuid: str,
        token: Callable[[], str | None] = lambda: None,
        trust_clients: bool = False,
        extra_sans: Iterable[str] = (),
        overlap: float = 86400.0,
        applications: bool = False,
        key_type: str = "rsa",
        pinned: bytes = b"",
        old_ca: OldCa | None = None,
        is_drill: bool = False,
    ):
        self._is_drill = is_drill
        self.old_ca = old_ca or OldCa()
        # Taken now, because `ensure` adds the relation's certificate to `old_ca`.
        self._old_fingerprint = self.old_ca.fingerprint
        self._pinned = pinned
        self._key_type = KeyType(key_type)
        self._disk = disk
        self._checked = _CHECKED.beside(disk.path("server"))
        self._peers = cluster
        self._relation = relation
        self._token = token
        self._staged: dict[tuple[str, ...], tuple[bytes, bytes, bytes]] = {}
        self._trust_clients = trust_clients
        self._extra_sans = tuple(extra_sans)
        self._migration = CaMigration(cluster, overlap, applications=applications)
        self._member = generation.member_name(unit)
        self._common_name = certificates.common_name(application, unit, model_uuid)

    def is_fresh(self) -> bool:
        """Return whether `ensure` succeeded recently, and the CAs have not changed since."""
        if not all(self._disk.path(name).exists() for name in _NAMES):
            return False
        try:
            recorded = self._checked.load()
            if self._became_due(float(recorded["at"])):
                return False
            age = time.time() - float(recorded["at"])
            uris = self._generation_uris()
            same = uris is None or recorded["uris"] == list(uris)
            same = same and recorded["chains"] == self._chains_digest()
            same = same and recorded["mark"] == self._peers.authorities_fingerprint()
            same = same and recorded["sources"] == list(self._peers.source_addresses())
            return same and 0 <= age < RECHECK_INTERVAL
        except (OSError, ValueError, KeyError, TypeError):
            return False

    def ensure(self) -> CertificateStatus:
        """Update the certificates on disk to match the current CAs and addresses."""
        chains = self._peers.chains()
        status = self._ensure()
        if self._peers.is_leader() and self._peers.chains() != chains:
            # This unit may have been the last to use a CA. Juju sends it no event for its own
            # databag, so record that now.
            status = self._ensure()
        if status.ready:
            message = status.message or self._migration.overlap_message()
            status = CertificateStatus(True, message, status.blocked, self._migration.next_check())
        self.update_crl()
        if not status.ready or status.message:
            self._checked.remove()
        elif not self.is_fresh():
            recorded = {
                "at": time.time(),
                "mark": self._peers.authorities_fingerprint(),
                "chains": self._chains_digest(),
                "uris": self._generation_uris(),
                "sources": self._peers.source_addresses(),
            }
            try:
                self._checked.write(recorded)
            except OSError:  # The record only saves time, so a full disk must not stop the hook.
                files.remove(self._checked.path)
        if status.ready and status.message and self._peers.dying:
            # Juju removes a leaving unit's relations first. Advice about them would mislead.
            return CertificateStatus(True)
        return status

    def stage_generation(self) -> None:
        """Sign the peer certificate that `announce_generation` will install later.

        It is not installed yet, because etcd is still running on the old data and would present
        the new certificate at once.
        """
        if record := self._peers.generation():
            self._sign_generation((GenerationId.of(record.number, record.token).uri,))

    def announce_generation(self) -> None:
        """Name the current generation in the peer certificate. Call this before starting etcd.

        A member that still runs an older generation stops when it sees this certificate
        (`keeper.fencing`).
        """
        facts = self._disk.load("peer")
        uris = self._generation_uris()
        if facts is None or uris is None or facts.uris == uris or "peer" in self.old_ca.presented:
            return
        if signed := self._sign_generation(uris):
            self._disk.publish("peer", *signed)
            self._publish_serials()

    def _sign_generation(self, uris: tuple[str, ...]) -> tuple[bytes, bytes, bytes] | None:
        """Return a peer certificate with these URIs, together with its private key and its CA.

        The result is cached for the rest of the hook. Return None if the current peer certificate
        or the cluster's CAs are missing.
        """
        if uris not in self._staged:
            facts = self._disk.load("peer")
            authorities = self._peers.authorities()
            if facts is None or authorities is None:
                return None
            signer = authorities.peer
            pair = signer.sign(self._member, facts.sans, Usage.BOTH, uris=uris)
            self._staged[uris] = (signer.with_links(pair.cert), pair.key, signer.ca)
        return self._staged[uris]

    def update_crl(self) -> CertificateStatus:
        """Write the CRL, and then pass on the leader's request for a rolling restart."""
        # The CAs may have arrived only during this hook.
        if self._disk.path("peer").exists():
            folder = self._disk.path("server").parent
            if self._write_crl(folder):
                service.record_restart_request(folder, self._peers.restart_request())
        return CertificateStatus(True)

    def has_current_crl(self) -> bool:
        """Return whether etcd rejects new connections with every revoked certificate."""
        return _CRL_SOURCE.inside(self._disk.path("server").parent).read() == self._peers.revoked()

    def _write_crl(self, folder: pathlib.Path) -> bool:
        """Write the leader's revoked serial numbers, except this unit's own, to the CRL.

        Return whether the CRL is up to date.
        """
        text = self._peers.revoked()
        crl = folder / "revoked.crl"
        source = _CRL_SOURCE.inside(folder)
        with contextlib.suppress(OSError):
            if crl.exists() and source.read() == text:
                return True
        if (authorities := self._peers.authorities()) is None:
            return False
        own = self._own_serials()
        listed = revocation.parse_revoked_serials(text)
        revoked = {serial: expiry for serial, expiry in listed.items() if serial not in own}
        files.write(crl, revocation.render(authorities.peer, revoked), 0o644)
        source.write(text)
        return True

    def _own_serials(self) -> dict[str, int]:
        """Return the serial numbers and expiry times of this unit's certificates from our CAs."""
        found = {name: self._disk.load(name) for name in _NAMES}
        # Our CRL must not revoke another CA's certificate, which others may use too.
        always_ours = (found[etcd_config.GATEWAY], found[etcd_config.CLOSED_TLS])
        signers = {facts.signer for facts in always_ours if facts}
        found = {name: f for name, f in found.items() if f and f.signer in signers}
        return {f.serial: int(f.not_after) for f in found.values() if f and f.serial}

    def _publish_serials(self) -> None:
        """Publish this unit's serial numbers, so that the leader can revoke them later."""
        self._peers.publish_certificates(revocation.to_text(self._own_serials()))

    def _generation_uris(self) -> tuple[str, ...] | None:
        """Return the URIs that name this unit's generation in its peer certificate.

        Return None if the certificate should keep its current URIs.

        A unit without data gets the committed generation, because that is the only one it can
        start.
        """
        record = self._peers.generation()
        token = self._token()
        if record is None or token not in (None, record.token):
            return None
        return (GenerationId.of(record.number, record.token).uri,)

    def _became_due(self, since: float) -> bool:
        """Return whether a certificate became due for renewal after the time `since`.

        A short-lived certificate can become due within `RECHECK_INTERVAL`.
        """
        current = [self._disk.load(name) for name in _NAMES]
        return renewal.next_due([each for each in current if each], since) <= time.time()

    def _ensure(self) -> CertificateStatus:
        addresses = self._peers.addresses()
        known = {*addresses.client_sans, *LOOPBACK, self._member}
        server_sans = tuple(sorted({*known, *self._extra_sans}))
        request = self._signing_request(server_sans) if self._relation.related else None
        if request:
            self._relation.request(self._common_name, server_sans, request)
        authorities = self._peers.ensure_authorities()
        if authorities is None:
            return CertificateStatus(
                False, "Waiting for the leader to create the cluster's certificate authorities"
            )
        # While client access is blocked, etcd presents the peer certificate on its client port, to
        # which the charm on other units connects. So the peer certificate must also include the
        # client addresses.
        known = {*addresses.peer_sans, *addresses.client_sans, *self._peers.source_addresses()}
        peer_sans = tuple(sorted({*known, self._member}))
        response = self._relation.response(self._common_name, server_sans, request)
        old = self.old_ca = self.old_ca.with_response(response)
        signer = authorities.peer
        peer_cas = signer.ca + old.peer_ca
        self._sign("peer", signer, self._member, peer_sans, peer_cas, self._generation_uris())
        self._sign(etcd_config.CLOSED_TLS, signer, ADMIN, (), signer.ca)

        received = certificate.union(b"", self._relation.client_ca(), response.ca)
        self._migration.review(
            authorities.client.copies,
            received,
            self._relation.relation_id,
            serving=not old.tentative,
        )
        trust = self._server_ca_bundle(authorities.client, response.ca)
        clients = authorities.client.client_signer
        self._sign("client", clients, ADMIN, (), trust)
        # The gateway certificate must have no common name. If it had one, etcd would use that name
        # as the user of any HTTP request without an Accept header.
        client_cas = self._client_ca_bundle(authorities.client, trust, received + response.cert)
        client_cas += self._pinned
        client_cas += certificate.without(old.client_ca, client_cas)
        self._sign(etcd_config.GATEWAY, clients, "", (), client_cas)
        self._publish_serials()
        status = self._ensure_server(response, authorities.client, server_sans)
        self._publish_chain(authorities.client)
        return status

    def _ensure_server(
        self, response: certificates.Response, ours: CA, sans: tuple[str, ...]
    ) -> CertificateStatus:
        if response.state is certificates.RequestState.NOT_RELATED:
            self._sign("server", ours, self._member, sans, ours.ca)
            self._publish_serials()
            return CertificateStatus(True)
        if response.state is certificates.RequestState.READY:
            try:
                return CertificateStatus(True, self._install_external(response, ours, sans))
            except certificate.CertificateError as error:
                response = self._relation.rejection(error)
        if self._disk.load("server") is not None:
            self._ensure_fallback(ours, sans)
        return self._pending_status(response, ours)

    def _install_external(
        self, response: certificates.Response, ours: CA, sans: tuple[str, ...]
    ) -> str:
        """Install the server certificate from the external CA, if it may be served already.

        Return "" if the certificate is installed. Otherwise return the reason for the delay.

        Raises:
            CertificateError: the certificate is unusable. The current one stays in use.
        """
        chain = tls_chain.build(response.cert, response.ca)
        installed = self._disk.has_pair("server", chain.presented, response.key)
        facts = self._disk.load("server") if installed else None
        if facts is None:
            tls_chain.check(chain, time.time())
            facts = certificate.check_pair(
                chain.presented, response.key, response.ca, self._common_name, sans
            )
        if renewal.is_expiring(facts, time.time()):
            what = "the certificate" if facts.usable_until == facts.not_after else "its CA"
            until = wording.format_time(facts.usable_until)
            raise certificate.CertificateError(
                f"{what} expires at {until}, and no replacement has arrived"
            )
        begins = max(facts.not_before, facts.chain_not_before)
        early = begins > time.time()  # Clients would reject it until then.
        if not installed and (
            early or not self._migration.may_present(chain, self._external_cas(ours))
        ):
            self._ensure_fallback(ours, sans)
            if renewal.is_due(facts, time.time()):
                self._signing_request(sans, spent=response.key)  # the next hook publishes it
            if early:
                return (
                    "the new server certificate is not valid until "
                    f"{wording.format_time(begins)}. Compare the clocks of this machine and the CA"
                )
            return self._migration.waiting_message(chain)
        bundle = certificate.bundle(ours.ca, response.ca)
        self._disk.publish("server", chain.presented, response.key, bundle)
        return ""

    def _external_cas(self, ours: CA) -> bytes | None:
        """Return the external CAs in the server certificate's chain as PEM.

        Return None if there is no server certificate. The bundle on disk also holds the cluster's
        own client CA, or a predecessor of it, which is left out.
        """
        current = self._disk.read("server")
        if current is None:
            return None
        cert, _, bundle = current
        others = certificate.without(bundle, ours.copies)
        if others:
            with contextlib.suppress(certificate.CertificateError):
                others = certificate.without(tls_chain.build(cert, bundle).issuers, ours.copies)
        return others

    def _ensure_fallback(self, ours: CA, sans: tuple[str, ...]) -> None:
        """Fall back on a server certificate from the cluster's client CA, which all clients trust.

        An external certificate is kept, unless it is about to expire.
        """
        facts = self._disk.load("server")
        own = {certificate.fingerprint(each) for each in certificate.split(ours.copies)}
        if facts is None or facts.signer in own or renewal.is_expiring(facts, time.time()):
            self._sign("server", ours, self._member, sans, ours.ca)
            self._publish_serials()

    def _server_ca_bundle(self, ours: CA, received: bytes) -> bytes:
        """Return the CAs that verify every member, now and after pending certificate changes.

        Units with the same relation data return the same bundle, so a client can take it from any
        unit.
        """
        chains = [chain.encode() for chain in self._peers.chains().values()]
        own = self._external_cas(ours) or b""
        others = (self._relation.client_ca(), received, own, self._migration.bundle, *chains)
        return certificate.union(ours.ca, self.old_ca.client_ca, *others)

    def _client_ca_bundle(self, ours: CA, server_cas: bytes, received: bytes) -> bytes:
        """Return the CAs whose client certificates etcd accepts.

        `server_cas` is the result of `_server_ca_bundle`. It keeps the CA of a removed relation
        for a while, which must only verify servers. `received` is what the relation provides now.
        """
        relation = self._relation.relation_id
        if not self._trust_clients or relation is None:
            return ours.ca
        earlier = certificate.without(server_cas, ours.ca + self.old_ca.client_ca + received)
        held = self._disk.read(etcd_config.GATEWAY)
        removed = self._migration.removed_cas(earlier, relation, held[2] if held else b"")
        return certificate.without(server_cas, removed)

    def _publish_chain(self, ours: CA) -> None:
        """Publish this unit's external CA chain, and stop trusting CAs that no unit uses."""
        chain = self._external_cas(ours) or b""
        client = self._disk.read("client")
        if self._peers.publish_chain(chain.decode()) and client is not None:
            server_cas = self._server_ca_bundle(ours, b"")
            self._disk.publish("client", client[0], client[1], server_cas)

    def _chains_digest(self) -> str:
        """Return a digest that changes with the CAs, their relation or the pinned certificates."""
        chains = sorted(self._peers.chains().items())
        overlap = self._peers.overlap(0.0)
        published = [self._peers.advertised_cas(name) for name, _ in chains]
        decided = [
            repr(sorted(self._peers.external_cas().items())),
            overlap.ended,
            *overlap.unconfirmed,
        ]
        relation = self._relation.relation_id
        text = json.dumps([chains, published, decided, relation, self._pinned.decode()])
        text += "drill" if self._is_drill else ""
        return hashlib.sha256((text + self._old_fingerprint).encode()).hexdigest()

    def _signing_request(self, sans: tuple[str, ...], spent: bytes = b"") -> csr.SigningRequest:
        """Return the signing request. It is replaced when the certificate is due for renewal."""
        served = self._disk.read("server")
        facts = self._disk.load("server")
        due = served and facts and renewal.is_due(facts, time.time())
        spent = served[1] if due and served and not spent else spent
        requests = csr.Requests(csr.FILE.beside(self._disk.path("server")).path)
        return requests.ensure(self._common_name, sans, spent, self._key_type)

    def _pending_status(self, response: certificates.Response, ours: CA) -> CertificateStatus:
        """Return the status for an external CA that has not provided a usable certificate.

        The current certificate stays in use. Removing the relation would discard that certificate,
        so the status suggests removal only if there is no valid certificate.
        """
        facts = self._disk.load("server")
        message = response.message
        serves = facts is not None and facts.usable_until > time.time()
        if facts is not None and serves and facts.signer != ours.fingerprint:
            until = wording.format_time(facts.usable_until)
            message = f"{message}; the current certificate is valid until {until}"
        remedies = ", or ".join(
            filter(None, (response.remedy, "" if serves else response.remove_command))
        )
        failed = response.state is certificates.RequestState.FAILED
        if facts is not None and not failed:
            message = message[:1].lower() + message[1:]  # It is appended to the healthy status.
        return CertificateStatus(
            facts is not None, f"{message}: {remedies}" if remedies else message, failed
        )

    def _sign(
        self,
        name: str,
        signer: CA,
        common_name: str,
        sans: tuple[str, ...],
        ca: bytes,
        uris: tuple[str, ...] | None = None,
    ) -> None:
        """Sign a certificate unless the current one still fits, and publish it with `ca`.

        If `uris` is None, the certificate keeps its current URIs. During a takeover, a certificate
        from the old cluster's CA is preferred to one from `signer`.
        """
        old_signer = self.old_ca.signer(name, self._peers.addresses().peer)
        pair = None if old_signer else self.old_ca.pair(name, self._disk)
        if name == "server" and (old_signer or pair):
            ca = certificate.bundle(ca, self.old_ca.client_ca)
        if pair is not None:
            self._disk.publish(name, tls_chain.complete(pair.cert, ca), pair.key, ca)
            return
        signer = old_signer or signer
        facts = self._disk.load(name)
        current = self._disk.read(name)
        if name == "peer" and old_signer and facts and facts.signer == signer.fingerprint:
            common_name = facts.common_name  # The old members may allow only a supplied name.
        if uris is None:
            uris = facts.uris if facts else ()
        wanted = (signer.fingerprint, common_name, certificate.normalize_sans(sans), uris)
        fits = facts and (facts.signer, facts.common_name, facts.sans, facts.uris) == wanted
        usage = Usage.BOTH if sans else Usage.CLIENT
        if name == "server" and self._is_drill:
            usage = Usage.SERVER
        fits = facts and fits and facts.server_only == (usage is Usage.SERVER)
        if facts and current and fits and not renewal.needs_renewal(facts, time.time()):
            cert, key, _ = current
        else:
            cert, key = structs.astuple(signer.sign(common_name, sans, usage, uris=uris))
        if old_signer:
            cert = tls_chain.complete(cert, ca)  # The old cluster may trust only the root.
        elif name == "peer":
            cert = signer.with_links(cert)
        self._disk.publish(name, cert, key, ca)
