"""A real `Node` in a test's own folders, with a fake peer relation that holds state."""

from __future__ import annotations

import contextlib
import dataclasses
import types
from typing import TYPE_CHECKING, Any

import errors
from backup.catalog.signing import Keys
from backup.remote import selection
from cluster.model import unit_record, view
from cluster.model.role_record import RoleRecord
from cluster.model.rotation_record import Overlap, Rotation
from cluster.model.unit_record import RestartLock
from etcd.datadir.root import DataRoot
from hook.backups.manager import Backups
from hook.context.configurator import EtcdConfigurator
from hook.context.settings import Settings
from hook.context.unit import HookState, Node, Observation, ObservedNode
from hook.reconcile.execute import Executor
from relations.peer import network
from tls import store

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Generator

    from cluster.model.generation import Generation
    from cluster.model.upgrade_record import Upgrade

ADDRESS = "198.18.0.1"
NAME = "etcd/0"


@dataclasses.dataclass
class Peers:
    """One unit's `cluster` relation. Getters return what the setters stored.

    Attributes:
        name: the unit's name.
        record: the committed generation.
        proposed: the proposed generation.
        others: the records of the other units.
        published: the record that this unit last published.
        app_state: the application's key-value state.
        granted: the restart lock.
        rotating: the CA rotations in progress.
        old_ca_bundles: the client CAs and the peer CAs of a cluster that was taken over.
        keys: the keys that sign backup manifests.
        address: this unit's address, for both peers and clients.
        bind: the address that it listens on.
        dying: Juju is removing the unit.
        upgraded: the upgrade record.
        last_restore: the last confirmed restore.
        unit_extras: the `extras` in each unit's databag.
        leader: this unit is the Juju leader.
        reboots: the request to reboot the machines.
    """

    name: str = NAME
    record: Generation | None = None
    proposed: Generation | None = None
    others: tuple[unit_record.Unit, ...] = ()
    published: unit_record.Unit | None = None
    app_state: dict[str, str] = dataclasses.field(default_factory=dict[str, str])
    granted: RestartLock = dataclasses.field(default_factory=RestartLock)
    rotating: tuple[Rotation, ...] = ()
    keys: Keys | None = None
    address: str = ADDRESS
    bind: str = ADDRESS
    dying: bool = False
    upgraded: Upgrade | None = None
    last_restore: Generation | None = None
    unit_extras: dict[str, dict[str, str]] = dataclasses.field(default_factory=dict[str, Any])
    identity: tuple[str, str, str] = ("etcd", "prod", "01234567-89ab")
    leader: bool = False
    old_ca_bundles: tuple[bytes, bytes] = (b"", b"")
    role: RoleRecord = dataclasses.field(default_factory=RoleRecord)
    deployment: str = "01234567-89ab:0"
    reboots: view.RebootRequest | None = None

    def role_record(self) -> RoleRecord:
        return self.role

    def set_role_record(self, record: RoleRecord) -> bool:
        changed, self.role = record != self.role, record
        return changed

    def is_leader(self) -> bool:
        return self.leader

    def old_cas(self) -> tuple[bytes, bytes]:
        return self.old_ca_bundles

    def generation(self) -> Generation | None:
        return self.record

    def proposal(self) -> Generation | None:
        return self.proposed

    def restored(self) -> Generation | None:
        record = self.record
        is_restore = record is not None and record.confirmed and record.source.value == "backup"
        return record if is_restore else self.last_restore

    def set_generation(self, record: Generation) -> bool:
        changed, self.record = record != self.record, record
        return changed

    def set_proposal(self, record: Generation | None) -> bool:
        changed, self.proposed = record != self.proposed, record
        return changed

    def state(self) -> dict[str, str]:
        return dict(self.app_state)

    def set_state(self, key: str, value: str) -> bool:
        before = dict(self.app_state)
        self.app_state.pop(key, None)
        if value:
            self.app_state[key] = value
        return self.app_state != before

    def reboot_request(self) -> view.RebootRequest | None:
        return self.reboots

    def restart_request(self) -> str:
        return self.app_state.get("restart-request", "")

    def restart_lock(self) -> RestartLock:
        return self.granted

    def set_restart_lock(self, lock: RestartLock) -> bool:
        changed, self.granted = lock != self.granted, lock
        return changed

    def upgrade(self) -> Upgrade | None:
        return self.upgraded

    def set_upgrade(self, record: Upgrade) -> bool:
        changed, self.upgraded = record != self.upgraded, record
        return changed

    def external_cas(self) -> dict:
        return {}

    def scrapers(self) -> str:
        return ""

    def client_access(self) -> str:
        return ""

    def extras(self, unit: str) -> dict[str, str]:
        return dict(self.unit_extras.get(unit, {}))

    def set_extra(self, key: str, value: str) -> bool:
        before = self.extras(self.name)
        self.unit_extras[self.name] = {**before, key: value}
        return before.get(key, "") != value

    def rotations(self) -> tuple[Rotation, ...]:
        return self.rotating

    def overlap(self, lasts: float) -> Overlap:
        return Overlap(lasts)

    def units(self) -> tuple[unit_record.Unit, ...]:
        return (*((self.published,) if self.published else ()), *self.others)

    def me(self) -> unit_record.Unit:
        return self.published or unit_record.Unit(self.name)

    def publish(self, unit: unit_record.Unit) -> bool:
        changed, self.published = unit != self.published, unit
        return changed

    def planned(self) -> int:
        return sum(unit.alive for unit in self.units())

    def refresh_units(self) -> None:
        """Do nothing, because this fake has no cache."""

    def addresses(self) -> network.Addresses:
        return network.Addresses(self.address, self.address, self.bind, self.bind, (), ())

    def ensure_backup_keys(self, known: Keys) -> Keys:
        return known if self.keys is None else self.keys


class Unit(ObservedNode, frozen=False, kw_only=True):
    """A unit that uses the fake etcd client `online`. With None, the cluster is unreachable.

    It is not frozen, because tests replace methods and fields in place.
    """

    online: Any = None

    @contextlib.contextmanager
    def client(self, *, others: bool = False) -> Generator[Any]:
        del others
        if self.online is None:
            raise errors.UnreachableError("nobody answers")
        yield self.online


def create(
    folder: pathlib.Path, peers: Peers | None = None, *, online: Any = None, **changes: Any
) -> Unit:
    """Return a unit whose files are in `folder`.

    Args:
        folder: the test's folder. Nothing is created in it.
        peers: the peer relation, empty by default.
        online: the fake etcd client, or None for an unreachable cluster.
        changes: any fields of `ObservedNode` and of `HookState`.
    """
    relation: Any = peers or Peers()
    defaults = {
        "me": relation.me(),
        "settings": Settings(),
        "root": DataRoot(folder / "root", owner=None),
    }
    state = HookState(**{name: changes.pop(name, value) for name, value in defaults.items()})
    options = changes.pop("options", {})
    certificates = store.Store(folder / "tls", owner=None)
    seen = Observation(view.Etcd(), view.Disk())
    changes = {"ready": False, "reuse_addresses": False, "seen": seen, **changes}
    node = Unit(relation.name, relation, options, certificates, folder, state, **changes)
    node.online = online
    return node


def executor(node: Node) -> Executor:
    """Return an executor for a unit that has no remote and no certificates."""
    keyring: Any = types.SimpleNamespace(announce_generation=lambda: None)
    return Executor(node, EtcdConfigurator(node), Backups(node, selection.OFF, "here"), keyring)
