"""The `cluster` peer relation: what units tell each other, and what the leader commits.

Application databag: `generation` and `proposal` (see `cluster.generation`), and free keys under
`state`. Unit databag: `unit` (see `databag`) and free keys under `extras`.
"""

from __future__ import annotations

import dataclasses
import json
import logging
import urllib.parse
from typing import TYPE_CHECKING

from cluster.model import generation
from cluster.model.generation import Generation
from cluster.model.overlap import Overlap
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import RestartLock, Unit
from machine.untrusted import InputError
from relations.peer import app_secrets, goal_state, network, schema
from relations.peer.app_secrets import PeerSecrets
from relations.peer.goal_state import DanglingError
from relations.peer.schema import PeerError

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    import ops


log = logging.getLogger(__name__)
_CERTIFICATES = "certificates"
_HANDED_OUT = "handed-out"
_CHAIN = "serves-with"
_PUBLISHES = "publishes"
_OVERLAP_ENDED = "overlap-ended"
_REACHED = "reached"


class Peers(PeerSecrets):
    """What the peer relation tells, typed; one instance lives for one hook."""

    def __init__(self, charm: ops.CharmBase, endpoint: str = "cluster"):
        super().__init__(charm, endpoint)
        self._goals: dict[str, str] | None = None
        self._ahead: dict[str, dict[str, str]] = {}

    @property
    def related(self) -> bool:
        """Whether the relation is there: not yet in the hooks before `install`."""
        return self._relation is not None

    @property
    def has_published(self) -> bool:
        """Whether this unit ever described itself to the others."""
        return "unit" in self._unit_bag()

    @property
    def identity(self) -> tuple[str, str, str]:
        """The application's name, the model's name and the model's UUID."""
        return self._charm.app.name, self._charm.model.name, self._charm.model.uuid

    @property
    def name(self) -> str:
        """This unit's name."""
        return self._charm.unit.name

    # The leader's records.

    def generation(self) -> Generation | None:
        """The committed record.

        Raises:
            PeerError: it cannot be read.
        """
        return self._record("generation")

    def proposal(self) -> Generation | None:
        """The proposed record.

        Raises:
            PeerError: it cannot be read.
        """
        return self._record("proposal")

    def restored(self) -> Generation | None:
        """The last restore that was confirmed: what was served since goes on from it.

        Raises:
            PeerError: it cannot be read.
        """
        return self._record("restored")

    def set_generation(self, record: Generation) -> bool:
        """Commit a record; leader only; answers whether that changed anything."""
        if record.confirmed and record.source is generation.Source.BACKUP:
            self._set_record("restored", schema.encode_generation(record))
        return self._set_record("generation", schema.encode_generation(record))

    def set_proposal(self, record: Generation | None) -> bool:
        """Propose a record, or withdraw the proposal; leader only."""
        return self._set_record("proposal", schema.encode_generation(record) if record else "")

    def restart_lock(self) -> RestartLock:
        """Which unit may restart now.

        Raises:
            PeerError: it cannot be read.
        """
        return schema.decode_restart_lock(self._app_bag().get("turn", ""))

    def set_restart_lock(self, turn: RestartLock) -> bool:
        """Give the turn to a unit; leader only."""
        return self._set_record("turn", schema.encode_restart_lock(turn))

    def upgrade(self) -> Upgrade | None:
        """How far the last upgrade is, None before the first.

        Raises:
            PeerError: it cannot be read.
        """
        return schema.decode_upgrade(self._app_bag().get("upgrade", ""))

    def set_upgrade(self, record: Upgrade) -> bool:
        """Say how far it is; leader only."""
        return self._set_record("upgrade", schema.encode_upgrade(record))

    def overlap(self, lasts: float) -> Overlap:
        """How long replaced authorities stay believed; `lasts` is the option, in seconds."""
        try:
            ended = float(self.state().get(_OVERLAP_ENDED, "0"))
        except ValueError:
            ended = 0.0
        return Overlap(lasts, ended)

    def end_overlap(self, now: float) -> bool:
        """End every overlap that began until now, Unix seconds; leader only."""
        return self.set_state(_OVERLAP_ENDED, f"{now:.0f}")

    # What units say of themselves.

    def units(self) -> tuple[Unit, ...]:
        """Every unit that Juju has by its goal state, this one included, by number.

        Another unit whose databag cannot be read is as one that told nothing yet: that is its
        own problem, which it says in its own status.

        Raises:
            PeerError: this unit's databag cannot be read, or Juju does not answer.
        """
        goals = self._goal_state()
        relation = self._relation
        bags: dict[str, Mapping[str, str]] = {}
        if relation is not None:
            bags = {unit.name: relation.data[unit] for unit in relation.units}
            bags[self.name] = relation.data[self._charm.unit]
            bags |= self._told_ahead(relation, goals.keys() - bags.keys())
        names = {*goals, self.name}  # `relation-list` may keep one that is gone (juju#23326)
        return tuple(
            self._told(name, bags.get(name, {}))
            for name in sorted(names, key=schema.unit_sort_key)
        )

    def _told(self, name: str, bag: Mapping[str, str]) -> Unit:
        try:
            return self._unit(name, bag)
        except PeerError as error:
            if name == self.name:
                raise
            log.warning("%s: it counts as a unit that told nothing yet", error)
            return Unit(name, alive=_alive(self._goal_state().get(name)))

    def refresh_units(self) -> None:
        """Ask Juju anew which units there are, in a hook that goes on for long."""
        self._goals = None
        self._ahead = {}

    def _told_ahead(
        self, relation: ops.Relation, coming: Iterable[str]
    ) -> dict[str, dict[str, str]]:
        for name in coming:
            if name not in self._ahead and _alive(self._goal_state().get(name)):
                self._ahead[name] = goal_state.read_unjoined_databag(relation.id, name)
        return self._ahead

    def me(self) -> Unit:
        """This unit as it last described itself.

        Raises:
            PeerError: it cannot be read. It is not passed over: what a unit once began is in it.
        """
        return self._unit(self.name, self._unit_bag())

    def publish(self, unit: Unit) -> bool:
        """Describe this unit to the others; answers whether that changed anything.

        `unit.name` and `unit.alive` are Juju's to tell and are not written.
        """
        return self._set_unit("unit", schema.encode_unit(unit))

    def extras(self, unit: str) -> dict[str, str]:
        """The free keys of a unit, {} when Juju does not have it (any more).

        Raises:
            PeerError: they cannot be read.
        """
        relation = self._relation
        if relation is None:
            return {}
        known = {each.name: each for each in (*relation.units, self._charm.unit)}
        bag: Mapping[str, str] = {}
        if unit in known:
            bag = relation.data[known[unit]]
        else:
            bag = self._told_ahead(relation, [unit]).get(unit, {})
        text = bag.get("extras", "")
        return schema.decode_strings(text, f"the databag of {unit}") if text else {}

    def set_extra(self, key: str, value: str) -> bool:
        """Set a free key of this unit, "" removes it; answers whether that changed anything."""
        return self._set_unit("extras", app_secrets.updated(self.extras(self.name), key, value))

    def cross_model_addresses(self, unit: str) -> dict[str, str]:
        """Where consumers in other models reach a unit, see `db.Db.reached`."""
        text = self._extra_of(unit, _REACHED)
        try:
            return schema.decode_strings(text, f"the databag of {unit}") if text else {}
        except PeerError as error:
            log.warning("%s: consumers in other models are told its address in this one", error)
            return {}

    def publish_cross_model_addresses(self, hosts: Mapping[str, str]) -> bool:
        """Say where they reach this unit."""
        return self.set_extra(_REACHED, json.dumps(hosts, sort_keys=True) if hosts else "")

    # Whose certificates are believed.

    def certificates(self) -> dict[str, str]:
        """What each unit says of its certificates, as `tls.revocation` reads it."""
        return {name: self._extra_of(name, _CERTIFICATES) for name in self._goal_state()}

    def publish_certificates(self, text: str) -> bool:
        """Say which certificates this unit has."""
        return self.set_extra(_CERTIFICATES, text)

    def client_certificates(self) -> tuple[str, ...]:
        """Client certificates that people were handed, as `tls.handed_out` reads them.

        What the application remembers, then what each unit tells of.
        """
        told = (self._extra_of(name, _HANDED_OUT) for name in self._goal_state())
        return tuple(filter(None, (self._app_bag().get("handed-out", ""), *told)))

    def publish_client_certificates(self, text: str) -> bool:
        """Say which ones this unit made."""
        return self.set_extra(_HANDED_OUT, text)

    def record_client_certificates(self, text: str) -> bool:
        """Keep them for when their units are gone; leader only."""
        return self._set_record("handed-out", text)

    def client_access(self) -> str:
        """Return the leader's record of client access. See `hook.access.record`."""
        return self._app_bag().get("client-access", "")

    def set_client_access(self, text: str) -> bool:
        """Store the record of client access. Only the leader may do so."""
        return self._set_record("client-access", text)

    def chains(self) -> dict[str, str]:
        """PEM of the authorities that each unit's server certificate hangs on.

        "" where that is the cluster's own, or the unit has not told.
        """
        return {name: self._extra_of(name, _CHAIN) for name in self._goal_state()}

    def publish_chain(self, pem: str) -> bool:
        """Say which authorities this unit's server certificate hangs on, "" for our own."""
        return self.set_extra(_CHAIN, pem)

    def external_cas(self) -> str:
        """What the leader noted of the authorities beside our own, see `hook.changeover`."""
        return self._app_bag().get("authorities", "")

    def set_external_cas(self, text: str) -> bool:
        """Note it; leader only."""
        return self._set_app("authorities", text)

    def advertised_cas(self, unit: str) -> str:
        """Which authorities a unit says that it publishes, "" where it has not said."""
        return self._extra_of(unit, _PUBLISHES)

    def publish_advertised_cas(self, marks: str) -> bool:
        """Say which ones this unit publishes."""
        return self.set_extra(_PUBLISHES, marks)

    def _extra_of(self, unit: str, key: str) -> str:
        try:
            return self.extras(unit).get(key, "")
        except PeerError as error:
            log.warning("%s: its %s are not known", error, key)
            return ""

    def issued(self) -> dict[str, str]:
        """What the leader remembers of each unit's certificates.

        Raises:
            PeerError: it cannot be read.
        """
        text = self._app_bag().get("issued", "")
        return schema.decode_strings(text, "the record of certificates") if text else {}

    def set_issued(self, issued: Mapping[str, str]) -> bool:
        """Remember them; leader only."""
        return self._set_record("issued", json.dumps(dict(issued), sort_keys=True))

    def revoked(self) -> str:
        """Certificates that nobody is to believe any more, as `tls.revocation` reads it."""
        return self._app_bag().get("revoked", "")

    def set_revoked(self, text: str) -> bool:
        """Say so; leader only."""
        return self._set_record("revoked", text)

    # What Juju says.

    def goals(self) -> Mapping[str, bool]:
        """Every unit that Juju has, and whether it stays.

        Raises:
            PeerError: Juju did not answer.
        """
        return {name: _alive(status) for name, status in self._goal_state().items()}

    def joined(self) -> frozenset[str]:
        """The other units in the relation: each leaves it shortly before its end."""
        relation = self._relation
        return frozenset(unit.name for unit in relation.units) if relation else frozenset()

    @property
    def dying(self) -> bool:
        """Whether Juju is removing this unit."""
        return not _alive(self._goal_state().get(self.name))

    def planned(self) -> int:
        """How many units Juju plans: those that are not being removed."""
        return sum(_alive(status) for status in self._goal_state().values())

    def addresses(self) -> network.Addresses:
        """Where this unit is reached.

        Raises:
            PeerError: Juju has no address for this unit yet, or its databag cannot be read.
        """
        told = schema.decode_unit(self.name, self._unit_bag())
        return network.unit_addresses(self._charm.model, self._endpoint, told)

    def source_addresses(self) -> tuple[str, ...]:
        """Where this unit's connections to the other members come from.

        Etcd compares that with the certificate that it is shown. Where a machine has several
        networks, it can be an address that Juju does not know for any endpoint.
        """
        hosts = {
            urllib.parse.urlsplit(unit.peer_url).hostname or ""
            for unit in self.units()
            if unit.peer_url and unit.name != self._charm.unit.name
        }
        return tuple(sorted(filter(None, map(network.source_address, hosts))))

    def _unit(self, name: str, bag: Mapping[str, str]) -> Unit:
        try:
            unit = schema.decode_unit(name, bag)
        except PeerError as error:
            relation = self._relation
            at = f"{self._endpoint}:{relation.id}" if relation else self._endpoint
            clear = f"juju exec --unit {name} -- relation-set -r {at} unit="
            raise PeerError(f"{error}; `{clear}` clears it") from error
        return dataclasses.replace(unit, alive=_alive(self._goal_state().get(name)))

    def _record(self, key: str) -> Generation | None:
        text = self._app_bag().get(key, "")
        if not text:
            return None
        try:
            return schema.decode_generation(text)
        except InputError as error:
            raise PeerError(
                f"the {key} record in the databag of relation {self._endpoint} cannot be read"
                f" ({error}); nothing was changed"
            ) from error

    def _goal_state(self) -> dict[str, str]:
        if self._goals is None:
            try:
                self._goals = goal_state.goal_state()
            except DanglingError as error:
                log.warning("%s: known by other ways", error)
                self._goals = self._known_units()
        return self._goals

    def _known_units(self) -> dict[str, str]:
        """The units where Juju fails to list them.

        Rather one too many than one too few: a member whose unit is gone is removed. Juju tells
        its leader of all by another way; to others, whoever has certificates is still there.
        """
        names = goal_state.units_from_status() or {*self.issued(), *self.joined()}
        goals = dict.fromkeys(names, "active")
        goals[self.name] = "dying" if goal_state.is_being_removed(self.name) else "active"
        return goals


def _alive(status: str | None) -> bool:
    return status is not None and status not in ("dying", "dead")
