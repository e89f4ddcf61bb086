"""Random histories that mix the modes: a primary, two standbys, a remote and an old cluster.

Any action and any change of an option is drawn in any mode. `cluster.modes.table` decides whether
an action runs. In addition to the simulator's invariants:

- At most one application acknowledges writes, apart from the manual's exceptions.
- No mirror is given up for an empty cluster.
- A hook lets no client in while it can read an order to stop.
- Data that has served clients never gives way to an older record.
- A status advises the command that loses the fewest writes.
- A status never advises an action that the mode refuses, and following the advice ends in a
  serving cluster or a clean removal.
"""

from __future__ import annotations

import itertools
import random
import re

from cluster import plan as planner
from cluster.analysis import data_gate, queries, revision_bump
from cluster.model import steps
from cluster.model.actions import ACTIONS
from cluster.model.generation import Generation, LocalFile, Source
from cluster.model.role_record import Order
from cluster.model.view import Policy
from cluster.modes import promotion, table
from cluster.plan import State
from simulation.membership import advice, check, pauses, rewinds, simulator, sites, takeover
from simulation.membership.simulator import Refused, Violation
from simulation.membership.sites import FOLDER
from support.any_record import replace

_ADVICE = re.compile(r"`juju run \S+ ([a-z-]+)([^`]*)")
OPTIONS = ("paused", "standby", "take_over", "recover_quorum_loss", "recover_total_loss")
FAULTS = (
    *("kill", "revive", "reboot_all", "silence", "cut", "heal", "wipe", "break", "unable"),
    *("leader", "stand", "wait", "add", "remove", "stale", "address", "new_machines", "release"),
    *("remote", "remote", "read_only", "rename", "other_export"),
    *rewinds.EVENTS,
)


