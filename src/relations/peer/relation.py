"""Typed access to the `cluster` peer relation and to the application's secrets.

In the application databag, each of the leader's records has its own key, such as `generation` or
`proposal`. Smaller values share one JSON object under the key `state`.

In a unit's databag, the key `unit` holds the state of that unit's member. Other values share one
JSON object under the key `extras`. The module `schema` defines the formats.
"""

from __future__ import annotations

import json
import logging
import re
import secrets
import time
from collections.abc import Callable, Iterable, Mapping

import ops
from msgspec import structs

from backup.catalog import signing
from backup.catalog.signing import Keys
from cluster.analysis import queries
from cluster.ca.migration import TrackedCA
from cluster.model.generation import Generation, Source
from cluster.model.role_record import RoleRecord
from cluster.model.rotation_record import Overlap, Rotation, RotationStage
from cluster.model.unit_record import RestartLock, Unit
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import RebootRequest
from machine.untrusted import InputError
from relations.peer import app_secrets, goal_state, network, schema
from relations.peer.app_secrets import AUTHORITIES
from relations.peer.databags import ENDPOINT, Databags
from relations.peer.goal_state import DanglingError
from relations.peer.schema import PeerError
from tls import ca
from tls.ca import ClusterCAs

log = logging.getLogger(__name__)

# Keys in a unit's `extras`.
_CERTIFICATES = "certificates"
_CLIENT_CERTIFICATES = "handed-out"  # also a key of the application databag
_CHAIN = "serves-with"
_ADVERTISED_CAS = "publishes"
_CROSS_MODEL_ADDRESSES = "reached"
# Keys in the application's `state`.
_OVERLAP_ENDED = "overlap-ended"
_UNCONFIRMED = "unconfirmed-clients"
_CAS_FINGERPRINT = "authorities-mark"
_ROTATIONS = "rotations"
_KEYS_FINGERPRINT = "backup-keys-mark"
_RESTART_REQUEST = "restart-request"
_FORMAT = "format"
_CURRENT_FORMAT = "2.2"  # the last release that gave `hook.migration.records` a step
_SOURCE = "etcd-source"
BUNDLED, PACKAGE = "bundled", "package"  # the sources of etcd


