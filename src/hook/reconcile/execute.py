"""Executes the planner's steps. Each is idempotent, because a hook can be killed at any time."""

from __future__ import annotations

import functools
import logging
import time
from typing import TYPE_CHECKING

import errors
import progress
from cluster.model import steps
from cluster.model.unit_record import Failure, RestartLock
from cluster.model.view import Service
from etcd.admin import hash_check, peer_links
from etcd.datadir import inspection
from etcd.datadir.stamp import Stamp
from etcd.server import config as etcd_config
from etcd.server import first_start, hold, service
from etcd.server.config import InitialClusterState
from hook.backups import fencing
from hook.context import config_rollout, local_state
from hook.reconcile import join_progress, reboot, storage_move
from keeper import systemd_unit
from machine import files, systemd
from machine.waiting import wait_until

if TYPE_CHECKING:
    from cluster.model.generation import Generation
    from etcd.client.api import Client
    from hook.backups.manager import Backups
    from hook.certificates.manager import Keyring
    from hook.context.configurator import EtcdConfigurator
    from hook.context.unit import Node

log = logging.getLogger(__name__)

PROMOTE_INTERVAL = 0.05  # seconds between attempts to promote a learner
YIELD_WAIT = 2.0  # seconds that a stalled raft leader gets to transfer leadership
INITIAL_MEMBERS_WAIT = 5.0  # seconds that the Juju leader waits for the other restored members
START_WAIT = 20  # seconds that a hook waits for a started etcd to become a member


