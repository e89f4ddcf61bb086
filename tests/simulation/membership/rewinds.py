"""Events in which a record goes back in time, or data reaches a unit in an unusual way.

Juju's list of units never goes back. Nothing goes back past a change of CAs or of etcd releases,
or into a takeover.
"""

from __future__ import annotations

import copy
import dataclasses

from simulation.membership import simulator

EVENTS = ("move_volumes", "move_volumes", "interrupt", "records_back", "disks_back")
_RECORDS = ("generation", "proposal", "restart_lock", "role_record", "restored", "lineage", "bags")
_ON_VOLUME = ("current", "prepared", "retained", "broken", "finished")
_ON_ROOT_DISK = ("last_started", "released_lock", "seen", "serves", "enabled")


@dataclasses.dataclass
class Snapshot:
    """A backup of the controller, and a snapshot of every machine at the same instant."""

    era: object
    records: dict[str, object]
    disks: dict[str, dict[str, object]]
    acked: dict[str, int]


class Rewinds:
    """The events. Mix them into the `check.History` of a `sites.Site`."""

    snapshot = None

    def era(self):
        """Return the state that cannot go back, or None while it changes."""
        world = self.world
        ordinary = getattr(world, "is_ordinary", True) and not world.faulty
        return (
            world.authorities if ordinary and not simulator.rotations(world.authorities) else None
        )

    def take_snapshot(self):
        world = self.world
        world.log("OP snapshot")
        records = {name: copy.copy(getattr(world, name)) for name in _RECORDS}
        disks = {name: _copy_disks(machine) for name, machine in world.machines.items()}
        self.snapshot = Snapshot(self.era(), records, disks, dict(world.acked))

    def use_snapshot(self):
        """Return the state to go back to, or None. A restore often comes in between."""
        if self.snapshot is None:
            self.take_snapshot()
        if self.random.random() < 0.6:
            self.act("restore")
            self.settle(self.random.randrange(2, 7))
        snapshot, self.snapshot = self.snapshot, None
        if not snapshot.era or snapshot.era is not self.era():
            return None
        self.world.rewound = True
        return snapshot

    def op_records_back(self):
        """Restore the Juju controller from a backup."""
        world, snapshot = self.world, self.use_snapshot()
        if snapshot is None:
            return
        self.fault("Juju's records go back")
        for name, value in snapshot.records.items():
            setattr(world, name, value)
        world.bags = {name: bag for name, bag in world.bags.items() if name in world.machines}
        world.hooks, world.older, world.ended, world.replaced_at = {}, {}, {}, None

    def follow_disks(self):
        """Run `recover confirm=true` while Juju's records are outdated."""
        world = self.world
        world.recover = world.leader
        world.full_hook(world.leader)
        world.recover = None

    def op_disks_back(self):
        """Revert every machine to its snapshot. A machine that has none loses its data."""
        world, snapshot = self.world, self.use_snapshot()
        if snapshot is None:
            return
        self.fault("all disks go back")
        world.gone, world.acked = [], snapshot.acked
        for machine in world.machines.values():
            self.kill(machine)
            self.wipe(machine)
            for name, value in snapshot.disks.get(machine.name, {}).items():
                setattr(machine, name, value)
            if machine.current:
                machine.current.returned = True
        for machine in world.machines.values():
            self.revive(machine)

    def op_move_volumes(self):
        """Force-remove one unit or all units, and attach each volume to a new unit."""
        world = self.world
        if not getattr(world, "is_ordinary", True):
            return
        for old in list(world.machines.values())[: self.random.choice((1, 5))]:
            self.kill(old)
            world.force_remove(old.name)
            new = world.add_unit()
            self.fault(f"the volume of {old.name} moves to {new.name}")
            new.releases, new.ran = old.releases, old.releases.active
            for name in _ON_VOLUME:
                setattr(new, name, getattr(old, name))
            old.current, old.prepared, old.retained = None, {}, {}
        world.elect()

    def op_interrupt(self):
        """Kill a unit's next first start, after it is recorded and before etcd has any data."""
        if all(machine.current for machine in self.world.machines.values()):
            self.op_add()
        for machine in self.world.machines.values():
            machine.interrupted = self.random.random() < 0.7


def _copy_disks(machine):
    state = {name: copy.copy(getattr(machine, name)) for name in (*_ON_VOLUME, *_ON_ROOT_DISK)}
    state["prepared"] = {token: copy.copy(data) for token, data in machine.prepared.items()}
    state["retained"] = {t: list(map(copy.copy, kept)) for t, kept in machine.retained.items()}
    return state
