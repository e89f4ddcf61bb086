"""The leader's record of the roles standby and replaced, and the transitions between roles.

The other roles follow from the generation record. The values in this module are stored.
"""

from __future__ import annotations

import msgspec
from msgspec import structs

_MAX_KEPT = 20  # entries in each list of a `RoleRecord`


class Order(msgspec.Struct, frozen=True):
    """A promoted standby's order to its primary to stop.

    Attributes:
        application: the standby.
        at: the Unix time of the `promote` action.
        revision: the revision at which it starts, or 0 if an earlier charm revision wrote this.
        author: a random token that stays the same when one standby tries its promotion again.
    """

    application: str
    model: str
    at: float
    revision: int = 0
    author: str = ""


class Promotion(msgspec.Struct, frozen=True):
    """What a standby must do between starting its cluster and letting clients in.

    Attributes:
        required: clients must wait until it is written. This is False if `promote` reported
            that the standby cannot write to the remote.
        overrides: the order that was on the remote during the `promote` action, if any.
    """

    order: Order
    required: bool
    overrides: Order | None = None


class RoleRecord(msgspec.Struct, frozen=True):
    """The stored facts. A label names an order; see `cluster.modes.promotion.label`.

    Attributes:
        primary: on a standby, the folder that it follows. No option can change it.
        promotion: on a standby, the last `promote` action, unless it began a drill.
        folders: on a primary, each of its folders that a standby may follow, the current last.
        replaced_by: on a primary, the label of the order that stopped it, or "".
        dismissed: on a primary, the labels of the orders that `reinstate` has overruled.
        drill: the last `promote` action began a drill. No option can change that.
    """

    primary: str = ""
    promotion: Promotion | None = None
    folders: tuple[str, ...] = ()
    replaced_by: str = ""
    dismissed: tuple[str, ...] = ()
    drill: bool = False

    def follow(self, folder: str) -> RoleRecord:
        """Return the record of a standby. It keeps its first primary."""
        return structs.replace(self, primary=self.primary or folder)

    def promote(self, promotion: Promotion | None) -> RoleRecord:
        """Return the record of a standby whose role ends when its first cluster is confirmed.

        Without a `promotion`, it gives no order, and becomes a drill.
        """
        return structs.replace(self, promotion=promotion, drill=promotion is None)

    def export(self, folder: str) -> RoleRecord:
        """Return the record of a primary that must also look for an order in this folder."""
        return structs.replace(self, folders=_extend(self.folders, (folder,)))

    def replace(self, label: str) -> RoleRecord:
        """Return the record of a primary that has found an order."""
        return structs.replace(self, replaced_by=label)

    def reinstate(self, labels: tuple[str, ...]) -> RoleRecord:
        """Return the record of a replaced primary that serves again in spite of these orders."""
        return structs.replace(self, replaced_by="", dismissed=_extend(self.dismissed, labels))


def _extend(old: tuple[str, ...], new: tuple[str, ...]) -> tuple[str, ...]:
    return (*(each for each in old if each not in new), *new)[-_MAX_KEPT:]
