"""Defragment this unit's member while it is hidden from clients (`etcd.server.hiding`).

The member keeps voting and storing the raft log during its copy, so it falls behind only during
its restart. A member that is far behind gets a whole, fragmented database from the leader.
"""

from __future__ import annotations

import contextlib
import logging
import os
import signal
import time
from collections.abc import Callable

from msgspec import structs

import background
import errors
from cluster.analysis import absence
from cluster.maintenance import policy
from cluster.maintenance.model import Defragment, MaintenanceState, Situation
from cluster.model.view import Member
from etcd.admin import compact_defrag, lease_locks, peer_port
from etcd.admin.defrag_request import DefragStage
from etcd.client.api import Client
from etcd.faults import crashes, fault_reports
from etcd.server import config as etcd_config
from etcd.server import hiding
from machine.waiting import wait_until
from tls.pem_files import TLSFiles

log = logging.getLogger("etcd-keeper")

_OUTAGE_LIMIT = 8.0  # seconds without a working leader after which the copy is abandoned
_PROBE_TIMEOUT = 3.0  # seconds
_INTERVAL = 0.5  # seconds between probes
_CAUGHT_UP = 1.0  # seconds within which a member that has caught up serves a linearizable read
_RESUME_CATCH_UP = 30.0  # seconds that a member gets to catch up after an interrupted run
_OBSTACLES = {
    MaintenanceState.NO_DISK_SPACE: (
        DefragStage.FAILED,
        "its disk has no room for a second copy of the database",
    ),
    MaintenanceState.DEGRADED: (DefragStage.FAILED, "another member is not ready"),
    MaintenanceState.HELD: (
        DefragStage.DECLINED,
        "a pause or another operation forbids a restart",
    ),
}


class AbandonedError(errors.EtcdError):
    """The member was not defragmented, because the cluster cannot spare it."""


def serve_request(
    client: Client, url: str, now: Situation, paused: bool, trigger_hook: Callable[[], object]
) -> tuple[DefragStage, str]:
    """Act on a request from the `defrag` action. Return the outcome and its reason."""
    decision = policy.decide_requested(now, paused=paused)
    if not isinstance(decision.step, Defragment):
        return _OBSTACLES[decision.state]
    if obstacle := hiding.find_obstacle():
        return DefragStage.DECLINED, obstacle
    try:
        if decision.step.successor:
            client.move_leader(decision.step.successor)
        defragment(client, url, trigger_hook)
    except errors.EtcdError as error:
        return DefragStage.FAILED, str(error)
    return DefragStage.DONE, ""


def defragment(
    client: Client, url: str, trigger_hook: Callable[[], object]
) -> tuple[int, int, float]:
    """Return the database's size in bytes before and after, and the seconds that it took.

    `client` reaches all members, and `url` is this unit's. The hooks update this unit's status.

    Raises:
        errors.EtcdError: the cluster cannot spare the member, or the defragmentation failed.
    """
    before = client.status(url)
    timeout = compact_defrag.estimate_timeout(before.db_size)
    with contextlib.ExitStack() as stack:
        stack.callback(trigger_hook)
        for lock in (lease_locks.STOP, lease_locks.announcement(before.member_id)):
            if not stack.enter_context(lease_locks.acquire(client, lock, 2 * lock.ttl)):
                raise AbandonedError("another member is restarting, or an alarm is active")
        began = time.monotonic()
        _check_spare(client, before.member_id)
        with hiding.hidden(), Client([url], client.transport.tls, dscp=hiding.DSCP) as own:
            hiding.restart(timeout)
            trigger_hook()
            _await_catch_up(own, timeout)
            member, others = _check_spare(client, before.member_id)
            _Copy(own, member.peer_urls[0], others).run(timeout)
            _await_catch_up(own, timeout)
        after = compact_defrag.await_reads(client, url)
    return before.db_size, after, time.monotonic() - began


