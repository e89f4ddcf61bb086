"""The access policy: a pure function from an `AccessView` to an `AccessPlan`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

from cluster.access import accounts, trust
from cluster.access.accounts import AuthChange, AuthOperation
from cluster.access.admission import Admission
from cluster.access.model import DB_USER

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.access.model import AccessRecord, AccessView, Rejection

NOTICE = 30.0
"""Seconds between the warning about clients that may break and turning authentication on."""


class AccessPlan(msgspec.Struct, frozen=True):
    """What the leader must do.

    Attributes:
        changes: the changes to make in etcd, in this order.
        record: the record to store, and to publish answers from, once all changes are made.
        rejections: the rejected requests, by `AccessRequest.key`.
        enables_at: when authentication will be turned on, in Unix seconds, if that is still ahead.
        recheck_at: the Unix time at which to plan again without a Juju event, or None.
    """

    changes: tuple[AuthChange, ...]
    record: AccessRecord
    rejections: Mapping[tuple[int, str], Rejection]
    enables_at: float | None = None
    recheck_at: float | None = None


def plan_access(view: AccessView) -> AccessPlan:
    """Return the changes to etcd's users and roles, and the record that describes the result.

    While etcd is unavailable, no new request is accepted. A withdrawn request still loses its
    grant in the record.
    """
    etcd = view.etcd
    since = _managed_since(view)
    due = _enable_time(view, since)
    enable = due is not None and bool(view.record.managed_since) and view.now >= due
    enforced = etcd is not None and view.option is not False and (etcd.enabled or enable)

    admission = Admission(view)
    grants = [trust.expire_previous(view, grant) for _, grant in sorted(admission.grants.items())]
    pins = trust.update_pins(view, grants, admission.certificates, enforced=enforced)
    if enforced:
        grants = [trust.promote(view, pins, grant) for grant in grants]
    record = structs.replace(view.record, managed_since=since, grants=tuple(grants), trust=pins)
    record = structs.replace(record, released=_released(view, record))

    changes: list[AuthChange] = []
    if etcd is not None:
        wanted = accounts.wanted_accounts(view, record)
        passwords = {
            user: view.password_fingerprints.get(user, "")
            for user, account in wanted.items()
            if account.has_password and (account.create or user in etcd.permissions)
        }
        stale = (user for user in wanted if passwords.get(user) != record.passwords.get(user))
        inherited = tuple(user for user in record.inherited if user not in wanted)
        changes = accounts.plan_changes(etcd, wanted, stale, inherited)
        record = structs.replace(record, passwords=passwords, inherited=inherited)
        if enable:
            changes += accounts.plan_enable(etcd)
        elif view.option is False and etcd.enabled:
            changes.append(AuthChange(AuthOperation.DISABLE))

    enables_at = None if enable else due
    release_at = trust.release_time(pins, view.loaded_version) if pins.queued else None
    recheck_at = min((at for at in (enables_at, release_at) if at is not None), default=None)
    return AccessPlan(tuple(changes), record, admission.rejections, enables_at, recheck_at)


def affected_users(view: AccessView) -> list[str]:
    """Return the users whose certificates etcd's JSON gateway rejects if authentication is on.

    These are the users of the issued certificates that have a common name, plus the shared user of
    the `db` relation if an application is related there.
    """
    names = {client.user for client in view.clients if not client.gateway}
    return sorted(names | {DB_USER} if view.db_related else names)


def _managed_since(view: AccessView) -> float:
    """Return when the charm decided to turn authentication on (`AccessRecord.managed_since`)."""
    since = min(view.record.managed_since, view.now)
    if view.option is False:
        return 0.0
    if view.etcd is None:
        return since
    if view.option or (view.related and not view.etcd.enabled):
        return since or view.now
    return since if view.etcd.enabled else 0.0


def _enable_time(view: AccessView, since: float) -> float | None:
    """Return when to turn authentication on, or None if there is no need.

    One hook records the decision, and a later hook turns authentication on. If that later hook
    fails, the record still shows that the charm turned it on, and not an operator.
    """
    if view.etcd is None or view.etcd.enabled or not view.wants_authentication:
        return None
    return since + NOTICE if affected_users(view) else since


def _released(view: AccessView, record: AccessRecord) -> dict[str, float]:
    """Return when relations stopped using each user, as the new `AccessRecord.released`.

    An application may send a certificate from `generate-client-certificates` on its relation. Such
    a certificate normally has full access, but the relation limits it to a prefix. The recorded
    time keeps the certificate from getting full access when the relation is removed.
    """
    ended = view.record.relation_users.keys() - record.relation_users.keys()
    released = view.record.released | dict.fromkeys(ended, view.now)
    return {
        client.user: released[client.user]
        for client in view.clients
        if client.issued_at <= released.get(client.user, -1.0)
    }
