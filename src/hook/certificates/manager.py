"""This unit's certificates: who signs them, when they are renewed, whether etcd may start.

Two trust domains (docs/decisions.md): peers believe only the cluster's own authority; clients are
believed by our client authority, whoever signed what the servers show. An etcd that is closed to
clients believes the peers' authority alone: `founder` is the administrator's certificate for that.
"""

from __future__ import annotations

import contextlib
import dataclasses
import hashlib
import json
import time
from typing import TYPE_CHECKING

from cluster.ca import migration
from cluster.model import generation
from etcd.server import config as etcd_config
from hook.certificates.ca_migration import Changeover
from machine import files
from relations import certificates
from tls import certificate, csr, renewal, revocation, store
from tls import chain as tls_chain
from tls.ca import Authority, KeyType, Usage
from tls.generation_uri import Served

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from hook.context.unit import Node
    from relations.peer.relation import Peers


LOOPBACK = ("127.0.0.1", "::1", "localhost")
ADMIN = "root"  # the user that etcd's own auth wants for administration
_NAMES = ("peer", "server", "client", etcd_config.GATEWAY, etcd_config.CLOSED_TLS)
FRESH = 6 * 3600  # seconds that certificates found in order are not looked at without an event
_LEAVING = 30.0  # seconds between two looks whether a unit that leaves has left


@dataclasses.dataclass(frozen=True)
class Trust:
    """What came of it.

    Attributes:
        ready: all certificates are on disk: etcd may start.
        message: what is waited for, or what is wrong, in one sentence.
        wrong: the message names a fault that somebody has to mend.
        again: seconds until another look is due of which no event tells, None for none.
    """

    ready: bool
    message: str = ""
    wrong: bool = False
    again: float | None = None


def revoke(node: Node) -> bool:
    """Leader: remember the certificates of all units, and give up those of units that are gone.

    A unit is gone when Juju has it no more and no member is its: certificates are not what takes
    a member out. What another unit has, too, stays believed: a unit says itself what it has.

    Args:
        node: this unit, which has looked at etcd.

    Returns:
        Whether a unit is leaving. When it has left the relation, no event tells of its end, and
        the charm is woken; one whose machine is gone never comes so far by itself.
    """
    members = node.state.members
    if members is None:
        return False
    cluster = node.peers
    now, goals = time.time(), cluster.goals()
    issued = {unit: revocation.of_unit(text) for unit, text in cluster.issued().items()}
    for unit, text in cluster.certificates().items():
        issued[unit] = revocation.merged(issued.get(unit, {}), revocation.of_unit(text))
    names = {member.name for member in members}
    settled = "" not in names  # a member that has no name yet may be anybody's
    gone = [u for u in issued if u not in goals and generation.member_name(u) not in names]
    given_up = revocation.of_all(cluster.revoked())
    for unit in gone if settled else ():
        given_up |= issued.pop(unit)
    had = {serial for serials in issued.values() for serial in serials}
    given_up = {serial: until for serial, until in given_up.items() if serial not in had}
    cluster.set_issued({u: revocation.to_text(s) for u, s in sorted(issued.items()) if s})
    cluster.set_revoked(revocation.to_text(revocation.latest(given_up, now=now)))
    leaving = {unit for unit in issued if not goals.get(unit)}
    if leaving - cluster.joined():
        node.wake_in(_LEAVING)
    return bool(leaving)


