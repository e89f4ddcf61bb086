"""Checks whether all initial members of a restored or recovered cluster have started."""

from __future__ import annotations

import functools
import time
from typing import TYPE_CHECKING

from etcd.admin import peer_port
from etcd.server import config as etcd_config
from machine.waiting import wait_until
from tls.generation_uri import GenerationId

if TYPE_CHECKING:
    from hook.context.unit import Node

_POLL = 0.05  # seconds


def all_started(node: Node, wait: float = 0.0) -> bool:
    """Return whether all initial members of a restored or recovered cluster have reached quorum.

    The result is False unless a restore or a recovery is waiting to be confirmed. Wait up to
    `wait` seconds for the members.
    """
    record = node.peers.generation()
    if record is None or not record.blocks_clients:
        return False
    wanted = GenerationId.of(record.number, record.token)
    tls = etcd_config.tls_files("peer", node.certificates.path("peer").parent)
    until = time.monotonic() + wait
    for initial_member in record.initial_members:
        has_started = functools.partial(
            peer_port.has_started, initial_member.peer_url, wanted, tls
        )
        if not wait_until(has_started, until - time.monotonic(), _POLL):
            return False
    return True
