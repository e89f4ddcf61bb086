"""Drives the planner loop (`cluster.loop`), and does the I/O that the loop requests."""

from __future__ import annotations

import contextlib
import logging
import time
from typing import TYPE_CHECKING

import ops
from msgspec import structs

import errors
from backup.restore import peer_transfer
from cluster import loop
from cluster.analysis import absence, queries
from cluster.analysis.absence import Absence
from cluster.maintenance import blocking
from cluster.model import steps
from cluster.model.unit_record import Failure
from cluster.model.view import View
from cluster.plan import SLOW, Plan, State
from cluster.status import messages, narration, repairs
from etcd.admin import lease_locks
from etcd.release import install
from etcd.server import service
from etcd.server.first_start import StartError
from hook.context import config_rollout, progress_status, repair_log
from machine import disks, systemd

if TYPE_CHECKING:
    from collections.abc import Generator

    from cluster.model.view import Member
    from hook.context.unit import Node
    from hook.reconcile.execute import Executor
    from hook.reconcile.observe import Observer

log = logging.getLogger(__name__)

_REMOVAL_WAIT = 15.0  # seconds that a removal waits for the stop lock; below `plan.VIEW_MAX_AGE`
_STARTS = (steps.Bootstrap, steps.Join, steps.Start)
# The status for each of etcd's refusals that is part of an ordinary join.
_ORDINARY_WAITS: dict[tuple[type[steps.Step], type[Exception]], str] = {
    (steps.AddLearner, errors.TooManyLearnersError): "Waiting for another unit to join first",
    (steps.AddLearner, errors.UnhealthyError): (
        "Waiting to join until all members have been connected for 5 s"
    ),
    (steps.Promote, errors.NotInSyncError): messages.CATCHING_UP,
}


def boundary(_when: str, _step: steps.Step) -> None:
    """Do nothing. Fault tests replace this function to stop a hook `before` or `after` a step."""


class RemovalBlockedError(Exception):
    """The cluster cannot spare a unit that is being removed. The message says why.

    This fails the hook, so Juju removes nothing and runs the hook again.
    """


class Reconciler:
    """Runs the observe, plan, act loop for one hook, and shows its progress in `juju status`."""

    def __init__(self, node: Node, observer: Observer, executor: Executor, unit: ops.Unit):
        self._node = node
        self._observer = observer
        self._executor = executor
        self._unit = unit
        self._start_failure = ""  # why this machine could not start etcd in the last step

    def reconcile(self, recover: str | None = None) -> tuple[Plan, View]:
        """Loop until nothing is left to do, or until progress needs this hook to end.

        Args:
            recover: the unit whose disk the operator has chosen to recover from.

        Returns:
            The last plan, and the view that it was made from.

        Raises:
            RemovalBlockedError: this unit is being removed, and the cluster cannot spare it yet.
        """
        node = self._node
        _load_counters(node)
        ended, view = self._drive(recover)
        if ended.removal_blocked:
            raise RemovalBlockedError(ended.plan.message)
        node.peers.publish(node.state.me)
        healthy = (
            ended.plan.state in (State.HEALTHY, State.TAKEOVER_SERVING) and not ended.plan.steps
        )
        config_rollout.record_outcome(node, healthy=healthy)
        # A record that this hook wrote counts only once Juju has stored it.
        stored = not any(step.ends_hook for step in ended.plan.steps)
        if stored and systemd.service_has_cgroup(peer_transfer.SHARE_UNIT):
            from hook.restore import sharing  # Only a restore loads this.

            sharing.stop_share_if_unused(node)
        if self._start_failure:
            node.schedule_reconcile(SLOW)
            message = (
                f"etcd cannot run: {self._start_failure}. Fix the cause, and the "
                "charm will start etcd"
            )
            return structs.replace(ended.plan, state=State.DOWN, message=message), view
        return ended.plan, view

    def _drive(self, recover: str | None) -> tuple[loop.Outcome, View]:
        node = self._node
        response = None
        leader = node.peers.is_leader()
        run = loop.run(leaves=node.in_removal_hook, leader=leader, read_at=node.peers.read_at)
        views: list[View] = []
        while True:
            try:
                request = run.send(response)
            except StopIteration as end:
                return end.value, views[-1]
            response = None
            match request:
                case loop.Observe():
                    leader = node.peers.is_leader()
                    response = self._observer.build_view(leader=leader, recover=recover)
                    views.append(response)
                case loop.Execute(step=step):
                    response = self._execute(step, views[-1])
                case loop.Planned(plan=plan, now=now):
                    node.local_state.update_timers(plan.timers, now)
                case loop.ReadClock():
                    response = time.monotonic()
                case loop.ShowStatus(message=message):
                    self._unit.status = ops.MaintenanceStatus(message)
                case loop.ScheduleHook(seconds=seconds, exactly=True):
                    node.schedule_reconcile_exactly(seconds)
                case loop.ScheduleHook(seconds=seconds):
                    node.schedule_reconcile(seconds)

    def _execute(self, step: steps.Step, view: View) -> str:
        """Execute a step planned from `view`. Return why it failed, or "" if it succeeded."""
        node = self._node
        if step.needs_etcd:
            install.await_install()
        log.debug("Step: %s", step)
        if sentence := narration.describe(step, view):
            log.info("%s", sentence)
        last_started = node.state.me.progress.last_started
        self._start_failure = ""
        boundary("before", step)
        try:
            with progress_status.reporting(self._unit), _guard_stop(node, step, view):
                self._executor.do(step)
        except (errors.EtcdError, OSError) as error:
            if waiting := _ORDINARY_WAITS.get((type(step), type(error))):
                log.info("%s", waiting)
                return waiting
            log.warning("Step %s failed: %s", type(step).__name__, error)
            if node.root.inspect_disk().token is None:
                if isinstance(error, StartError):
                    node.root.delete_current()  # With its stamp, a reboot would start etcd.
                self._executor.record_started(last_started)  # Undo, as etcd never started.
            reason = disks.explain(error)
            if isinstance(step, _STARTS) and isinstance(error, (StartError, OSError)):
                self._start_failure = reason
            elif token := loop.token_being_started(step):
                node.state.update_progress(failure=Failure(token, reason))
            return reason or type(error).__name__
        if repair := repairs.from_step(view, step):
            repair_log.update(node, repair)
        boundary("after", step)
        return ""