class Keyring:
    """The certificates of this unit: `peer`, `server`, `gateway`, `client` and `founder`.

    `ca.pem` beside `client` verifies what the servers show, the one beside `gateway` says who is a
    client of etcd.

    Args:
        disk: where they are.
        cluster: the peer relation.
        relation: the `certificates` relation.
        unit: this unit's name.
        application: the application's name.
        model_uuid: the model's.
        token: token of the data that this unit has now, None without any.
        trust_clients: clients of the `certificates` relation's authority are believed as well.
        extra_sans: names and addresses of the server certificate that Juju does not know.
        overlap: the option `authority-overlap`, seconds.
        applications: there are some on `db` or `cos-agent`.
        key_type: `rsa` or `ec`, for signing requests on the `certificates` relation.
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
    ):
        self._key_type = KeyType(key_type)
        self._disk = disk
        self._checked = disk.path("server").with_name("checked.json")
        self._peers = cluster
        self._relation = relation
        self._token = token
        self._trust_clients = trust_clients
        self._extra_sans = tuple(extra_sans)
        self._moves = Changeover(cluster, overlap, applications=applications)
        self._member = generation.member_name(unit)
        self._common_name = certificates.common_name(application, unit, model_uuid)

    def is_fresh(self) -> bool:
        """Whether `ensure` found all in order lately, with the authorities of today."""
        if not all(self._disk.path(name).exists() for name in _NAMES):
            return False
        try:
            noted = json.loads(self._checked.read_text())
            if self._was_due(float(noted["at"])):
                return False
            age = time.time() - float(noted["at"])
            uris = self._uris()
            told = uris is None or noted["uris"] == list(uris)
            same = noted["chains"] == self._chains_mark()
            same = same and noted["mark"] == self._peers.authorities_mark()
            same = same and noted["sources"] == list(self._peers.sources())
            return told and same and 0 <= age < FRESH
        except (OSError, ValueError, KeyError, TypeError):
            return False

    def ensure(self) -> Trust:
        """Bring the certificates on disk in line with the authorities and addresses."""
        trust = self._ensure()
        if trust.ready:
            rest = "" if trust.message else self._moves.rest()
            trust = dataclasses.replace(
                trust, message=trust.message or rest, again=self._moves.next_look()
            )
        self.heed()
        if not trust.ready or trust.message:
            self._checked.unlink(missing_ok=True)
        elif not self.is_fresh():
            noted = {
                "at": time.time(),
                "mark": self._peers.authorities_mark(),
                "chains": self._chains_mark(),
                "uris": self._uris(),
                "sources": self._peers.sources(),
            }
            files.write(self._checked, json.dumps(noted))
        return trust

    def announce(self) -> None:
        """Have the peer certificate name the committed generation before etcd starts its data.

        Whoever runs an older one stops when it meets this certificate (see `keeper.fence`).
        """
        facts, uris = self._disk.load("peer"), self._uris()
        if facts is None or uris is None or facts.uris == uris:
            return
        authorities = self._peers.authorities()
        if authorities is not None:
            signer = authorities.peer
            self._sign("peer", signer, self._member, facts.sans, signer.ca, uris)
            self._tell()

    def heed(self) -> Trust:
        """Have etcd refuse the certificates that the leader says are believed no more.

        This unit's own stay believed, whatever it is told. etcd reads the list at its next
        handshake.
        """
        if not self._disk.path("peer").exists():  # the authorities may have come only just now
            return Trust(True)
        told = self._peers.revoked()
        listed, noted = (self._disk.path("server").with_name(n) for n in ("revoked.crl", "heeded"))
        with contextlib.suppress(OSError):
            if listed.exists() and noted.read_text() == told:
                return Trust(True)
        if (authorities := self._peers.authorities()) is not None:
            own = self._own()
            refused = {k: v for k, v in revocation.of_all(told).items() if k not in own}
            files.write(listed, revocation.render(authorities.peer, refused), 0o644)
            files.write(noted, told, 0o644)
        return Trust(True)

    def _own(self) -> dict[str, int]:
        """The certificates of this unit that one of our authorities signed."""
        found = {name: self._disk.load(name) for name in _NAMES}
        peer, server = found["client"], found["server"]
        if server and peer and server.signer != peer.signer:
            del found["server"]  # another authority's serial numbers mean nothing beside ours
        return {f.serial: int(f.not_after) for f in found.values() if f and f.serial}

    def _tell(self) -> None:
        """Tell the leader which certificates this unit has."""
        self._peers.tell_certificates(revocation.to_text(self._own()))

    def _uris(self) -> tuple[str, ...] | None:
        """What the peer certificate is to say, None for what it says already.

        A unit without data can only start that of the committed generation.
        """
        record, token = self._peers.generation(), self._token()
        if record is None or token not in (None, record.token):
            return None
        return (Served.of(record.number, record.token).uri,)

    def _was_due(self, since: float) -> bool:
        """Whether a certificate has become due: a short one does within `FRESH`."""
        held = [self._disk.load(name) for name in _NAMES]
        return renewal.next_due([each for each in held if each], since) <= time.time()

    def _ensure(self) -> Trust:
        addresses = self._peers.addresses()
        known = {*addresses.client_sans, *LOOPBACK, self._member}
        server_sans = tuple(sorted({*known, *self._extra_sans}))
        asked = self._request(server_sans) if self._relation.related else None
        if asked:
            self._relation.request(self._common_name, server_sans, asked)
        authorities = self._peers.ensure_authorities()
        if authorities is None:
            return Trust(False, "waiting for the leader to make the cluster's authorities")
        # It is shown to the other units' charms, too, where etcd is closed to clients.
        known = {*addresses.peer_sans, *addresses.client_sans, *self._peers.sources()}
        peer_sans = tuple(sorted({*known, self._member}))
        signer = authorities.peer
        self._sign("peer", signer, self._member, peer_sans, signer.ca, self._uris())
        self._sign(etcd_config.CLOSED_TLS, signer, ADMIN, (), signer.ca)

        answer = self._relation.answer(self._common_name, server_sans, asked)
        answered = certificate.union(b"", self._relation.client_ca(), answer.ca)
        self._moves.review(authorities.client.ca, answered)
        trust = self._all_authorities(authorities.client, answer.ca)
        clients = authorities.client.for_clients
        self._sign("client", clients, ADMIN, (), trust)
        # Nobody's name: etcd takes the one in it for the user's, where HTTP has no Accept header.
        believed = trust if self._trust_clients and self._relation.related else None
        self._sign(etcd_config.GATEWAY, clients, "", (), believed or authorities.client.ca)
        self._tell()
        ours = authorities.client
        if answer.state is certificates.State.NOT_RELATED:
            self._sign("server", ours, self._member, server_sans, ours.ca)
            self._tell()
            self._tell_chain(ours)
            return Trust(True)
        if answer.state is certificates.State.READY:
            try:
                held_back = self._accept(answer, ours, server_sans)
                self._tell_chain(ours)
                return Trust(True, held_back)
            except certificate.CertificateError as error:
                answer = self._relation.refuse(error)
        if self._disk.load("server") is not None:
            self._keep_serving(ours, server_sans)
        self._tell_chain(ours)
        return self._without(answer, ours)

    def _accept(self, answer: certificates.Answer, ours: Authority, sans: tuple[str, ...]) -> str:
        """Show what the authority answered with, or say what it is held back for.

        Raises:
            CertificateError: it cannot be used; what was shown stays.
        """
        chain = tls_chain.arranged(answer.cert, answer.ca)
        shown = self._disk.holds("server", chain.sent, answer.key)
        facts = self._disk.load("server") if shown else None
        if facts is None:
            tls_chain.check(chain, time.time())
            facts = certificate.check_pair(
                chain.sent, answer.key, answer.ca, self._common_name, sans
            )
        if migration.ends(facts, time.time()):
            what = "it" if facts.usable_until == facts.not_after else "its authority"
            until = time.strftime("%Y-%m-%d %H:%M", time.gmtime(facts.usable_until))
            raise certificate.CertificateError(f"{what} ends {until} UTC, and no other has come")
        begins = max(facts.not_before, facts.chain_begins)
        early = begins > time.time()  # clients refuse it until then
        if not shown and (early or not self._moves.may_show(chain, self._above_shown(ours))):
            self._keep_serving(ours, sans)
            if renewal.ends_soon(facts, time.time()):
                self._request(sans, spent=answer.key)  # the next hook publishes it
            return _early(begins) if early else self._moves.why(chain)
        self._disk.accept(
            "server",
            chain.sent,
            answer.key,
            answer.ca,
            self._common_name,
            sans,
            trust=ours.ca,
        )
        return ""

    def _above_shown(self, ours: Authority) -> bytes | None:
        """PEM of the outside authorities above what this unit shows, None where it has nothing.

        Beside an outside one, its bundle has ours, and that may have been replaced since.
        """
        held = self._disk.read("server")
        if held is None:
            return None
        cert, _, bundle = held
        others = certificate.without(bundle, ours.ca)
        if others:
            with contextlib.suppress(certificate.CertificateError):
                others = certificate.without(tls_chain.arranged(cert, bundle).above, ours.ca)
        return others

    def _keep_serving(self, ours: Authority, sans: tuple[str, ...]) -> None:
        """Show one of our own where there is none, or it is one, or another's has all but ended.

        All clients believe it.
        """
        facts = self._disk.load("server")
        own = {certificate.fingerprint(each) for each in certificate.split(ours.ca)}
        if facts is None or facts.signer in own or migration.ends(facts, time.time()):
            self._sign("server", ours, self._member, sans, ours.ca)
            self._tell()

    def _all_authorities(self, ours: Authority, answered: bytes) -> bytes:
        """What verifies every member: all that any unit serves with, or is about to.

        The same for every unit that heard the same: whoever reads one of them can ask them all.
        """
        shown = [chain.encode() for chain in self._peers.chains().values()]
        own = self._above_shown(ours) or b""
        others = (self._relation.client_ca(), answered, own, self._moves.bundle, *shown)
        return certificate.union(ours.ca, *others)

    def _tell_chain(self, ours: Authority) -> None:
        """Tell the others what verifies this unit, and drop here what verifies nobody any more."""
        chain, client = self._above_shown(ours) or b"", self._disk.read("client")
        if self._peers.tell_chain(chain.decode()) and client is not None:
            believed = self._all_authorities(ours, b"")
            self._disk.publish("client", client[0], client[1], believed)

    def _chains_mark(self) -> str:
        """Which authorities units serve with and publish, and what was decided of them."""
        shown = sorted(self._peers.chains().items())
        published = [self._peers.published_authorities(name) for name, _ in shown]
        decided = [self._peers.noted_authorities(), self._peers.overlap(0.0).ended]
        told = json.dumps([shown, published, decided])
        return hashlib.sha256(told.encode()).hexdigest()

    def _request(self, sans: tuple[str, ...], spent: bytes = b"") -> csr.Request:
        """The signing request, made anew when the certificate that answered it ends soon."""
        served, facts = self._disk.read("server"), self._disk.load("server")
        due = served and facts and renewal.ends_soon(facts, time.time())
        spent = served[1] if due and served and not spent else spent
        requests = csr.Requests(self._disk.path("server").with_name("request.json"))
        is_signed = self._relation.has_signed
        return requests.ensure(self._common_name, sans, spent, self._key_type, is_signed)

    def _without(self, answer: certificates.Answer, ours: Authority) -> Trust:
        """What served goes on serving while another certificate is waited for.

        To leave the authority is advised only where nothing serves: it would take away the
        certificate that does.
        """
        facts, message = self._disk.load("server"), answer.message
        serves = facts is not None and facts.usable_until > time.time()
        if facts is not None and serves and facts.signer != ours.fingerprint:
            until = time.strftime("%Y-%m-%d %H:%M", time.gmtime(facts.usable_until))
            message = f"{message}; etcd serves with the one that it has, until {until} UTC"
        ways = ", or ".join(filter(None, (answer.mend, "" if serves else answer.leave)))
        wrong = answer.state is certificates.State.WRONG
        if facts is not None and not wrong:
            message = message[:1].lower() + message[1:]  # it stands behind that all is well
        return Trust(facts is not None, f"{message}: {ways}" if ways else message, wrong)

    def _sign(
        self,
        name: str,
        signer: Authority,
        common_name: str,
        sans: tuple[str, ...],
        ca: bytes,
        uris: tuple[str, ...] | None = None,
    ) -> None:
        facts = self._disk.load(name)
        if uris is None and facts is not None:
            uris = facts.uris
        reason = "none yet"
        if facts is not None:
            reason = renewal.reason(
                facts,
                sans,
                time.time(),
                signer=signer.fingerprint,
                common_name=common_name,
                uris=uris,
            )
        held = self._disk.read(name)
        if reason or held is None:
            clients = (ADMIN, "")
            usage = Usage.CLIENT if common_name in clients else Usage.BOTH
            pair = signer.sign(common_name, sans, usage, uris=uris or ())
            cert, key = pair.cert, pair.key
        else:
            cert, key, _ = held
        self._disk.publish(name, signer.with_links(cert) if name == "peer" else cert, key, ca)


def _early(begins: float) -> str:
    moment = time.strftime("%Y-%m-%d %H:%M", time.gmtime(begins))
    return (
        f"Etcd shows the new certificate once it is valid, at {moment} UTC: compare the clocks of"
        " this machine and of the authority"
    )
