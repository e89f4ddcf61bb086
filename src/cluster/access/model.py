"""The input of the access policy, and the record that the leader keeps between hooks."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import NamedTuple

import msgspec

from cluster.model.rotation_record import Overlap

ROOT = "root"
"""The name of etcd's administrator, and of the role that may do everything."""
DB_USER = "client"
"""The common name of every certificate on the `db` relation."""
ROLE_PREFIX = "etcd-charm:"
"""The charm gives each of its users a role with this prefix and the user's name."""
CHARM_PREFIX = "/etcd-charm/"
"""The prefix of the keys that the charm itself stores in etcd."""
REVERTS_PREFIX = f"{CHARM_PREFIX}reverts/"
"""The prefix of the journals of reverts. These are the only keys of the charm that can be many."""
READ, READWRITE = 0, 2  # values of etcd's `Permission.Type`


class Permission(NamedTuple):
    """Access to the keys from `key` up to, but excluding, `range_end`."""

    key: bytes
    range_end: bytes
    mode: int

    @classmethod
    def for_prefix(cls, prefix: str, *, read_only: bool = False) -> Permission:
        """Return the permission for all keys with a prefix. An empty prefix means every key."""
        key = prefix.encode()  # UTF-8 has no byte 0xff, so the last byte can be incremented.
        end = key[:-1] + bytes([key[-1] + 1]) if key else b"\0"
        return cls(key or b"\0", end, READ if read_only else READWRITE)


class AuthStore(msgspec.Struct, frozen=True):
    """The users and roles in etcd.

    Attributes:
        enabled: whether authentication is on.
        user_roles: the roles of `root`, and of each user for which a charm role exists.
        permissions: the permissions of each charm role, by the name of its user.
    """

    enabled: bool = False
    users: frozenset[str] = frozenset()
    roles: frozenset[str] = frozenset()
    user_roles: Mapping[str, frozenset[str]] = msgspec.field(
        default_factory=dict[str, frozenset[str]]
    )
    permissions: Mapping[str, frozenset[Permission]] = msgspec.field(
        default_factory=dict[str, frozenset[Permission]]
    )

    def is_foreign(self, user: str) -> bool:
        """Return whether the user exists and the charm did not create it.

        The charm recognizes its own users by their role `etcd-charm:USER`, which also survives a
        restore. A user without any role counts as the charm's if that role exists, because a hook
        may have been interrupted between creating the user and granting the role.
        """
        if user not in self.users:
            return False
        held = self.user_roles.get(user, frozenset())
        return user not in self.permissions or (bool(held) and ROLE_PREFIX + user not in held)


class OperatorClient(msgspec.Struct, frozen=True):
    """A valid certificate from `generate-client-certificates` or `package-client-credentials`.

    Attributes:
        issued_at: Unix seconds.
        prefix: the prefix that it is limited to, or "" for all keys.
        gateway: whether the certificate is for etcd's JSON gateway. Such a certificate has no
            common name, and its user logs in with a password.
    """

    user: str
    issued_at: float = 0.0
    prefix: str = ""
    read_only: bool = False
    gateway: bool = False

    @property
    def limited(self) -> bool:
        """Whether the certificate is limited to a key prefix or to reading."""
        return bool(self.prefix) or self.read_only


class Refusal(enum.IntEnum):
    """Why a request is rejected. The values are the public codes in the relation's `status`.

    The interface reserves 4000 to 4999 for problems that can be fixed without removing the
    relation.
    """

    MALFORMED = 4001
    CERTIFICATE = 4002
    USER_TAKEN = 4003
    PREFIX = 4004
    TOO_MANY = 4005
    AUTHENTICATION_OFF = 4006
    OUTDATED_ETCD = 4007


class Rejection(NamedTuple):
    """Why a request is rejected, and what to do about it. Neither text ends in a period."""

    code: Refusal
    message: str
    resolution: str


class ClientCertificate(msgspec.Struct, frozen=True):
    """A usable client certificate from a related application.

    Attributes:
        user: its common name.
        fingerprint: its SHA-256, in hexadecimal.
        trust_pem: the PEM that the members must add to their trusted CAs to accept this
            certificate. It is "" if a CA that they already trust signed the certificate.
        name_bytes: the number of bytes that `trust_pem` adds to the list of CA names in each TLS
            handshake.
        issued_by_operator: it came from `generate-client-certificates`.
    """

    user: str
    fingerprint: str
    trust_pem: str = ""
    name_bytes: int = 0
    issued_by_operator: bool = False


