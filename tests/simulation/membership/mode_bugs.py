"""Deliberate faults in the modes, each of which the mixed histories must catch."""

from __future__ import annotations

import contextlib
from unittest import mock

from cluster import pause, plan
from cluster.analysis import data_gate
from cluster.model import mode, steps
from cluster.model.actions import ACTIONS, Override, Verdict
from cluster.model.role_record import RoleRecord
from cluster.modes import promotion
from cluster.modes.table import NEW, OWN, PROMOTION, REPLACED, RUNS, TAKEOVER, WAITS, Modes
from cluster.rules import leave
from cluster.takeover import rules as takeover
from support.any_record import replace


@contextlib.contextmanager
def with_row(rule, modes, instead=None):
    """Give a planner rule other modes, or another function."""
    rules = [(instead or r, u, modes) if r is rule else (r, u, m) for r, u, m in plan.RULES]
    plan._select.cache_clear()
    with mock.patch.object(plan, "RULES", rules):
        try:
            yield
        finally:
            plan._select.cache_clear()


def _action(name):
    exceptions = [Override(Verdict.RUNS, [REPLACED], "a bug"), *ACTIONS[name].exceptions]
    return mock.patch.object(ACTIONS[name], "exceptions", exceptions)


def _fence_early(view):
    own = view.role_record.promotion
    return (steps.ConfirmPromotion(view.proposal, own),) if own and view.proposal else None


def _forget_role(record, generation, proposal, find=mode._find_stage):
    return find(record if generation or proposal else RoleRecord(), generation, proposal)


def _keep_last(field, wrap=lambda value: value):
    return lambda record, value: replace(record, **{field: wrap(value)})


BUGS = {
    "starts without looking for an order": lambda: mock.patch.object(
        data_gate, "needs_order_check", return_value=False
    ),
    "trusts an outdated record": lambda: mock.patch.object(
        data_gate, "find_ahead", lambda *_: None
    ),
    "ignores another promotion": lambda: mock.patch.object(
        promotion, "describe_rival", return_value=""
    ),
    "ignores a promotion during its own": lambda: mock.patch.object(
        promotion, "describe_late_rival", return_value=""
    ),
    "reuses a standby's revisions": lambda: mock.patch.object(
        promotion, "highest_revision", lambda known, _: known
    ),
    "replaced primary restores": lambda: _action("restore"),
    "replaced primary recovers": lambda: _action("recover"),
    "replaced primary waits to leave": lambda: with_row(
        leave.leave, Modes(NEW, OWN, PROMOTION, REPLACED, paused=RUNS)
    ),
    "forgets its earlier folder": lambda: mock.patch.object(
        RoleRecord, "export", _keep_last("folders", lambda name: (name,))
    ),
    "follows another primary": lambda: mock.patch.object(
        RoleRecord, "follow", _keep_last("primary")
    ),
    "fences before it has started": lambda: with_row(
        promotion.confirm, Modes(PROMOTION, paused=RUNS), _fence_early
    ),
    "option ends the standby": lambda: mock.patch.object(mode, "_find_stage", _forget_role),
    "pause does not hold a takeover": lambda: with_row(
        takeover.join_old_cluster, Modes(TAKEOVER, paused=RUNS)
    ),
    "pause hides an address": lambda: with_row(pause.register_new_address, Modes(paused=WAITS)),
}
