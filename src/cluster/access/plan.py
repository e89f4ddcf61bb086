"""The access policy: a pure function from an `AccessView` to an `AccessPlan`."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from msgspec import structs

from cluster.access import accounts, ownership, trust
from cluster.access.accounts import AuthChange, AuthOperation
from cluster.access.admission import Admission
from cluster.access.model import AccessRecord, AccessView, Rejection


class AccessPlan(msgspec.Struct, frozen=True):
    """What the leader must do.

    Attributes:
        changes: the changes to make in etcd, in this order.
        record: the record to store, and to publish answers from, once all changes are made.
        rejections: the rejected requests, by `AccessRequest.key`.
        enables_next: the next hook will turn authentication on.
        recheck_at: the Unix time at which to plan again without a Juju event, or None.
        cut_off: the relations whose client loses keys, as in `Cutoff.relation`.
    """

    changes: tuple[AuthChange, ...]
    record: AccessRecord
    rejections: Mapping[tuple[int, str], Rejection]
    enables_next: bool = False
    recheck_at: float | None = None
    cut_off: frozenset[int | None] = frozenset()


def plan_access(view: AccessView) -> AccessPlan:
    """Return the changes to etcd's users and roles, and the record that describes the result.

    While etcd is unavailable, no new request is accepted. A withdrawn request still loses its
    grant in the record.
    """
    etcd = view.etcd
    since = _managed_since(view)
    needed = etcd is not None and not etcd.enabled and view.wants_authentication
    # One hook records the decision, and the next turns authentication on. If that hook fails, the
    # record still shows that the charm turned it on. An `auth disable` is reverted at once.
    enable = needed and (bool(view.record.managed_since) or view.was_enabled)
    enforced = etcd is not None and view.option is not False and (etcd.enabled or enable)

    admission = Admission(view)
    grants = [trust.expire_previous(view, grant) for _, grant in sorted(admission.grants.items())]
    pins = trust.update_pins(view, grants, admission.certificates, enforced=enforced)
    if enforced:
        grants = [trust.promote(view, pins, grant) for grant in grants]
    record = structs.replace(view.record, managed_since=since, grants=tuple(grants), trust=pins)
    record = structs.replace(
        record, released=_released(view, record), owners=ownership.update_owners(view, grants)
    )

    changes: list[AuthChange] = []
    losers: list[str] = []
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
        if enforced and etcd.enabled:
            deleted = {c.user for c in changes if c.operation is AuthOperation.DELETE_USER}
            related = view.record.relation_users.keys() | record.released.keys()
            losers = [*(deleted & related), *accounts.list_narrowed_users(etcd, wanted)]
        if enable:
            changes += accounts.plan_enable(etcd)
        elif view.option is False and etcd.enabled:
            changes.append(AuthChange(AuthOperation.DISABLE))

    enables_next = needed and not enable
    recheck_at = trust.release_time(pins, view.loaded_version) if pins.queued else None
    if enables_next:
        recheck_at = view.now
    cut_off = frozenset(map(view.record.relation_users.get, losers))
    return AccessPlan(
        tuple(changes), record, admission.rejections, enables_next, recheck_at, cut_off
    )


def _managed_since(view: AccessView) -> float:
    """Return when the charm decided to turn authentication on (`AccessRecord.managed_since`)."""
    since = min(view.record.managed_since, view.now)
    if view.option is False:
        return 0.0
    if view.etcd is None:
        return since
    if view.option or (view.wants_authentication and not view.etcd.enabled):
        return since or view.now
    return since if view.etcd.enabled else 0.0


def _released(view: AccessView, record: AccessRecord) -> dict[str, float]:
    """Return when relations stopped using each user, as the new `AccessRecord.released`.

    An application may send a certificate from `generate-client-certificates` on its relation. Such
    a certificate normally has the role `root`, but the relation limits it to a prefix. The
    recorded time keeps the certificate from getting that role when the relation is removed.
    """
    ended = view.record.relation_users.keys() - record.relation_users.keys()
    released = view.record.released | dict.fromkeys(ended, view.now)
    return {
        client.user: released[client.user]
        for client in view.clients
        if client.issued_at <= released.get(client.user, -1.0)
    }
