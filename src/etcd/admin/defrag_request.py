"""Lets the `defrag` action ask a member's own keeper to hide and defragment that member.

Juju passes on no relation data during an action, so the request is a key in etcd. Its value is a
`DefragStage`, followed by a reason if there is one. Its lease removes it if the action dies.
"""

from __future__ import annotations

import contextlib
import enum
import time
from typing import TYPE_CHECKING

import errors
from cluster.access.model import CHARM_PREFIX
from machine import untrusted
from machine.waiting import wait_until

if TYPE_CHECKING:
    from etcd.client.api import Client

ACCEPT_WAIT = 30.0  # seconds for the keeper to notice a request
_TTL = 60  # seconds
_POLL_INTERVAL = 0.5  # seconds


class DefragStage(enum.Enum):
    """The progress of a request. Units with different charm revisions share these values."""

    REQUESTED = "requested"
    RUNNING = "running"
    DONE = "done"
    DECLINED = "declined"  # the member must keep running
    FAILED = "failed"


def _key(member_id: int) -> str:
    return f"{CHARM_PREFIX}defrag/{member_id:x}"


def send(client: Client, member_id: int, timeout: float) -> tuple[DefragStage, str]:
    """Send a request and wait for its outcome. Return DONE, DECLINED or FAILED, and the reason."""
    lease = client.grant(_TTL)
    began = time.monotonic()

    def poll() -> tuple[DefragStage, str] | None:
        with contextlib.suppress(errors.EtcdError):  # The member is restarting.
            client.keep_alive(lease)
            return _read_outcome(client, _key(member_id), time.monotonic() - began)
        return None

    try:
        client.put(_key(member_id), DefragStage.REQUESTED.value, lease)
        if outcome := wait_until(poll, timeout, _POLL_INTERVAL):
            return outcome
        return DefragStage.FAILED, f"its etcd-keeper reported no result within {timeout:.0f} s"
    finally:
        with contextlib.suppress(errors.EtcdError):
            client.revoke(lease)


def _read_outcome(client: Client, key: str, waited: float) -> tuple[DefragStage, str] | None:
    if (found := client.get(key)) is None:
        return DefragStage.FAILED, "the request expired before its etcd-keeper reported a result"
    word, _, reason = found.value.decode(errors="replace").partition(" ")
    stage = next((each for each in DefragStage if each.value == word), DefragStage.FAILED)
    if stage is DefragStage.REQUESTED:
        if waited > ACCEPT_WAIT and client.delete_if_unchanged(key, found.mod_revision):
            return DefragStage.DECLINED, "its etcd-keeper did not respond"
        return None
    return None if stage is DefragStage.RUNNING else (stage, untrusted.printable(reason, 300))


def accept(client: Client, member_id: int) -> bool:
    """Accept the request for a member, if there is one. The caller must then call `finish`.

    A request that is already running was left by an earlier keeper process, and is ended.
    """
    found = client.get(_key(member_id), serializable=True)
    if found and found.value == DefragStage.RUNNING.value.encode():
        finish(client, member_id, DefragStage.FAILED, "its etcd-keeper was interrupted")
    if not found or found.value != DefragStage.REQUESTED.value.encode():
        return False
    return bool(
        client.put_if_unchanged(
            found.key, DefragStage.RUNNING.value, found.mod_revision, found.lease
        )
    )


def finish(client: Client, member_id: int, stage: DefragStage, reason: str = "") -> None:
    """Report the outcome of an accepted request, if the action is still waiting for it."""
    found = client.get(_key(member_id))
    if found and found.value == DefragStage.RUNNING.value.encode():
        value = f"{stage.value} {reason}"
        client.put_if_unchanged(found.key, value, found.mod_revision, found.lease)