class Peers:
    """The peer relation during one hook.

    A method that reads raises `PeerError` if the value is malformed or Juju cannot provide it. A
    method that writes returns whether it changed anything.
    """

    def __init__(self, charm: ops.CharmBase):
        self._charm = charm
        self._bags = Databags(charm)
        self._goals: dict[str, str] | None = None
        self._unjoined: dict[str, dict[str, str]] = {}
        stored = app_secrets.AppSecrets(charm)
        self.secret = stored.read
        self.set_secret = stored.write
        self.tracking_leadership = self._bags.tracking_leadership

    @property
    def related(self) -> bool:
        """Whether the peer relation exists. It is missing in hooks that run before `install`."""
        return self._bags.relation is not None

    @property
    def has_published(self) -> bool:
        """Whether this unit has ever published its state."""
        return "unit" in self._bags.unit()

    @property
    def identity(self) -> tuple[str, str, str]:
        """The application's name, the model's name and the model's UUID."""
        return self._charm.app.name, self._charm.model.name, self._charm.model.uuid

    @property
    def deployment(self) -> str:
        """An ID of this application, which changes if it is removed and deployed again."""
        relation = self._bags.relation
        return f"{self._charm.model.uuid}:{relation.id if relation else ''}"

    @property
    def name(self) -> str:
        """This unit's name."""
        return self._charm.unit.name

    @property
    def read_at(self) -> float:
        """A `time.monotonic()` value from just before the application databag was first read."""
        return self._bags.read_at

    def is_leader(self) -> bool:
        """Return whether this unit has been the Juju leader since it first read the databag."""
        return self._bags.is_leader()

    def check_leadership(self) -> None:
        """Raise `LeadershipLostError` if this hook could overwrite another leader's records."""
        self._bags.check_leadership()

    # The leader's records. `cluster.model.generation` explains generations.

    def generation(self) -> Generation | None:
        """Return the generation that the leader has committed, if any. Members run on its data."""
        return self._read_record("generation", schema.decode_generation)

    def proposal(self) -> Generation | None:
        """Return the generation that the leader has proposed but not committed yet, if any."""
        return self._read_record("proposal", schema.decode_generation)

    def restored(self) -> Generation | None:
        """Return the record of the last confirmed restore from a backup, or None.

        All the data that the cluster has had since then descends from the restored data.
        """
        return self._read_record("restored", schema.decode_generation)

    def set_generation(self, record: Generation) -> bool:
        """Commit a generation, so that members start on its data. Leader only."""
        if record.confirmed and record.source is Source.BACKUP:
            self._bags.set_record("restored", schema.encode_generation(record))
        return self._bags.set_record("generation", schema.encode_generation(record))

    def set_proposal(self, record: Generation | None) -> bool:
        """Propose a generation, or withdraw the proposal if `record` is None. Leader only."""
        text = schema.encode_generation(record) if record else ""
        return self._bags.set_record("proposal", text)

    def role_record(self) -> RoleRecord:
        """Return the record of the roles standby and replaced."""
        return self._read_record("role", schema.ROLE.read_json) or RoleRecord()

    def set_role_record(self, record: RoleRecord) -> bool:
        """Store the result of one of the record's transitions. Leader only."""
        return self._bags.set_record("role", schema.ROLE.to_json(record))

    def restart_lock(self) -> RestartLock:
        """Return the restart lock, which names the unit that may restart etcd now."""
        return schema.decode_restart_lock(self._bags.get_app("turn"))

    def set_restart_lock(self, lock: RestartLock) -> bool:
        """Write the restart lock, which names the unit that may restart etcd now. Leader only."""
        return self._bags.set_record("turn", schema.encode_restart_lock(lock))

    def restart_request(self) -> str:
        """Return the ID of the last request for a rolling restart, or "" before the first."""
        return self.state().get(_RESTART_REQUEST, "")

    def request_restart(self) -> None:
        """Have every member restart, one at a time. Leader only.

        The ID is random, because a counter could repeat after a restore of the Juju controller.
        """
        self.set_state(_RESTART_REQUEST, secrets.token_hex(8))

    def reboot_request(self) -> RebootRequest | None:
        """Return the last request to reboot the machines, unless it was cancelled."""
        return self._read_record("reboot", schema.REBOOT.read_json)

    def set_reboot_request(self, request: RebootRequest | None) -> bool:
        """Have the machines reboot one at a time, or cancel that with None. Leader only."""
        return self._bags.set_record("reboot", schema.REBOOT.to_json(request) if request else "")

    def upgrade(self) -> Upgrade | None:
        """Return the record of the latest etcd upgrade, or None before the first."""
        return self._read_record("upgrade", schema.UPGRADE.read_json)

    def set_upgrade(self, record: Upgrade) -> bool:
        """Record the progress of an upgrade. Leader only."""
        return self._bags.set_record("upgrade", schema.UPGRADE.to_json(record))

    def default_source(self) -> str:
        """Return where the cluster takes etcd from by default, or "" before it has its CAs.

        The leader records BUNDLED together with the first CAs. So a cluster that has CAs and no
        such record was deployed by a charm that installed the distribution's package. A
        migration cannot replace this default, because each unit installs etcd in its own
        `upgrade-charm` hook, which can come before the leader's.
        """
        return self.state().get(_SOURCE, PACKAGE if self.authorities_fingerprint() else "")

    def follow_bundled(self) -> bool:
        """Make the bundled releases the cluster's default source. Leader only."""
        return self.set_state(_SOURCE, BUNDLED)

    def has_current_format(self) -> bool:
        """Return whether the records were created in today's format, or converted to it.

        An application without CAs has no records yet.
        """
        return self.state().get(_FORMAT) == _CURRENT_FORMAT or not self.authorities_fingerprint()

    def mark_format_current(self) -> None:
        """Record that no record awaits its conversion. Leader only."""
        self.set_state(_FORMAT, _CURRENT_FORMAT)

    def state(self) -> dict[str, str]:
        """Return the leader's small values, which share the application databag's key `state`."""
        return schema.decode_strings(self._bags.get_app("state"), "The application's state")

    def set_state(self, key: str, value: str) -> bool:
        """Set `key` in the JSON object `state` of the application databag. Leader only.

        An empty `value` removes the key.
        """
        return self._bags.set_app("state", _with_value(self.state(), key, value))

    def convert_record(self, key: str, convert: Callable[[str], str]) -> None:
        """Replace the stored text of a record, if it exists. Leader only, in a migration."""
        if text := self._read_record(key, convert):
            self._bags.set_record(key, text)

    def _read_record[RecordT](self, key: str, decode: Callable[[str], RecordT]) -> RecordT | None:
        text = self._bags.get_app(key)
        try:
            return decode(text) if text else None
        except InputError as error:
            raise PeerError(
                f"The {key} record in the databag of relation {ENDPOINT} cannot be read "
                f"({error}). Nothing was changed"
            ) from error

    # The CAs and the backup signing keys are kept in Juju secrets. `state` holds their
    # fingerprints, so that a unit needs to read a secret only after the secret has changed.

    def authorities(self) -> ClusterCAs | None:
        """Return the cluster's CAs, or None until the leader has created them."""
        content = self.secret(AUTHORITIES)
        try:
            return None if content is None else ClusterCAs.from_secret(content)
        except ValueError as error:
            raise PeerError(str(error)) from error

    def require_authorities(self) -> ClusterCAs:
        """Return the cluster's CAs, or raise `PeerError` if their secret is missing."""
        if (found := self.authorities()) is None:
            raise PeerError("Juju does not find the secret with the cluster's CAs")
        return found

    def authorities_fingerprint(self) -> str:
        """Return the fingerprint of the CAs without reading the secret; "" before they exist."""
        return self.state().get(_CAS_FINGERPRINT, "")

    def ensure_authorities(self) -> ClusterCAs | None:
        """Return the CAs. On the leader, create them if needed and publish their fingerprint.

        Raises:
            PeerError: the CAs were created earlier, but their secret is missing. No new CAs are
                created, because members would then stop trusting each other.
        """
        leader = self.is_leader()
        authorities = self.authorities()
        if authorities is None and self.authorities_fingerprint():
            raise PeerError(
                f"Juju cannot find the secret {AUTHORITIES!r}, which holds the cluster's CAs. "
                "Nothing was changed. See `juju secrets`"
            )
        if not leader:
            return authorities
        if authorities is None:
            authorities = ClusterCAs.create(self._charm.app.name)
            self.set_secret(AUTHORITIES, authorities.to_secret())
        if not self.authorities_fingerprint():
            self.follow_bundled()
            self.mark_format_current()
        self._publish_ca_state(authorities)
        return authorities

    def _publish_ca_state(self, authorities: ClusterCAs) -> None:
        self.set_state(_CAS_FINGERPRINT, authorities.fingerprint)
        self.set_state(_ROTATIONS, ca.encode_rotations(authorities.rotations))

    def rotations(self) -> tuple[Rotation, ...]:
        """Return the CA rotations in progress, as the leader published them."""
        try:
            return ca.decode_rotations(self.state().get(_ROTATIONS, ""))
        except ValueError as error:
            raise PeerError(f"The record of CA rotations cannot be read ({error})") from error

    def rotate(
        self, domain: str, done: RotationStage | None = None, *, again: bool = False
    ) -> None:
        """Start or advance the rotation of a CA; see `CA.rotated`. Leader only."""
        current = self.authorities()
        if current is not None:
            name = self._charm.app.name
            self.replace_authorities(current.rotated(domain, done, name, time.time(), again=again))

    def replace_authorities(self, authorities: ClusterCAs) -> None:
        """Store the CAs, and publish their fingerprint. Leader only."""
        self._bags.wrote_record |= self.set_secret(AUTHORITIES, authorities.to_secret())
        self._publish_ca_state(authorities)

    def overlap(self, lasts: float) -> Overlap:
        """Return how long a replaced CA stays trusted. `lasts` is `authority-overlap`."""
        try:
            ended = float(self.state().get(_OVERLAP_ENDED, "0"))
        except ValueError:
            ended = 0.0
        unconfirmed = re.findall(r"[0-9]+", self.state().get(_UNCONFIRMED, ""))
        return Overlap(lasts, ended, tuple(map(int, unconfirmed)))

    def set_unconfirmed_clients(self, relations: tuple[int, ...]) -> bool:
        """Store `Overlap.unconfirmed`, and return whether it has changed. Leader only."""
        return self.set_state(_UNCONFIRMED, " ".join(map(str, relations)))

    def end_overlap(self, now: float) -> bool:
        """Stop trusting every old CA that was replaced before `now`. Leader only.

        `now` is in Unix seconds.
        """
        return self.set_state(_OVERLAP_ENDED, f"{now:.0f}")

    def ensure_backup_keys(self, known: Keys) -> Keys:
        """Return the keys that sign backups. On the leader, create or rotate them when due.

        If this unit's copy, `known`, is current, the secret is not read.
        """
        fingerprint = self.state().get(_KEYS_FINGERPRINT, "")
        keys = known
        leader = self.is_leader()
        if not fingerprint and not leader:
            return Keys()  # The leader has not created them yet.
        if not fingerprint or known.fingerprint != fingerprint:
            content = self.secret(signing.SECRET)
            if fingerprint and content is None:
                # The secret is gone. Create no keys: they could not verify old backups.
                return known
            try:
                keys = Keys.from_json((content or {}).get("keys", "[]"))
            except ValueError as error:
                raise PeerError(str(error)) from error
        if leader:
            previous = keys
            keys = keys.rotated(time.time())
            if keys is not previous:
                self.set_secret(signing.SECRET, {"keys": keys.to_json()})
            self.set_state(_KEYS_FINGERPRINT, keys.fingerprint)
        return keys

    # The state that each unit publishes.

    def units(self) -> tuple[Unit, ...]:
        """Return every unit in Juju's goal state, including this unit, sorted by number.

        Another unit whose databag is malformed is treated as if it had published nothing. That
        unit reports the problem in its own status.
        """
        goals = self._goal_state()
        relation = self._bags.relation
        bags: dict[str, Mapping[str, str]] = {}
        if relation is not None:
            bags = {unit.name: relation.data[unit] for unit in relation.units}
            bags[self.name] = relation.data[self._charm.unit]
            bags |= self._unjoined_databags(relation, goals.keys() - bags.keys())
        names = {*goals, self.name}  # `relation-list` may include a removed unit (juju#23326).
        return tuple(
            self._read_unit_or_default(name, bags.get(name, {}))
            for name in sorted(names, key=queries.unit_number)
        )

    def refresh_units(self) -> None:
        """Discard the cached list of units, so that a long hook sees changes."""
        self._goals = None
        self._unjoined = {}

    def me(self) -> Unit:
        """Return the state that this unit last published.

        Raises:
            PeerError: the state is malformed. Falling back to defaults would be unsafe, because
                the unit would forget which data it has already started etcd on.
        """
        return self._read_unit(self.name, self._bags.unit())

    def publish(self, unit: Unit) -> bool:
        """Publish this unit's state, except for `name` and `alive`, which come from Juju."""
        return self._bags.set_unit("unit", schema.encode_unit(unit))

    def extras(self, unit: str) -> dict[str, str]:
        """Return the values under `extras` in a unit's databag; {} if the unit does not exist."""
        relation = self._bags.relation
        if relation is None:
            return {}
        joined = {each.name: each for each in (*relation.units, self._charm.unit)}
        if unit in joined:
            text = relation.data[joined[unit]].get("extras", "")
        else:
            text = self._unjoined_databags(relation, [unit]).get(unit, {}).get("extras", "")
        return schema.decode_strings(text, f"The peer databag of {unit}")

    def set_extra(self, key: str, value: str) -> bool:
        """Set a key in the JSON object `extras` of this unit's databag. "" removes the key."""
        return self._bags.set_unit("extras", _with_value(self.extras(self.name), key, value))

    def cross_model_addresses(self, unit: str) -> dict[str, str]:
        """Return the addresses at which clients in other models reach a unit."""
        text = self._extra_of(unit, _CROSS_MODEL_ADDRESSES)
        try:
            return schema.decode_strings(text, f"The peer databag of {unit}")
        except PeerError as error:
            log.warning(
                "%s. Clients in other models get that unit's internal address, which they may be "
                "unable to reach",
                error,
            )
            return {}

    def publish_cross_model_addresses(self, hosts: Mapping[str, str]) -> bool:
        """Publish the addresses at which clients in other models reach this unit."""
        text = json.dumps(hosts, sort_keys=True) if hosts else ""
        return self.set_extra(_CROSS_MODEL_ADDRESSES, text)

    def _read_unit(self, name: str, bag: Mapping[str, str]) -> Unit:
        try:
            unit = schema.decode_unit(name, bag)
        except PeerError as error:
            relation = self._bags.relation
            at = f"{ENDPOINT}:{relation.id}" if relation else ENDPOINT
            clear = f"juju exec --unit {name} -- relation-set -r {at} unit="
            raise PeerError(f"{error}. To clear it, run `{clear}`") from error
        return structs.replace(unit, alive=_alive(self._goal_state().get(name)))

    def _read_unit_or_default(self, name: str, bag: Mapping[str, str]) -> Unit:
        try:
            return self._read_unit(name, bag)
        except PeerError as error:
            if name == self.name:
                raise
            log.warning("%s. Until then, that unit's databag is treated as empty", error)
            return Unit(name, alive=_alive(self._goal_state().get(name)))

    def _unjoined_databags(
        self, relation: ops.Relation, names: Iterable[str]
    ) -> dict[str, dict[str, str]]:
        """Return the databags of units whose `relation-joined` hook has not run here yet."""
        for name in names:
            if name not in self._unjoined and _alive(self._goal_state().get(name)):
                self._unjoined[name] = goal_state.read_unjoined_databag(relation.id, name)
        return self._unjoined

    def _extra_of(self, unit: str, key: str) -> str:
        try:
            return self.extras(unit).get(key, "")
        except PeerError as error:
            log.warning("%s. The value of %r in that databag is treated as empty", error, key)
            return ""

    # Issued and revoked certificates.

    def certificates(self) -> dict[str, str]:
        """Return the serial numbers of each unit's certificates, in `tls.revocation`'s format."""
        return {name: self._extra_of(name, _CERTIFICATES) for name in self._goal_state()}

    def publish_certificates(self, text: str) -> bool:
        """Publish the serial numbers of this unit's certificates."""
        return self.set_extra(_CERTIFICATES, text)

    def client_certificates(self) -> tuple[str, ...]:
        """Return the lists of certificates issued to operators, in `tls.issued`'s format.

        The first list is the one that the leader keeps in the application databag. The lists that
        the units publish follow. Empty lists are left out.
        """
        published = (self._extra_of(name, _CLIENT_CERTIFICATES) for name in self._goal_state())
        return tuple(filter(None, (self._bags.get_app(_CLIENT_CERTIFICATES), *published)))

    def publish_client_certificates(self, text: str) -> bool:
        """Publish the list of certificates that this unit issued to operators."""
        return self.set_extra(_CLIENT_CERTIFICATES, text)

    def record_client_certificates(self, text: str) -> bool:
        """Record the certificates issued to operators in the application databag. Leader only.

        This keeps a certificate known after the unit that issued it is removed.
        """
        return self._bags.set_record(_CLIENT_CERTIFICATES, text)

    def scrapers(self) -> str:
        """Return the PEM certificates that were issued for reading the metrics."""
        return self._bags.get_app("metrics-certificates")

    def set_scrapers(self, bundle: str) -> bool:
        """Write the certificates that were issued for reading the metrics. Leader only."""
        return self._bags.set_record("metrics-certificates", bundle)

    def client_access(self) -> str:
        """Return the leader's record of the clients' grants and trusted certificates, as text.

        `hook.access.record` parses the text.
        """
        return self._bags.get_app("client-access")

    def set_client_access(self, text: str) -> bool:
        """Write the record of the clients' grants and trusted certificates. Leader only."""
        return self._bags.set_record("client-access", text)

    def chains(self) -> dict[str, str]:
        """Return the CA chain of each unit's server certificate, as PEM.

        A unit's chain is "" if the cluster's own CA signed its certificate, or if the unit has
        published nothing.
        """
        return {name: self._extra_of(name, _CHAIN) for name in self._goal_state()}

    def publish_chain(self, pem: str) -> bool:
        """Publish the CA chain of this unit's server certificate; "" for the cluster's own CA."""
        return self.set_extra(_CHAIN, pem)

    def external_cas(self) -> dict[str, TrackedCA]:
        """Return the external CAs by short fingerprint, or {} if the record is malformed.

        The leader can rebuild the record from the CA chains that the units publish.
        """
        try:
            return schema.EXTERNAL_CAS.read_json(self._bags.get_app("authorities")).authorities
        except InputError:
            return {}

    def set_external_cas(self, known: dict[str, TrackedCA]) -> bool:
        """Write the record of external CAs. `cluster.ca.migration` explains it. Leader only."""
        text = schema.EXTERNAL_CAS.to_json(schema.ExternalCAs(known)) if known else ""
        return self._bags.set_app("authorities", text)

    def old_cas(self) -> tuple[bytes, bytes]:
        """Return the client CAs and the peer CAs of a cluster that was taken over, as PEM."""
        found = schema.decode_strings(self._bags.get_app("old-cas"), "The record of old CAs")
        return found.get("client", "").encode(), found.get("peer", "").encode()

    def set_old_cas(self, client: bytes, peer: bytes) -> bool:
        """Record the old CAs, or forget them if `client` is empty. Leader only."""
        text = json.dumps({"client": client.decode(), "peer": peer.decode()}) if client else ""
        return self._bags.set_record("old-cas", text)

    def advertised_cas(self, unit: str) -> str:
        """Return the fingerprints of the CAs that a unit gives to clients, or "" if unknown."""
        return self._extra_of(unit, _ADVERTISED_CAS)

    def publish_advertised_cas(self, fingerprints: str) -> bool:
        """Publish the fingerprints of the CAs that this unit gives to clients."""
        return self.set_extra(_ADVERTISED_CAS, fingerprints)

    def issued(self) -> dict[str, str]:
        """Map each unit to its certificates' serial numbers, as the leader has recorded them."""
        return schema.decode_strings(self._bags.get_app("issued"), "The record of certificates")

    def set_issued(self, issued: Mapping[str, str]) -> bool:
        """Record the serial numbers of each unit's certificates. Leader only."""
        return self._bags.set_record("issued", json.dumps(dict(issued), sort_keys=True))

    def revoked(self) -> str:
        """Return the revoked serial numbers, in `tls.revocation`'s format."""
        return self._bags.get_app("revoked")

    def set_revoked(self, text: str) -> bool:
        """Write the revoked serial numbers. Leader only."""
        return self._bags.set_record("revoked", text)

    # Units and addresses according to Juju.

    def goals(self) -> Mapping[str, bool]:
        """Map every unit to True if it stays, or to False if Juju is removing it."""
        return {name: _alive(status) for name, status in self._goal_state().items()}

    def joined(self) -> frozenset[str]:
        """Return the names of the other units that are in the peer relation now.

        A unit leaves the relation shortly before Juju removes the unit.
        """
        relation = self._bags.relation
        return frozenset(unit.name for unit in relation.units) if relation else frozenset()

    @property
    def dying(self) -> bool:
        """Whether Juju is removing this unit."""
        return not _alive(self._goal_state().get(self.name))

    def planned(self) -> int:
        """Return the number of units that are not being removed."""
        return sum(_alive(status) for status in self._goal_state().values())

    def addresses(self) -> network.Addresses:
        """Return this unit's addresses.

        Raises:
            PeerError: Juju has no address for this unit yet, or its databag is malformed.
        """
        published = schema.decode_unit(self.name, self._bags.unit())
        return network.unit_addresses(self._charm.model, published)

    def source_addresses(self) -> tuple[str, ...]:
        """Return the source addresses of this unit's connections to the other members.

        etcd rejects a peer whose certificate does not list the connection's source address. On a
        machine with several networks, the source address may be in none of Juju's bindings.
        """
        others = (unit for unit in self.units() if unit.name != self.name)
        return network.source_addresses(unit.peer_url for unit in others if unit.peer_url)

    def _goal_state(self) -> dict[str, str]:
        if self._goals is None:
            try:
                self._goals = goal_state.goal_state()
            except DanglingError as error:
                log.warning("%s. Listing the units from status and relation data instead", error)
                self._goals = self._fallback_goal_state()
        return self._goals

    def _fallback_goal_state(self) -> dict[str, str]:
        """List the units when the `goal-state` hook tool does not work.

        Listing too many units is safer than listing too few, because the charm removes any etcd
        member that has no unit. The leader asks `status-get`. Other units list every unit that is
        in the peer relation or has certificates on record.
        """
        names = goal_state.units_from_status() or {*self.issued(), *self.joined()}
        goals = dict.fromkeys(names, "active")
        goals[self.name] = "dying" if goal_state.is_being_removed(self.name) else "active"
        return goals


def _alive(status: str | None) -> bool:
    return status is not None and status not in ("dying", "dead")


def _with_value(values: dict[str, str], key: str, value: str) -> str:
    """Return `values` as JSON, with `key` set to `value`. An empty `value` removes the key."""
    updated = {**values, key: value}
    if not value:
        del updated[key]
    return json.dumps(updated, sort_keys=True) if updated else ""
