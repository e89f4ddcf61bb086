"""Recognises the keys in which a running client keeps its own state.

An old value of such a key is false now. For example, Patroni's `sync` names the standby that has
every commit, and a failover to an earlier one loses transactions.
"""

from __future__ import annotations

import re

from etcd.client import bulk
from etcd.client.api import Client
from etcd.client.responses import KeyValue

# Patroni writes these keys without a lease. Only `config` in the same folder is the operator's.
_PATRONI_STATE = re.compile(
    rb"(.*/)(?:failover|failsafe|history|initialize|optime/leader|status|sync)", re.DOTALL
)
_SYSTEM_IDENTIFIER = re.compile(rb"[0-9]{19}")  # PostgreSQL's, which Patroni has in `initialize`


def is_client_state(cluster: Client, then: KeyValue, now: KeyValue | None) -> bool:
    """Return whether a key that has changed or vanished is the state of a running client."""
    if then.lease and now and now.lease:
        return True
    if match := _PATRONI_STATE.fullmatch(then.key):
        marker = bulk.get(cluster.transport, match[1] + b"initialize")
        return bool(marker and _SYSTEM_IDENTIFIER.fullmatch(marker.value))
    return False
