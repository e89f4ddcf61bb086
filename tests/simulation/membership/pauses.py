"""Random histories in which the operator pauses and resumes the charm."""

from __future__ import annotations

from cluster.analysis import queries
from cluster.model import steps
from cluster.model.generation import Source, TakeoverPhase
from cluster.model.view import View
from cluster.plan import Plan
from simulation.membership import check, simulator
from support.any_record import replace

_EVENTS = (check.VERBS, check.UPGRADES, check.MEMBER_FAULTS, check.TOTAL_LOSS, check.ROUTES)
_NEVER = (
    *(steps.Restart, steps.Reboot, steps.Grant, steps.YieldLeadership, steps.Rotate),
    *(steps.RecordUpgrade, steps.DryRun, steps.SwitchBack, steps.EnableDowngrade),
    *(steps.CancelDowngrade, steps.Compare, steps.Disarm),
)


class History(check.History):
    """Any kind of history, with one or two pauses. The last one lasts until the faults end."""

    def __init__(self, seed: int, trace: bool = False):
        super().__init__(seed, verbs=_EVENTS[seed // 20 % len(_EVENTS)], trace=trace)
        self.world.decide = checked
        for _ in range(self.random.choice((1, 3))):
            self.script.insert(self.random.randrange(len(self.script)), "toggle")

    def op_toggle(self) -> None:
        world = self.world
        world.policy = replace(world.policy, paused=not world.policy.paused)
        world.log(f"OP paused={world.policy.paused}")

    def converge(self) -> None:
        self.settle(3)
        self.op_toggle()
        super().converge()


def checked(view: View) -> Plan:
    plan = check.quick(view)
    leaves = view.dying or queries.takeover_phase(view) is TakeoverPhase.CANCELLING
    for step in plan.steps if view.policy.paused and not leaves else ():
        if _is_on_own_initiative(view, step):
            raise simulator.Violation(f"{view.me} plans {step!r} during a pause")
    return plan


def _is_on_own_initiative(view: View, step: steps.Step) -> bool:
    """Judge a step by its effect, independently of the rule that planned it."""
    record = view.generation
    settled = record is not None and record.confirmed and queries.has_own_data(view)
    match step:
        case steps.RemoveMember():
            return True
        case steps.Stop() | steps.SetAside():
            return settled and view.proposal is None
        case steps.Start():
            member = queries.own_member(view)
            joining = member is not None and (member.learner or not member.client_urls)
            return settled and not joining and not view.disk.blocks_clients
        case steps.UpdateMember():
            return view.etcd.stale
        case steps.Switch():
            return view.disk.token is not None
        case steps.Propose(proposal=proposal):
            is_new = proposal is not None and view.proposal is None
            return is_new and record is not None and view.recover is None
        case steps.Commit(generation=new):
            return new.source is Source.NEW and record is not None and new.token != record.token
        case _:
            return isinstance(step, _NEVER)
