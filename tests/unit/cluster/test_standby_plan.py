"""What the planner does on a standby, and on a primary that a standby has replaced."""

from __future__ import annotations

from cluster import plan
from cluster.model import steps
from cluster.model.generation import Generation, Source
from cluster.model.role_record import Order, Promotion, RoleRecord
from cluster.model.view import Disk, Fenced, View
from cluster.modes import promotion
from support.any_record import replace
from unit.cluster.views import STOPPED, do, silent, unit, view


def standby(v: View) -> View:
    return replace(v, policy=replace(v.policy, standby=True))


def test_standby_bootstraps_nothing():
    units = tuple(unit(number, token=None) for number in range(3))
    new = view(generation=None, disk=Disk(), etcd=silent(STOPPED), units=units)
    assert do(new)
    found = plan.plan(standby(new))
    assert (found.steps, found.state) == ((), plan.State.STANDBY)


def test_option_has_no_effect_on_a_cluster():
    assert plan.plan(standby(view())) == plan.plan(view())


def test_replaced_primary_stays_stopped_and_recovers_nothing():
    disk = Disk("one", fenced=Fenced(1, f"{Fenced.STANDBY}far in model b"))
    fenced = view(disk=disk, etcd=silent(STOPPED), role_record=RoleRecord().replace("far"))
    policy = replace(fenced.policy, recover_quorum_loss=True, recover_total_loss=True)
    found = plan.plan(replace(fenced, policy=policy))
    assert (found.steps, found.state, found.status) == ((), plan.State.REPLACED, "blocked")


def test_stalled_promotion_expires():
    started = view(
        generation=Generation(1, "one", Source.BACKUP, ()), initial_members_started=True
    )

    def after(seconds):
        record = RoleRecord("folder", Promotion(Order("b", "m", started.now - seconds), True))
        return promotion.confirm(replace(started, role_record=record))

    assert isinstance(after(600)[0], steps.ConfirmPromotion)
    assert after(7200) is None