def resume_hiding(url: str, tls: TLSFiles) -> None:
    """Keep the member hidden until the end of a copy that an earlier keeper process started.

    Call this when the keeper starts. `url` is this unit's.
    """
    if not hiding.find_abandoned_rule():
        return
    log.info("The member is still hidden. It returns when any defragmentation has ended")
    timeout = compact_defrag.estimate_timeout(etcd_config.quota())
    with (
        hiding.hidden(),
        Client([url], tls, _RESUME_CATCH_UP, dscp=hiding.DSCP) as own,
        contextlib.suppress(errors.EtcdError),
    ):
        own.status(url, timeout)  # This waits for a copy, but fails at once if etcd is down.
        own.health(url)


def _check_spare(client: Client, member_id: int) -> tuple[Member, list[str]]:
    """Raise unless the cluster can spare this unit's member. Return it and the others' URLs."""
    found = client.observe()
    others = [member for member in found.members if member.id != member_id]
    if own := found.by_id(member_id):
        own = structs.replace(own, defragmenting=False)
        if absence.may_be_away([own, *others], own, absence.Absence.DEFRAG):
            return own, [member.client_urls[0] for member in others]
    raise AbandonedError("another member is not ready")


def _await_catch_up(own: Client, timeout: float) -> None:
    def has_caught_up() -> bool:
        if not hiding.was_used():
            raise errors.EtcdError("etcd has stopped. See `journalctl -u etcd`")
        with contextlib.suppress(errors.EtcdError):
            return own.health() < _CAUGHT_UP
        return False

    if not wait_until(has_caught_up, timeout):
        raise errors.EtcdError(f"etcd did not catch up within {timeout:.0f} s")


class _Copy:
    """The time in which the member copies its database, and applies no raft entries.

    Its vote usually keeps the cluster serving if another member fails. But as the leader it renews
    no leases, and an election or a change of members can stall its raft loop. So it hands over any
    leadership, and is killed if the cluster stops serving. etcd cannot cancel a copy otherwise.
    """

    def __init__(self, own: Client, peer_url: str, others: list[str]) -> None:
        self._own = own
        self._peer_url = peer_url
        self._others = others
        self._status = own.status()
        self._pid = fault_reports.ready_pid()
        self._served_at = time.monotonic()
        self._killed = False

    def run(self, timeout: float) -> None:
        tls = self._own.transport.tls
        with (
            Client(self._others, tls, _PROBE_TIMEOUT) as for_watch,
            Client(self._others, tls, _PROBE_TIMEOUT) as for_resign,
            background.repeating("defrag-quorum", lambda: self._watch(for_watch), _INTERVAL),
            background.repeating("defrag-leader", lambda: self._resign(for_resign), _INTERVAL),
        ):
            try:
                self._own.defragment(self._own.endpoints[0], timeout)
            except errors.EtcdError as error:
                if self._killed:
                    raise AbandonedError("quorum needed the member") from error
                raise

    def _watch(self, others: Client) -> None:
        # Only a leader that has quorum and applies entries renews a lease.
        with contextlib.suppress(errors.EtcdError):
            others.keep_alive(lease_locks.STOP.lease)
            self._served_at = time.monotonic()
        overdue = time.monotonic() - self._served_at > _OUTAGE_LIMIT
        if overdue and self._pid and self._pid == fault_reports.ready_pid():
            log.warning("%s: the cluster is not serving", crashes.KILL_NOTICE)
            self._killed = True
            with contextlib.suppress(ProcessLookupError):
                os.kill(self._pid, signal.SIGKILL)  # systemd starts etcd again, on the old file.

    def _resign(self, others: Client) -> None:
        with contextlib.suppress(errors.EtcdError):
            if (other := others.status()).leader == self._status.member_id:
                log.info("Moving raft leadership to member %x", other.member_id)
                tls = etcd_config.tls_files("peer")
                peer_port.request_leader_transfer(
                    self._peer_url, self._status, other.member_id, tls
                )