def _load_counters(node: Node) -> None:
    """Merge the counters saved on the machine into this unit's record from the databag.

    A hook may have been killed after it recorded the start of a restored cluster (a generation),
    but before it started etcd on that data. So a generation does not count as started while its
    data is still only prepared.
    """
    me = node.state.me
    saved = node.local_state.read_counters()
    committed = node.peers.generation()
    last_started = max(me.progress.last_started, saved.get("begun", 0))
    if committed is not None and committed.token in node.root.prepared_tokens():
        last_started = min(last_started, committed.number - 1)
    released_lock = max(me.progress.released_lock, saved.get("turn_done", 0))
    node.state.update_progress(last_started=last_started, released_lock=released_lock)


@contextlib.contextmanager
def _guard_stop(node: Node, step: steps.Step, view: View) -> Generator[None]:
    """Surround the execution of a step that was planned from `view`.

    The planner has decided that the cluster can spare the member. Two things remain. This
    holds the stop lock, so that no keeper stops another member for a defragmentation at the same
    time. And it stops a member before its removal: etcd lets the requests of a stopping member
    finish, but fails those of a removed member. Units that leave together take turns through the
    same lock.

    Raises:
        errors.EtcdError: another member is being stopped. The step must be planned again.
    """
    own = queries.own_member(view)
    if own is None or not _needs_stop_lock(step, view, own) or node.takeover:
        yield
        return
    removes = isinstance(step, steps.RemoveMember)
    kind, wait = (Absence.REMOVAL, _REMOVAL_WAIT) if removes else (Absence.STOP, 0.0)
    with (
        node.client(others=True) as client,
        lease_locks.acquire(client, lease_locks.STOP, wait) as held,
    ):
        if not held or not absence.may_be_away(members := client.observe().members, own, kind):
            raise errors.EtcdError("Waiting for another member, which is restarting or leaving")
        # One of two members cannot stop first, because its removal needs its vote. An unhealthy
        # member is left as it is, so that a failed removal does not start it.
        stops_first = (
            removes
            and absence.counts_for_quorum(own)
            and absence.may_be_away(members, own, Absence.STOP)
        )
        try:
            if stops_first:
                service.stop()
            yield
        except errors.EtcdError:
            if stops_first:
                service.start()
            raise


def _needs_stop_lock(step: steps.Step, view: View, own: Member) -> bool:
    """Return whether the step takes this unit's member away while another may be stopped."""
    members = view.etcd.members or ()
    # A keeper stops a member only in a fully healthy cluster. Only the other members count here,
    # because this unit's may have recovered since it was observed.
    healthy = absence.may_be_away(members, own, Absence.DEFRAG)
    match step:
        case steps.Restart() | steps.Reboot():
            # A keeper never stops a member with a small database.
            applies = healthy and not all(blocking.is_allowed(m.size) for m in members)
        case steps.RemoveMember(member_id=member_id):
            others_leave = any(not unit.alive and unit.name != view.me for unit in view.units)
            takes_turns = others_leave and absence.counts_for_quorum(own)
            applies = own.id == member_id and (healthy or takes_turns)
        case _:
            return False
    return applies and not view.etcd.alarms