class Executor:
    """Executes the planner's steps on one unit."""

    def __init__(
        self, node: Node, configurator: EtcdConfigurator, backups: Backups, keyring: Keyring
    ):
        self._node = node
        self._configurator = configurator
        self._backups = backups
        self._keyring = keyring

    def record_started(self, number: int) -> None:
        """Record that this unit has started the data of a generation.

        The number is also saved on the machine. That copy survives the loss of the data, and
        survives if the hook is killed before Juju commits the databag.
        """
        self._node.state.update_progress(last_started=number)
        self._node.local_state.update_counters(begun=number)

    @functools.singledispatchmethod
    def do(self, step: steps.Step) -> None:
        """Execute one step, with the handler below that is registered for its type."""
        raise TypeError(f"no handler for {step!r}")

    @do.register
    def _publish_proposal(self, step: steps.Propose) -> None:
        self._node.peers.set_proposal(step.proposal)
        if step.proposal is None:
            self._node.peers.set_state("withdrawn", step.reason)

    @do.register
    def _commit_generation(self, step: steps.Commit) -> None:
        proposal = self._node.peers.proposal()
        self._node.peers.set_generation(step.generation)
        if proposal is not None and proposal.token == step.generation.token:
            self._node.peers.set_proposal(None)
            self._node.peers.set_state("withdrawn", "")

    @do.register
    def _record_role(self, step: steps.RecordRole) -> None:
        self._node.peers.set_role_record(step.record)

    @do.register
    def _unfence_member(self, step: steps.Unfence) -> None:
        self._node.root.unfence()

    @do.register
    def _stage_start(self, step: steps.StageStart) -> None:
        try:
            service.ensure_unit(self._node.root.path)
            self._configurator.configure(compare=False)
            self._keyring.stage_generation()
        except (errors.Error, OSError) as error:
            log.warning("Cannot prepare the next start in advance: %s", error)

    @do.register
    def _discard_prepared_data(self, step: steps.Discard) -> None:
        self._node.root.discard_prepared(step.token)

    @do.register
    def _stop_etcd(self, step: steps.Stop) -> None:
        service.stop(last=step.last)

    @do.register
    def _move_data_aside(self, step: steps.SetAside) -> None:
        service.stop()
        self._node.root.move_aside(step.reason)

    @do.register
    def _adopt_prepared_data(self, step: steps.Adopt) -> None:
        self._record_generation()
        # Write the systemd unit before moving the restored data into place. The unit keeps clients
        # blocked until the restore is confirmed, even if the machine reboots during this step.
        service.ensure_unit(self._node.root.path)
        self._configurator.configure(compare=False)
        hold.request()
        self._node.root.adopt_prepared(step.token)

    @do.register
    def _reinstate_retained_data(self, step: steps.PutBack) -> None:
        self._node.root.reinstate_retained(step.token)

    @do.register
    def _bootstrap_member(self, step: steps.Bootstrap) -> None:
        self._first_start(
            step.generation, InitialClusterState.NEW, step.generation.initial_cluster
        )

    @do.register
    def _join_cluster(self, step: steps.Join) -> None:
        self._first_start(step.generation, InitialClusterState.EXISTING, step.initial_cluster)

    @do.register
    def _promote_when_caught_up(self, step: steps.CatchUp) -> None:
        url = step.peer_url
        until = time.monotonic() + START_WAIT
        with (
            self._node.client(others=True) as client,
            progress.relay(lambda: join_progress.measure(self._node.root.etcd_dir, step.size)),
        ):
            wait_until(
                lambda: service.state() is not Service.RUNNING or _try_promotion(client, url),
                START_WAIT,
                PROMOTE_INTERVAL,
            )
        if inspection.has_data(self._node.root.etcd_dir):  # Otherwise the cluster rejected it.
            service.await_active(until - time.monotonic())

    def _first_start(
        self, record: Generation, initial: InitialClusterState, initial_cluster: str
    ) -> None:
        self._record_generation()
        if files.is_folder(self._node.root.current):
            service.stop()  # systemd keeps restarting an etcd that the cluster rejected.
        hold.cancel_request()
        stamp = Stamp.of(record, self._node.member, self._node.peers.deployment)
        self._node.root.create_current(stamp, closed=record.blocks_clients)
        self._node.root.set_unchecked_copy(initial is InitialClusterState.EXISTING)
        service.ensure_unit(self._node.root.path)
        self._configurator.configure(
            initial=initial, initial_cluster=initial_cluster, token=record.token
        )
        wait = START_WAIT if initial is InitialClusterState.NEW else 0
        first_start.start(self._node.root.etcd_dir, wait)

    @do.register
    def _start_etcd(self, step: steps.Start) -> None:
        if (fence := self._node.root.read_fence()) and fence.order:
            raise errors.DataError(f"etcd was not started, because the {fence.where} was promoted")
        self._record_generation()
        self._node.root.chown_to_etcd()
        self._node.root.unfence()
        service.ensure_unit(self._node.root.path)
        self._configure(compare=step.compare)
        service.start(wait=START_WAIT)
        # Wait for the other restored members, so that this hook can also confirm the restore.
        if hold.is_active() and self._node.peers.is_leader():
            fencing.all_started(self._node, INITIAL_MEMBERS_WAIT)

    def _configure(self, *, compare: bool = True) -> None:
        """Write the configuration. If that fails, let etcd start with the existing file."""
        try:
            self._configurator.configure(compare=compare)
        except (errors.EtcdError, OSError) as error:
            if not etcd_config.CONFIG.exists():
                raise
            log.warning("Starting etcd with its previous configuration: %s", error)

    def _record_generation(self) -> None:
        """Record permanently that this unit has started the committed generation.

        The other members, including those of earlier generations, read it from this unit's peer
        certificate.
        """
        committed = self._node.peers.generation()
        if committed is not None:
            self.record_started(committed.number)
        self._keyring.announce_generation()

    @do.register
    def _release_restart_lock(self, step: steps.ReleaseLock) -> None:
        self._use_restart_lock()

    def _use_restart_lock(self) -> int:
        """Record that this unit has used its restart lock, and return the lock's number."""
        number = self._node.peers.restart_lock().number
        self._node.state.update_progress(released_lock=number)
        self._node.local_state.update_counters(turn_done=number)
        return number

    @do.register
    def _restart_etcd(self, step: steps.Restart) -> None:
        self._node.local_state.update_counters(restarted=self._use_restart_lock())
        if step.hung:
            local_state.record_hung_restart()
            service.stop(last=True)
        moved = self._node.move_to is not None
        if self._node.move_to is not None:
            storage_move.move_data(self._node, self._node.move_to)
        if step.release:
            self._do_upgrade_step(step)
        # etcd's check at start-up stalls the other members, so skip it if the data was left alone.
        self._configure(compare=step.hung or moved)
        (service.start if step.release else service.restart)(wait=START_WAIT)
        config_rollout.revert_if_failed(self._node, START_WAIT)
        etcd_config.enable_initial_check()

    @do.register
    def _stop_keeper(self, step: steps.StopKeeper) -> None:
        systemd.systemctl("stop", systemd_unit.UNIT)

    @do.register
    def _reboot_machine(self, step: steps.Reboot) -> None:
        reboot.request_reboot(self._node)

    @do.register
    def _end_reboots(self, step: steps.EndReboots) -> None:
        self._node.state.update_progress(reboot_failure=step.failure)

    @do.register
    def _record_reboots(self, step: steps.RecordReboots) -> None:
        self._node.peers.set_reboot_request(step.request)

    @do.register
    def _roll_back_release(self, step: steps.SwitchBack) -> None:
        self._do_upgrade_step(step)
        self._configure()
        service.start(wait=START_WAIT)

    @do.register
    def _request_release(self, step: steps.RequestRelease) -> None:
        self._node.state.update_rollout(requested_release=step.release)

    @do.register
    def _record_upgrade(self, step: steps.RecordUpgrade) -> None:
        self._node.peers.set_upgrade(step.record)

    @do.register
    def _add_learner(self, step: steps.AddLearner) -> None:
        if self._node.settings.extra:
            # They may name files that this machine lacks. A learner that cannot start would keep
            # other units from joining.
            self._configurator.check_options()
        with self._node.client() as client:
            self._node.local_state.record_join()
            try:
                client.add_learner([step.peer_url])
            except errors.RefusedError:
                # Another unit was added as a learner first, so do not count this attempt towards
                # the limit on attempts to join.
                self._node.local_state.undo_join()
                raise
            except errors.UnfinishedError:
                # The cluster is at fault. Count one attempt at most, to record that the learner
                # may exist.
                if self._node.local_state.count_joins() > 1:
                    self._node.local_state.undo_join()
                raise

    @do.register
    def _promote_learner(self, step: steps.Promote) -> None:
        with self._node.client() as client:
            client.promote(step.member_id)

    @do.register
    def _remove_member(self, step: steps.RemoveMember) -> None:
        with self._node.client() as client:
            client.remove(step.member_id)

    @do.register
    def _update_peer_url(self, step: steps.UpdateMember) -> None:
        others = {u.peer_url for u in self._node.peers.units() if u.name != self._node.unit}
        with self._node.client() as client:
            client.update_peer_urls(
                step.member_id, [step.peer_url], vacated=step.peer_url not in others
            )
        self._node.state.update_etcd(registered_peer_url=step.peer_url)
        self._configure()  # The restart that follows closes any previous peer port.

    @do.register
    def _move_leader(self, step: steps.MoveLeader) -> None:
        with self._node.client() as client:
            client.move_leader(step.to)

    @do.register
    def _yield_leadership(self, step: steps.YieldLeadership) -> None:
        try:
            with self._node.client(others=True) as client:
                client.move_leader(step.to, YIELD_WAIT)
        except errors.EtcdError as error:
            log.warning("The stalled member did not transfer leadership: %s", error)

    @do.register
    def _grant_restart_lock(self, step: steps.Grant) -> None:
        self._node.peers.set_restart_lock(RestartLock(step.unit, step.number))

    @do.register
    def _rotate_ca(self, step: steps.Rotate) -> None:
        self._node.peers.rotate(step.domain, step.done, again=step.again)

    @do.register
    def _renew_cas(self, _step: steps.RenewCAs) -> None:
        if authorities := self._node.peers.authorities():
            self._node.peers.replace_authorities(authorities.renewed(time.time()))

    @do.register
    def _publish_failure(self, step: steps.Fail) -> None:
        self._node.state.update_progress(failure=Failure(step.token, step.reason))

    @do.register
    def _schedule_reconcile(self, step: steps.ScheduleReconcile) -> None:
        self._node.schedule_reconcile(step.seconds, step.within)

    @do.register
    def _open_to_clients(self, step: steps.Open) -> None:
        if not hold.was_used():
            self._configurator.configure(compare=False)
        service.open_to_clients(self._node.root, START_WAIT)

    @do.register
    def _end_hold(self, step: steps.EndHold) -> None:
        self._configure(compare=False)
        service.stop(last=True)
        hold.cancel_request()
        service.start(wait=START_WAIT)

    @do.register
    def _identify_corrupt_members(self, step: steps.Compare) -> None:
        with self._node.client() as client:
            for member in hash_check.identify_corrupt_members(client):
                log.warning("The keys of member %s differ from those of the majority", member.name)

    @do.register
    def _arm_alarm(self, step: steps.Arm) -> None:
        with self._node.client() as client:
            client.arm(step.alarm)

    @do.register
    def _disarm_alarm(self, step: steps.Disarm) -> None:
        with self._node.client() as client:
            client.disarm(step.alarm)

    # Everyday hooks have none of the following steps, so each subject imports its own code.

    @do.register(steps.Prepare)
    @do.register(steps.Finish)
    def _do_backup_step(self, step: steps.Prepare | steps.Finish) -> None:
        from hook.reconcile import backup_steps

        if isinstance(step, steps.Prepare):
            backup_steps.prepare_data(self._node, self._backups, step.proposal)
        else:
            backup_steps.clean_up(self._node, step.generation)

    @do.register(steps.DryRun)
    @do.register(steps.EnableDowngrade)
    @do.register(steps.CancelDowngrade)
    @do.register(steps.Switch)
    @do.register(steps.FetchRelease)
    @do.register(steps.ServeRelease)
    @do.register(steps.StopServingRelease)
    def _do_upgrade_step(self, step: steps.Step) -> None:
        from hook.reconcile import upgrade_steps

        upgrade_steps.execute(self._node, step)

    @do.register(steps.ConfirmPromotion)
    @do.register(steps.Fence)
    def _do_standby_step(self, step: steps.ConfirmPromotion | steps.Fence) -> None:
        from hook.standby import orders

        if isinstance(step, steps.Fence):
            orders.obey(self._node, step)
        else:
            orders.give(self._backups, step.promotion, self._node.application)
            self.do(steps.Commit(step.generation))


def _try_promotion(client: Client, peer_url: str) -> bool:
    """Promote the learner at `peer_url` if it is connected and in sync. Return whether it was."""
    membership = client.members()
    member = membership.by_url(peer_url)
    if member is None:
        raise errors.NoSuchMemberError(f"no member has the peer URL {peer_url}")
    if not member.name or not peer_links.has_all_connections(peer_url, membership.members):
        return False
    try:
        client.promote(member.id)
    except errors.NotInSyncError:
        return False
    return True
