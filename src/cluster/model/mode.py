"""The application's mode: its role, the operations in progress, and the pause.

The values are public, because `health` reports them. `Mode` is also stored for the keeper.
"""

from __future__ import annotations

import dataclasses
import enum
from typing import TYPE_CHECKING

from cluster.model.generation import Source
from cluster.model.takeover_record import Phase

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cluster.model.generation import Generation
    from cluster.model.role_record import RoleRecord
    from cluster.model.upgrade_record import Upgrade


class Role(enum.Enum):
    """What the application is to its clients."""

    NO_CLUSTER = "no-cluster"
    OWN_CLUSTER = "own-cluster"
    TAKEOVER = "takeover"  # until no old member is left
    STANDBY = "standby"  # until its promotion is confirmed
    REPLACED = "replaced"


class Stage(enum.Enum):
    """A role, with two of the roles split at their action. Each is a column of the mode tables."""

    NO_CLUSTER = "no-cluster"
    OWN_CLUSTER = "own-cluster"
    BEFORE_TAKEOVER = "before-takeover"  # also after a cancellation
    TAKEOVER = "takeover"
    STANDBY = "standby"
    PROMOTION = "promotion"
    REPLACED = "replaced"


class Operation(enum.Enum):
    """A change of the whole cluster that takes several hooks."""

    TAKEOVER = "takeover"
    PROMOTION = "promotion"
    RESTORE = "restore"  # also a recovery or a rollback
    UPGRADE = "upgrade"  # also a downgrade
    CA_ROTATION = "ca-rotation"


@dataclasses.dataclass(frozen=True)
class Mode:
    """The result of `derive`. `orders` has the labels of the orders that make it replaced."""

    stage: Stage = Stage.OWN_CLUSTER
    operations: tuple[Operation, ...] = ()
    paused: bool = False
    orders: tuple[str, ...] = ()

    @property
    def role(self) -> Role:
        """The role that the stage belongs to."""
        split = {Stage.BEFORE_TAKEOVER: Role.TAKEOVER, Stage.PROMOTION: Role.STANDBY}
        return split.get(self.stage) or Role(self.stage.value)


def derive(
    record: RoleRecord,
    generation: Generation | None,
    proposal: Generation | None,
    upgrade: Upgrade | None,
    *,
    rotating: bool,
    reported: Iterable[str],
    wanted: Stage,
    paused: bool,
) -> Mode:
    """Return the mode that the peer relation's records and the options give.

    `reported` has each unit's `Unit.replaced_by`. `wanted` is the stage that the options ask for.
    It counts only while nothing is stored, so no option can change a role after that.
    """
    orders = tuple(sorted({record.replaced_by, *reported} - {"", *record.dismissed}))
    stage = Stage.REPLACED if orders else _find_stage(record, generation, proposal) or wanted
    takeover = generation and generation.takeover
    starting = generation and not generation.confirmed and generation.source is not Source.NEW
    active = (
        (Operation.TAKEOVER, takeover and takeover.phase is not Phase.CANCELLED),
        (Operation.PROMOTION, stage is Stage.PROMOTION),
        (Operation.RESTORE, proposal or starting),
        (Operation.UPGRADE, upgrade and upgrade.phase.in_progress),
        (Operation.CA_ROTATION, rotating),
    )
    return Mode(stage, tuple(name for name, running in active if running), paused, orders)


def _find_stage(
    record: RoleRecord, generation: Generation | None, proposal: Generation | None
) -> Stage | None:
    served = generation and (not generation.blocks_clients or generation.detail.previous_token)
    if record.primary and not served:
        return Stage.PROMOTION if generation or proposal else Stage.STANDBY
    if generation is None:
        return Stage.NO_CLUSTER if proposal else None
    if generation.takeover is None or generation.takeover.phase is Phase.SWITCHING:
        return Stage.OWN_CLUSTER
    return Stage.TAKEOVER if generation.has_old_members else Stage.BEFORE_TAKEOVER
