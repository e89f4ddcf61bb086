"""Simulated applications that share a remote: a primary and its standbys.

`Site` adds the keeper's and the hook's work on roles to a `World`. Each decision is made by the
charm's own code. The attributes that the invariants use are kept apart from the charm's records.
"""

# ruff: noqa: N802 - each `do_` method is named after its step class

from __future__ import annotations

from cluster import plan
from cluster.analysis import data_gate
from cluster.model import steps
from cluster.model.generation import Source
from cluster.model.view import Fenced
from cluster.modes import promotion, table
from cluster.rules import bootstrap
from simulation.membership import simulator, takeover
from simulation.membership.simulator import Refused, Violation
from support.any_record import replace
from support.unit_records import change_unit

FOLDER = "primary"


class Remote:
    """The order in each folder, and what the primary has archived and dismissed."""

    def __init__(self):
        self.orders, self.revision, self.dismissed = {}, 0, ()
        self.sites = []


class Site:
    """One application.

    Attributes:
        online: it can read the remote.
        writable: its credentials may write there.
        folder: its own folder, which the option `cluster-name` changes.
        export: the folder in the secret that `standby-of` names.
        keepers: each unit's mode and role record, as its keeper knows them.
        mirrors: the revision in each unit's mirror.
        readable: the order that each unit could have read during its last observation, or "".
        replaced_at: when its leader first ended a hook that knew of a promotion, or None.
        archived: the newest archived revision of each token.
        excused: the applications alongside which the manual lets it serve.
    """

    def join(self, remote, name):
        self.remote, self.name = remote, name
        self.online = self.writable = True
        self.folder, self.export = name, FOLDER
        self.keepers, self.mirrors, self.excused = {}, {}, set()
        self.replaced_at, self.readable = None, {}
        self.had_quorum, self.archived = set(), {}
        remote.sites.append(self)

    def log(self, text):
        if self.trace is not None:
            super().log(f"[{getattr(self, 'name', FOLDER)}] {text}")

    def find_order(self, record):
        """Return the label of an order that this primary can read and must obey, or ""."""
        found = (self.remote.orders.get(folder) for folder in record.folders if self.online)
        labels = (promotion.label(order) for order in found if order)
        return next((label for label in labels if label not in record.dismissed), "")

    def acknowledges(self):
        """Return whether a client can write to one of this application's units."""
        return any(
            m.running
            and m.current
            and not m.current.blocks_clients
            and self.quorum(m, m.current.token)
            for m in self.machines.values()
        )

    def is_blind(self):
        """Return whether some running member's keeper cannot look for an order."""
        return not self.online or any(
            m.running and not (m.name in self.keepers and self.keepers[m.name][1].folders)
            for m in self.machines.values()
        )

    # The keeper

    def poll(self):
        """Let 30 seconds' worth of the keepers' work on the remote happen."""
        for name, (mode, record) in self.keepers.items():
            machine = self.machines.get(name)
            if not (machine and machine.up and self.online) or machine.paused:
                continue
            if machine.running and (data := machine.current) and not data.blocks_clients:
                self.archived[data.token] = max(self.archived.get(data.token, 0), data.revision)
            if record.primary == FOLDER and table.TASKS["standby-archive"].allow(mode):
                self.mirrors[name] = self.remote.revision
            if record.folders and table.TASKS["standby-fencing"].allow(mode) and machine.current:
                if name == self.leader and self.name == FOLDER:
                    self.remote.dismissed = record.dismissed
                    self.remote.revision = max(self.remote.revision, machine.current.revision)
                if (label := self.find_order(record)) and machine.current.fenced.order != label:
                    self.log(f"{name} keeper fences: {label}")
                    self.do_Fence(machine, None, steps.Fence(label))

    def run(self, machine):
        if not (machine.current and machine.current.fenced.order):  # systemd's condition
            super().run(machine)

    # The hook

    def observe(self, machine, hook):
        view = super().observe(machine, hook)
        label = self.readable[machine.name] = self.find_order(hook.role_record)
        if (label or not self.online) and plan.depends_on_order(view):
            if label:
                hook.me = change_unit(hook.me, replaced_by=label)
                view = super().observe(machine, hook)
            else:
                view = replace(view, order_problem="the remote is unreachable")
        no_backups = not self.online or (self.name != FOLDER and view.generation is None)
        if no_backups and view.newest_backup:
            view = replace(view, newest_backup=None)
        self.keepers[machine.name] = view.mode, hook.role_record
        if view.generation and (view.etcd.members or view.initial_members_started):
            self.had_quorum.add(view.generation.token)
        return view

    def flush(self, machine, hook):
        """Also do what `hook.standby.unit` does after the planner."""
        view, record = hook.view, hook.writes.get("role_record", hook.role_record)
        outdated = data_gate.units_ahead(view.generation, view.units)
        if view.leader and not hook.leaves and not outdated:
            if record.folders:
                record = record.export(self.folder)
            follows = table.PHASES["follow_primary"].allow(view.mode)
            if follows and view.policy.standby and not bootstrap.data_without_record(view):
                record = record.follow(self.export)
            if record != hook.role_record:
                hook.writes["role_record"] = record
        super().flush(machine, hook)
        if self.replaced_at is None and self.role_record.replaced_by:
            self.replaced_at = self.now
        if self.mirrors and self.generation and self.generation.source is Source.NEW:
            raise Violation("an empty cluster replaces a mirror, which may be the last copy")

    def step(self, machine, hook, step):
        known = self.replaced_at is not None and hook.read_at > self.replaced_at
        if known and not isinstance(step, steps.Fence | steps.ScheduleReconcile):
            raise Violation(f"a replaced primary does {type(step).__name__}")
        if known and hook.leaves and isinstance(step, steps.ScheduleReconcile):
            raise Violation("a unit of a replaced primary waits to leave")
        data = machine.current
        served = data is not None and not data.blocks_clients
        serves = isinstance(step, steps.Open) or (served and isinstance(step, steps.Start))
        if serves and self.readable[machine.name]:
            raise Violation("a primary starts to serve in spite of an order that it can read")
        # The tokens are numbered in the order in which they were made.
        gives_way = served and isinstance(step, steps.SetAside) and data.token in self.opened
        if gives_way and _age(data.token) > _age(hook.generation.token):
            raise Violation("newer data is set aside for an older record")
        super().step(machine, hook, step)

    def check_leaver(self, leaver):
        if not self.last[leaver.name].view.mode.orders:  # A replaced primary needs no quorum.
            super().check_leaver(leaver)

    def do_RecordRole(self, machine, hook, step):
        hook.writes["role_record"] = step.record

    def do_Fence(self, machine, hook, step):
        self.epoch += 1
        machine.running = machine.failed = False
        if machine.current:
            number = max(machine.current.number, self.generation.number if self.generation else 0)
            machine.current.fenced = Fenced(number, "standby", step.order)

    def do_Unfence(self, machine, hook, step):
        if machine.current:
            machine.current.fenced = simulator.UNFENCED

    def do_Start(self, machine, hook, step):
        if machine.current and machine.current.fenced.order:
            raise Refused("the data is fenced")
        super().do_Start(machine, hook, step)

    def do_ConfirmPromotion(self, machine, hook, step):
        own, orders = step.promotion, self.remote.orders
        if step.generation.token not in self.had_quorum:
            raise Violation("the primary is ordered to stop before the standby has started")
        if self.now - own.order.at > 4300:
            raise Violation("a forgotten promotion stops the primary")
        if self.online and (rival := promotion.describe_late_rival(orders.get(FOLDER), own)):
            raise Refused(rival)
        if self.online and self.writable:
            orders[FOLDER] = own.order
        elif own.required:
            raise Refused("cannot write the order")
        self.do_Commit(machine, hook, step)

    def do_Open(self, machine, hook, step):
        if self.name != FOLDER and self.mirrors and not self.opened:
            first = hook.generation.detail.first_revision
            if first <= self.floor:
                raise Violation(f"{self.name} starts at {first}, which is not above {self.floor}")
        super().do_Open(machine, hook, step)


def _age(token):
    return int(token[1:]) if token[1:].isdigit() else 0


class World(Site, simulator.World):
    """An application that bootstraps its own cluster, or is a standby."""


class TakeoverWorld(Site, takeover.World):
    """A primary that takes an old cluster over."""