class Operator(rewinds.Rewinds):
    """The actions and options of one application. Mix it into a kind of `check.History`."""

    def act(self, action, **params):
        """Run an action on the Juju leader, if the mode allows it."""
        world = self.world
        leader = world.machines.get(world.leader)
        if not (leader and leader.up and leader.installed) or leader.mute or leader.stands:
            return
        world.crash(leader.name)  # The action is a hook of its own.
        hook = simulator.Hook(world, leader.name)
        hook.me, hook.dying = world.bags.get(leader.name, hook.me), not leader.alive
        view = world.observe(leader, hook)
        refusal = table.describe_refusal(action, view.mode, "etcd")
        world.log(f"ACTION {action} {params} in {view.mode.stage.value}{': no' * bool(refusal)}")
        if not refusal and (effect := getattr(self, f"run_{action.replace('-', '_')}", None)):
            effect(view, **params)

    def run_restore(self, view):
        self.check_may_start(view)
        if not self.world.find_order(view.role_record):
            self.op_restore()

    def run_recover(self, view):
        if data_gate.units_ahead(view.generation, view.units):
            self.follow_disks()
            return
        self.check_may_start(view)
        self.op_recover()

    def run_open(self, view):
        if self.world.mirrors and view.disk.blocks_clients and not self.world.confirmed:
            raise Violation("a standby lets clients in before it has fenced the primary")

    def check_may_start(self, view):
        if self.world.replaced_at is not None or getattr(self.world, "old", None):
            raise Violation(f"a second cluster may be started in {view.mode.stage}")

    def run_rotate_ca(self, view):
        self.op_rotate()

    def run_upgrade(self, view):
        self.op_release()

    def run_downgrade(self, view):
        self.op_downgrade()

    def run_create_backup(self, view):
        self.op_back_up()

    def run_member_remove(self, view):
        world, members = self.world, view.etcd.members or ()
        for member in [m for m in members if queries.is_gone(view, m)][:1]:
            if queries.may_remove(view, member):
                self.fault(f"member-remove {member.name}")
                machine = world.machines[view.me]
                token, best, _ = world.change(machine)
                world.commit(machine, token, tuple(r for r in best.members if r.id != member.id))

    def run_export_credentials(self, view):
        self.world.role_record = view.role_record.export(self.world.folder)

    def run_promote(self, view, force=False, rehearsal=False):
        world, remote, record = self.world, self.world.remote, view.role_record
        usable = world.policy.standby and record.follow(world.export).primary == world.export
        members = queries.ready_initial_members(view)
        if not (usable and members and view.me in world.mirrors):
            return
        if world.export != FOLDER:
            raise Violation("a promotion restores one primary and fences another")
        found = remote.orders.get(FOLDER) if world.online else None
        rival = promotion.describe_rival(found, record.promotion, remote.dismissed)
        if (not world.online or (rival and not rehearsal)) and not force:
            return
        revision, writable = world.mirrors[view.me], world.online and world.writable
        known = remote.revision if world.online else revision
        first = revision_bump.first_revision(
            record=view.generation, backups=promotion.highest_revision(known, found)
        )
        world.tokens += 1
        world.now += 1
        token, detail = f"t{world.tokens}", LocalFile(revision=revision, first_revision=first)
        order = Order(world.name, "m", world.now, first, f"{world.name}-{token}")
        begun = promotion.begin(order, record.promotion, found, writable=writable)
        world.role_record = record.promote(None if rehearsal else begun)
        number = queries.next_number(view)
        world.proposal = Generation(number, token, Source.BACKUP, members, detail)
        world.floor = max(known, found.revision if found else 0)
        if rehearsal or not writable:
            world.excused |= set(NAMES)
        elif force and found:
            world.excused.add(found.application)

    def run_reinstate(self, view):
        """The operator first removes the promoted applications, as the preview demands."""
        world = self.world
        for site in world.remote.sites:
            if any(f" {site.name} in " in label for label in view.mode.orders):
                for name in list(site.machines):
                    site.force_remove(name)
                site.removed = True
            elif view.mode.orders and any(site.name in s.excused for s in world.remote.sites):
                site.excused.add(FOLDER)  # A forced promotion has overwritten its order.
        world.role_record = view.role_record.reinstate(view.mode.orders)
        world.proposal = world.replaced_at = None

    def toggle(self, option):
        world = self.world
        policy = replace(world.policy, **{option: not getattr(world.policy, option)})
        if not (policy.standby and policy.take_over):  # The charm rejects this pair.
            world.log(f"OP {option}={getattr(policy, option)}")
            world.policy = policy

    def op_remote(self):
        self.world.online = not self.world.online
        self.world.log(f"FAULT online={self.world.online}")

    def op_read_only(self):
        self.world.log("FAULT read-only credentials")
        self.world.writable = False

    def op_rename(self):
        if self.world.role_record.folders:
            self.world.log("OP cluster-name")
            self.world.folder += "+"

    def op_other_export(self):
        self.world.log("OP another primary's export")
        self.world.export = "other"

    def op_new_machines(self):
        self.fault("replace every machine")
        for machine in list(self.world.machines.values()):
            self.kill(machine)
            self.world.force_remove(machine.name)
        self.world.add_unit()
        self.world.elect()

    def end_pause(self):
        """Check that the pause has hidden no new address from a healthy cluster, and resume."""
        world = self.world
        machines = list(world.machines.values())
        if any(m.url.startswith("https://n") and m.running and m.alive for m in machines):
            for machine in machines:
                machine.stale = False  # The operator has rebooted it.
            world.flaky = False
            self.settle(3)
            for view in (world.last[m.name].view for m in machines if m.name in world.last):
                member, own = queries.own_member(view), queries.own_unit(view)
                idle = view.mode.paused and view.now > world.now - 7 and not planner.decide(view)
                runs = member and member.healthy and not (member.learner or view.etcd.stale)
                settled = idle and runs and own.alive and view.mode.summary == "none"
                if settled and queries.has_moved(member, own):
                    raise Violation(f"the pause hides the new address of {view.me}")
        self.toggle("paused")

    def obey(self):
        world = self.world
        if any(plan.state is State.RECORD_OUTDATED for plan in world.ended.values()):
            self.act("recover")
            return
        for name, plan in list(world.ended.items()):
            mode = world.last[name].view.mode
            advice.check(world, plan.message)
            for action, params in _ADVICE.findall(plan.message):
                preview = "dry-run" in params or ("grade" in action and "confirm" not in params)
                if table.describe_refusal(action, mode, "etcd", preview=preview, full=True):
                    raise Violation(f"the status advises a refused action: {plan.message}")
        if any("leader promote" in plan.message for plan in world.ended.values()):
            world.policy = replace(world.policy, standby=True, take_over=False)
            world.export = FOLDER
            self.act("promote", force=True)
        super().obey()

    def healthy(self):
        """Also remove an application that is replaced or waits, which must go without force."""
        world = self.world
        world.poll()
        states = {plan.state for plan in world.ended.values()}
        if State.RECORD_OUTDATED in states and self.random.random() < 0.5:
            self.act("recover")
        waits = State.TAKEOVER_BLOCKED in states and not isinstance(world, takeover.World)
        if states == {State.STANDBY} or State.REPLACED in states or waits:
            world.log("OPERATOR remove the application")
            for name in list(world.machines):
                world.remove_unit(name)
                for _ in range(8):
                    world.full_hook(name)
            for name in list(world.machines) * 8:  # These had not learned the role yet.
                world.full_hook(name)
            if world.machines:
                raise Violation(f"{min(world.machines)} cannot be removed")
        return not world.machines or super().healthy()


class Application(Operator, check.History):
    def __init__(self, chance, policy, trace):
        self.random, self.decide = chance, planner.plan
        units = chance.choice((1, 1, 1, 2, 3, 3) if not policy.standby else (1, 1, 1, 1, 3))
        self.world = sites.World(chance, units, decide=_checked, policy=policy, trace=trace)