class AccessRequest(msgspec.Struct, frozen=True):
    """One request on the `etcd-client` endpoint.

    Attributes:
        id: the request's ID within the relation. It is "" in version 0 of the interface.
        prefix: the keys that the application asks for.
        certificate: None if the application has not sent one yet, or if it is unusable.
        rejection: why the certificate is unusable, or None.
        application: the name of the related application.
    """

    relation: int
    id: str
    prefix: str
    certificate: ClientCertificate | None = None
    rejection: Rejection | None = None
    application: str = ""

    @property
    def key(self) -> tuple[int, str]:
        """The relation ID and request ID, which together identify the request."""
        return self.relation, self.id


class Credential(msgspec.Struct, frozen=True):
    """A certificate that was accepted for a request. This is a stored record.

    `user` is its common name, and `fingerprint` its SHA-256. `replaced_at` is the Unix time at
    which a newer certificate took its place, or 0.
    """

    user: str
    fingerprint: str
    replaced_at: float = 0.0


class AccessGrant(msgspec.Struct, frozen=True):
    """An accepted request. This is a stored record.

    Attributes:
        prefix: the keys that all of its credentials may read and write.
        current: the credential that the charm's published response names, or None before the first
            response.
        pending: a credential that not every member accepts yet.
        previous: replaced credentials. They keep working for the time in `authority-overlap`.
    """

    relation: int
    request: str
    prefix: str
    current: Credential | None = None
    pending: Credential | None = None
    previous: tuple[Credential, ...] = ()

    @property
    def key(self) -> tuple[int, str]:
        """The relation ID and request ID of the accepted request, as in `AccessRequest.key`."""
        return self.relation, self.request

    @property
    def credentials(self) -> tuple[Credential, ...]:
        """The certificates that have, or are about to get, access to this grant's prefix."""
        return (*filter(None, (self.current, self.pending)), *self.previous)


class PrefixOwner(msgspec.Struct, frozen=True):
    """Who was last granted a prefix. This is a stored record, which outlives the relation.

    Attributes:
        application: the application's name. It is "" if the grant is known only from etcd's roles,
            as in data that was restored from another deployment.
        user: in that case, the application's common name.
    """

    prefix: str
    application: str = ""
    user: str = ""


class CertificatePin(msgspec.Struct, frozen=True):
    """A client certificate that the members trust without its CA. This is a stored record.

    Each change to the set of these certificates gets a number, the trust version
    (`Trust.version`).

    Attributes:
        user: its common name. No other application may use it for as long as the pin exists.
        relation: the relation that sent it.
        pem: see `ClientCertificate.trust_pem`.
        name_bytes: see `ClientCertificate.name_bytes`.
        added: the first trust version that includes it, or 0 while it is still queued.
        dropped: the first trust version that excludes it again, or 0.
    """

    user: str
    relation: int
    pem: str
    name_bytes: int = 0
    added: int = 0
    dropped: int = 0

    @property
    def listed(self) -> bool:
        """Whether the current list of individually trusted certificates includes this one."""
        return bool(self.added) and not self.dropped

    def may_be_loaded(self, loaded_version: int) -> bool:
        """Return whether any member may trust this certificate.

        Args:
            loaded_version: the oldest version of the trusted certificates (`Trust.version`) that
                any running member has loaded.
        """
        return self.listed or self.dropped > loaded_version


class Trust(msgspec.Struct, frozen=True):
    """The stored record of the client certificates that members trust without their CA ("pins").

    Attributes:
        version: increases with every change of `bundle`. Members load a new version only by a
            rolling restart.
        pins: the pins by fingerprint.
        queued: the fingerprints that the next version will add or drop.
        first_queued_at: when the first change was added to an empty `queued`, in Unix seconds.
        last_queued_at: when `queued` last changed.
    """

    version: int = 0
    pins: dict[str, CertificatePin] = msgspec.field(default_factory=dict[str, CertificatePin])
    queued: tuple[str, ...] = ()
    first_queued_at: float = 0.0
    last_queued_at: float = 0.0

    @property
    def bundle(self) -> bytes:
        """The PEM that every member appends to the CAs that it trusts for clients."""
        return "".join(pin.pem for _, pin in sorted(self.pins.items()) if pin.listed).encode()


