"""Asks the members which databases they have received, before any data is called wrong."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from msgspec import structs

import errors
from cluster.rules import alarms
from etcd.client import metrics

if TYPE_CHECKING:
    import contextlib
    from collections.abc import Callable

    from cluster.model.view import Disk, Etcd, Member
    from etcd.client.api import Client

log = logging.getLogger(__name__)

_UNKNOWN = "unknown"  # matches no unit's record, so the member cannot outvote another


def add_transfers(
    connect: Callable[[], contextlib.AbstractContextManager[Client]], etcd: Etcd, disk: Disk
) -> Etcd:
    """Return `etcd` with `Member.transfers` set, if some member's data is in question."""
    if etcd.members is None or not alarms.is_any_data_suspect(etcd.members, disk):
        return etcd
    with connect() as client:
        members = tuple(_with_transfers(client, member) for member in etcd.members)
    return structs.replace(etcd, members=members)


def _with_transfers(client: Client, member: Member) -> Member:
    if not member.raft_index or not member.client_urls:  # It did not respond.
        return member
    try:
        transfers = metrics.describe_transfers(client.metrics(member.client_urls[0]))
    except errors.EtcdError as error:
        log.warning("Cannot tell whether %s has copied the leader's data: %s", member.name, error)
        transfers = _UNKNOWN
    return structs.replace(member, transfers=transfers)