class TakingOver(Operator, takeover.History):
    """A primary that begins with a takeover. Its world has no rotations or upgrades."""

    def __init__(self, chance, policy, trace):
        self.random, self.decide, self.removed = chance, planner.plan, False
        values = {"decide": _checked, "trace": trace}
        values["policy"] = replace(policy, take_over=True)
        sizes = chance.choice((1, 1, 2)), chance.choice((1, 3))
        self.world = sites.TakeoverWorld(chance, *sizes, "3.6", **values)

    def run_take_over(self, view):
        self.world.request("start")

    def run_finish_take_over(self, view):
        self.world.request("finish")

    def run_cancel_take_over(self, view):
        self.world.request("cancel")

    def run_upgrade(self, view):
        if self.world.old:
            raise Violation("the units change while old members exist")

    run_rotate_ca = run_downgrade = run_upgrade
    op_release = takeover.History.op_other_release
    op_address = takeover.History.op_old_down

    def op_new_machines(self):
        (super().op_new_machines if self.world.is_ordinary else self.op_lose)()

    def toggle(self, option):
        if option != "take_over" or self.world.generation:  # It would rightly bootstrap.
            super().toggle(option)


def _checked(view):
    plan = pauses.checked(view)
    held = view.policy.paused and view.generation and view.generation.has_old_members
    if held and any(isinstance(step, steps.AddLearner | steps.Promote) for step in plan.steps):
        raise Violation(f"{view.me} joins the old cluster during a pause")
    return plan


NAMES = (FOLDER, "second", "third")
EFFECTIVE = [name[4:].replace("_", "-") for name in dir(TakingOver) if name.startswith("run_")]
"""The actions that can change the simulation. They are drawn more often than the others."""


class History:
    """One random history. A standby is deployed when an event first needs it."""

    def __init__(self, seed, trace=False):
        self.random = r = random.Random(seed)
        self.remote, self.trace, self.apps = sites.Remote(), [] if trace else None, {}
        self.primary = self.deploy(FOLDER, TakingOver if r.random() < 0.25 else Application)
        self.world = self.primary.world

    def deploy(self, name, kind=Application):
        r = self.random
        policy = Policy(recover_quorum_loss=r.random() < 0.5, recover_total_loss=r.random() < 0.5)
        app = kind(r, replace(policy, standby=name != FOLDER), self.trace)
        app.world.join(self.remote, name)
        self.apps[name] = app
        return app

    def run(self):
        r, primary = self.random, self.primary
        if isinstance(primary, TakingOver):
            primary.op_start()
            if r.random() < 0.4:
                primary.op_finish()
        elif r.random() < 0.05:
            primary.op_interrupt()
        if r.random() < 0.9:
            primary.settle(4)
            primary.op_back_up()
        for _ in range(r.randrange(3, 11)):
            app = self.choose_application()
            try:
                self.draw_event(app)
            except Refused as error:
                app.world.log(f"refused: {error}")
            app.interleave(r.randrange(4))
            self.check_one_writer()
        for app in self.apps.values():
            app.world.online = app.world.writable = True
        for name in sorted(self.apps, reverse=True):  # The primary is last.
            if self.apps[name].world.policy.paused:
                self.apps[name].end_pause()
            self.apps[name].converge()
            self.check_one_writer()

    def choose_application(self):
        name = self.random.choice((FOLDER, FOLDER, "second", *NAMES))
        if name not in self.apps:
            if not self.world.role_record.folders:
                self.primary.act("export-credentials")
                if not self.world.role_record.folders:
                    return self.primary
                self.primary.settle(1)
                self.world.poll()
            self.deploy(name).settle(2)
            self.apps[name].world.poll()
        return self.primary if hasattr(self.apps[name].world, "removed") else self.apps[name]

    def draw_event(self, app):
        r, world = self.random, app.world
        kind, promotes = r.random(), app is not self.primary and not world.confirmed
        if app.snapshot is None and r.random() < 0.2:
            app.take_snapshot()
        if promotes and kind < 0.5:
            app.act("promote", force=r.random() < 0.3, rehearsal=r.random() < 0.1)
            app.settle(r.choice((0, 1, 2, 5, 5)))
        elif world.replaced_at is not None and kind < 0.25:
            app.act("reinstate")
        elif (kind := r.random()) < 0.25:
            app.act(r.choice(EFFECTIVE if r.random() < 0.8 else sorted(ACTIONS)))
        elif kind < 0.5:
            app.toggle(r.choice(("paused", *OPTIONS)))
        else:
            getattr(app, f"op_{r.choice(FAULTS)}")()
        if r.random() < 0.4:
            app.settle(1)

    def check_one_writer(self):
        """Let the keepers read the remote, and then check who acknowledges writes."""
        for site in self.remote.sites:
            site.poll()
        serving = [s for s in self.remote.sites if s.acknowledges()]
        serving = [s for s in serving if (not s.is_blind() if s is self.world else s.mirrors)]
        for a, b in itertools.combinations(serving, 2):
            if a.name not in b.excused and b.name not in a.excused:
                raise Violation(f"two applications acknowledge writes: {a.name} and {b.name}")


def play(seed):
    """Play one history. Return the violation, or ""."""
    try:
        History(seed).run()
    except Violation as violation:
        return str(violation)
    return ""