class AccessRecord(msgspec.Struct, frozen=True):
    """What the leader keeps in the peer relation. It holds no secret.

    Attributes:
        managed_since: when the charm recorded its decision to turn authentication on, in Unix
            seconds. It is 0 if authentication is off, or was turned on by hand.
        grants: the accepted requests.
        trust: the client certificates that the members trust without their CA.
        passwords: maps the user of each certificate that an operator issued to a fingerprint of
            the password that the charm set for that user.
        released: maps a user name to the Unix time at which a relation stopped using that user.
            Certificates that were issued for the user up to that time no longer give access.
        secrets: the labels of the Juju secrets that were created for the relations, the most
            recently used first.
        digests: a hash of the content of each secret in use, by label. It shows whether a
            secret needs an update, without a call to Juju to read it.
        inherited: the users that the primary's charm created, if this is a promoted standby. They
            stay as they are until a relation or a certificate of this application claims them.
        owners: whose keys each granted prefix holds, the most recent last.
    """

    managed_since: float = 0.0
    grants: tuple[AccessGrant, ...] = ()
    trust: Trust = msgspec.field(default_factory=Trust)
    passwords: dict[str, str] = msgspec.field(default_factory=dict[str, str])
    released: dict[str, float] = msgspec.field(default_factory=dict[str, float])
    secrets: tuple[str, ...] = ()
    digests: dict[str, str] = msgspec.field(default_factory=dict[str, str])
    inherited: tuple[str, ...] = ()
    owners: tuple[PrefixOwner, ...] = ()

    @property
    def relation_users(self) -> dict[str, int]:
        """Maps each user name in `grants` or `trust` to the ID of the relation that uses it."""
        pinned = {pin.user: pin.relation for pin in self.trust.pins.values()}
        return pinned | {
            c.user: grant.relation for grant in self.grants for c in grant.credentials
        }


class AccessView(msgspec.Struct, frozen=True):
    """Everything that the access policy decides from.

    Attributes:
        now: Unix seconds.
        option: the option `authentication`, or None if it is unset.
        record: the record as of the previous hook.
        etcd: the users and roles, or None if they cannot be read or changed now.
        clients: the valid certificates that operators have issued.
        password_fingerprints: maps each user in `clients` to the fingerprint of the password that
            the user should have. It is compared with `AccessRecord.passwords`.
        db_related: an application is related on `db`.
        unrecorded_clients: certificates for `DB_USER` may exist that the charm has no record of.
        other_client_ca: etcd trusts another CA, whose clients the charm does not know.
        was_enabled: authentication was on at the end of the previous hook.
        related: an application is related on `etcd-client`.
        requests: the requests of the applications that are related on `etcd-client`.
        unreadable: relations whose requests cannot be read. They keep what they were granted.
        loaded_version: the oldest version of the trusted client certificates (`Trust.version`)
            that any running member has loaded.
        overlap: how long a replaced certificate keeps working.
        prefix_leak: why the members cannot limit reads to a prefix, or "".
        occupied: the requests with a key in `ownership.list_foreign_ranges`, by their `key`.
    """

    application: str
    now: float
    option: bool | None = None
    record: AccessRecord = msgspec.field(default_factory=AccessRecord)
    etcd: AuthStore | None = None
    clients: tuple[OperatorClient, ...] = ()
    password_fingerprints: Mapping[str, str] = msgspec.field(default_factory=dict[str, str])
    db_related: bool = False
    unrecorded_clients: bool = False
    other_client_ca: bool = False
    was_enabled: bool = False
    related: bool = False
    requests: tuple[AccessRequest, ...] = ()
    unreadable: frozenset[int] = frozenset()
    loaded_version: int = 0
    overlap: Overlap = msgspec.field(default_factory=Overlap)
    shared_prefixes: tuple[str, ...] = ()
    prefix_leak: str = ""
    occupied: frozenset[tuple[int, str]] = frozenset()

    @property
    def wants_authentication(self) -> bool:
        """Whether the charm must turn authentication on, and keep it on.

        A relation alone does not turn it on if that could lock out another client.
        """
        if self.option is not None:
            return self.option
        return self.related and (bool(self.record.grants) or not self.has_clients_at_risk)

    @property
    def has_clients_at_risk(self) -> bool:
        """Whether turning authentication on could lock out a client that is not on `etcd-client`.

        etcd's JSON gateway then rejects every certificate with a common name, and the charm cannot
        see which clients use the gateway. A client of another CA may have no user at all.
        """
        sent = {request.certificate.user for request in self.requests if request.certificate}
        named = any(not (client.gateway or client.user in sent) for client in self.clients)
        return named or self.db_related or self.unrecorded_clients or self.other_client_ca
