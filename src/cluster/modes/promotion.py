"""How a standby replaces its primary, so that only one of the two serves clients.

1. `promote` proposes a restore of the mirror, and records the order that it will give.
2. The standby's cluster starts with clients blocked. If that fails, the primary is untouched.
3. `confirm` writes the order to the primary's folder, and only then lets clients in.
4. A unit of the primary finds the order, fences its data, and reports that to its peers. The
   primary's leader records the role, and the other units fence their data too.

`reinstate` overrules an order by its label. The order stays on the remote.
"""

from __future__ import annotations

import contextlib
import datetime
import re
from collections.abc import Collection

from msgspec import structs

from cluster.analysis import queries, revision_bump
from cluster.model import steps
from cluster.model.role_record import Order, Promotion
from cluster.model.steps import Steps
from cluster.model.view import Fenced, Service, View
from cluster.rules import restore


def label(order: Order) -> str:
    """Return the text that identifies an order. It is stored in fence files: do not reword it."""
    at = datetime.datetime.fromtimestamp(order.at, datetime.UTC)
    return f"{Fenced.STANDBY}{order.application} in model {order.model} at {at:%Y-%m-%dT%H:%M:%SZ}"


def parse_label(text: str) -> Order | None:
    """Return the application, the model and the time in a label, or None if it is malformed."""
    if found := re.fullmatch(rf"{Fenced.STANDBY}(\S+) in model (\S+) at (\S+)", text):
        with contextlib.suppress(ValueError):
            at = datetime.datetime.strptime(found[3], "%Y-%m-%dT%H:%M:%S%z")
            return Order(found[1], found[2], at.timestamp())
    return None


def describe_rival(
    found: Order | None, own: Promotion | None, dismissed: Collection[str] = ()
) -> str:
    """Return a message if the order on the remote shows that another standby serves, or ""."""
    if found is None or label(found) in dismissed or (own and own.order.author == found.author):
        return ""
    return f"another standby was promoted: the {label(found)}"


def highest_revision(primary: int, found: Order | None) -> int:
    """Return a revision above all that the primary, or the author of an order, is known to have.

    The margin covers a restore that left no trace on the remote. The restore adds a second margin.
    """
    rival = (found.revision or primary + 2 * revision_bump.MARGIN) if found else 0
    return max(primary, rival) + revision_bump.MARGIN


def begin(
    order: Order, earlier: Promotion | None, found: Order | None, *, writable: bool
) -> Promotion:
    """Return the record of a `promote` action. `earlier` is this standby's last attempt."""
    author = earlier.order.author if earlier else order.author
    return Promotion(structs.replace(order, author=author), writable, found)


def describe_late_rival(found: Order | None, own: Promotion) -> str:
    """Return a message if another standby has written an order since `promote`, or ""."""
    return "" if found == own.overrides else describe_rival(found, own)


def confirm(view: View) -> Steps | None:
    """Leader: once the standby's cluster is healthy, stop the primary and let clients in.

    A stalled promotion expires, because the primary may have come back and taken new writes. A
    later `promote` supersedes it even if that attempt fails, because the new order is for other
    data.
    """
    planned = restore.confirm(view) if view.proposal is None else None
    match planned, view.role_record.promotion:
        case (steps.Commit(generation),), Promotion() as promotion:
            limit = restore.prepare_timeout(generation, view.policy)
            limit += 2 * generation.confirm_timeout(view.policy.confirm_deadline)
            expired = view.now - promotion.order.at > limit
            superseded = promotion.order.revision not in (0, generation.detail.first_revision)
            return (
                None if expired or superseded else (steps.ConfirmPromotion(generation, promotion),)
            )
        case _:
            return planned


def record_replacement(view: View) -> Steps | None:
    """Leader: record the role, so that it outlives the unit that found the order."""
    record = view.role_record
    return None if record.replaced_by else (steps.RecordRole(record.replace(view.mode.orders[0])),)


def fence_replaced(view: View) -> Steps | None:
    """Stop this unit's etcd for good, even if this unit cannot read the remote."""
    unfenced = view.disk.token is not None and not view.disk.fenced.number
    running = view.etcd.service is Service.RUNNING
    return (steps.Fence(view.mode.orders[0]),) if unfenced or running else None


def lift_fence(view: View) -> Steps | None:
    """Remove the fence of an order that `reinstate` has overruled.

    A fence file that was written to a full disk is empty. If its data is still the committed
    generation's, no restore has caused that fence, so it counts as the overruled order's.
    """
    fence = view.disk.fenced
    dismissed = view.role_record.dismissed
    empty = fence.number and not fence.where
    ours = empty and dismissed and queries.has_own_data(view) and view.proposal is None
    return (steps.Unfence(),) if ours or fence.order in dismissed else None
