"""The application's mode: its role, the operations in progress, and the pause.

`health` reports the role and `Mode.summary`. `Mode` is also stored for the keeper.
"""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from cluster.model import rotation_record
from cluster.model.generation import Source, TakeoverPhase

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from cluster.model.generation import Generation
    from cluster.model.role_record import RoleRecord
    from cluster.model.rotation_record import Rotation
    from cluster.model.unit_record import RestartLock, Unit
    from cluster.model.upgrade_record import Upgrade


class Role(enum.Enum):
    """What the application is to its clients."""

    NO_CLUSTER = "no-cluster"
    OWN_CLUSTER = "own-cluster"
    DRILL = "drill"  # the stage `OWN_CLUSTER` with `Mode.drill`
    TAKEOVER = "takeover"  # until no old member is left
    STANDBY = "standby"  # until its promotion is confirmed
    REPLACED = "replaced"


class Stage(enum.Enum):
    """A role, with two of the roles split at their action."""

    NO_CLUSTER = "no-cluster"
    OWN_CLUSTER = "own-cluster"
    BEFORE_TAKEOVER = "before-takeover"  # also after a cancellation
    TAKEOVER = "takeover"
    STANDBY = "standby"
    PROMOTION = "promotion"
    REPLACED = "replaced"


class Operation(enum.Enum):
    """A change that takes several hooks. `actions` says which needs it leaves unmet.

    Only `derive` decides whether an operation is in progress. A procedure is split into two
    operations if its parts conflict with different actions. The values are stored.
    """

    BOOTSTRAP = "bootstrap"
    TAKEOVER = "takeover"  # while old members exist
    TAKEOVER_CLEANUP = "takeover-cleanup"  # the units move to their own peer CA
    PROMOTION = "promotion"
    RESTORE = "restore"  # also a recovery or a rollback
    STALLED_RESTORE = "stalled-restore"  # it has timed out, or a promotion has stopped it
    UPGRADE = "upgrade"  # also a downgrade
    CA_ROTATION = "ca-rotation"
    CA_OVERLAP = "ca-overlap"  # the stage of a rotation that only waits for clients
    CA_MIGRATION = "ca-migration"  # a change of external CA
    REMOVAL = "removal"
    JOIN = "join"
    RESTART = "restart"  # a unit holds the restart lock
    DEFRAG = "defrag"  # a member is hidden from clients

    @property
    def public_name(self) -> str:
        """The name that `health` reports, or "" for none. Scripts compare these names."""
        return _PUBLIC_NAMES.get(self, self.value)


_PUBLIC_NAMES = {
    Operation.BOOTSTRAP: "",
    Operation.TAKEOVER_CLEANUP: "takeover",
    Operation.STALLED_RESTORE: "restore",
    Operation.CA_OVERLAP: "ca-rotation",
    Operation.CA_MIGRATION: "ca-rotation",
    Operation.REMOVAL: "",
    Operation.JOIN: "",
    Operation.RESTART: "",
    Operation.DEFRAG: "",
}
RESTORES = (Operation.RESTORE, Operation.STALLED_RESTORE)
"""The operations that replace the cluster's data."""


class Awaited(NamedTuple):
    """A unit that an operation waits for. Juju may deliver its report minutes after the fact."""

    operation: Operation
    unit: str


class Mode(msgspec.Struct, frozen=True):
    """The result of `derive`.

    Attributes:
        orders: the labels of the orders that make the application replaced.
        done: the actions that have changed its role, as far as the records still show them.
        outdated: the records are older than the data, so the stage and operations may be wrong.
        awaited: the units that are joining, leaving or restarting.
        drill: the application only rehearses a recovery. It stops no primary, takes no backups,
            and issues no certificate that the primary accepts. Its cluster runs like any other.
    """

    stage: Stage = Stage.OWN_CLUSTER
    operations: tuple[Operation, ...] = ()
    paused: bool = False
    orders: tuple[str, ...] = ()
    done: tuple[str, ...] = ()
    outdated: bool = False
    awaited: tuple[Awaited, ...] = ()
    drill: bool = False

    def has(self, *operations: Operation) -> bool:
        """Return whether any of these operations is in progress."""
        return any(each in operations for each in self.operations)

    @property
    def summary(self) -> str:
        """The operations as `health` reports them."""
        names = dict.fromkeys(each.public_name for each in self.operations)
        return ", ".join(filter(None, names)) or "none"

    @property
    def role(self) -> Role:
        """The role that the stage belongs to."""
        if self.drill and self.stage is Stage.OWN_CLUSTER:
            return Role.DRILL
        split = {Stage.BEFORE_TAKEOVER: Role.TAKEOVER, Stage.PROMOTION: Role.STANDBY}
        return split.get(self.stage) or Role(self.stage.value)


def derive(
    record: RoleRecord,
    generation: Generation | None,
    proposal: Generation | None,
    upgrade: Upgrade | None,
    *,
    reported: Iterable[str],
    wanted: Stage,
    paused: bool,
    rotations: Sequence[Rotation] = (),
    units: Sequence[Unit] = (),
    lock: RestartLock | None = None,
    overdue: bool = False,
    migrating: bool = False,
    defragmenting: bool = False,
    wants_drill: bool = False,
) -> Mode:
    """Return the mode that the peer relation's records and the options give.

    `reported` has each unit's `ClusterReport.replaced_by`. `wanted` is the stage that the options
    ask for. It counts only while nothing is stored, so no option can change a role after that.
    `overdue` is the result of `Generation.is_overdue`. `migrating` is whether the external CA is
    changing. The planner does not observe that, so none of its rules may depend on it.
    `defragmenting` comes from etcd rather than from Juju, so only the planner's view has it.
    `wants_drill` is the option `drill`, which counts only until a standby is promoted.
    """
    orders = tuple(sorted({record.replaced_by, *reported} - {"", *record.dismissed}))
    stage = Stage.REPLACED if orders else _find_stage(record, generation, proposal) or wanted
    found = list(_find_role_changes(stage, generation))
    if proposal or (generation and not generation.confirmed and not _is_empty(generation)):
        stalled = orders or (overdue and not proposal)
        found.append(Operation.STALLED_RESTORE if stalled else Operation.RESTORE)
    if upgrade and upgrade.is_running_on(generation):
        found.append(Operation.UPGRADE)
    waits = {each.stage is rotation_record.RotationStage.MIGRATE_CLIENTS for each in rotations}
    if False in waits:
        found.append(Operation.CA_ROTATION)
    if True in waits:
        found.append(Operation.CA_OVERLAP)
    if migrating:
        found.append(Operation.CA_MIGRATION)
    awaited = tuple(_find_unit_changes(generation, units, lock))
    found += dict.fromkeys(each.operation for each in awaited)
    if defragmenting:
        found.append(Operation.DEFRAG)
    done = tuple(_find_done(stage, record, generation))
    outdated = not orders and any(
        u.cluster.ahead and u.cluster.ahead.outdates(generation) for u in units
    )
    drill = wants_drill if stage is Stage.STANDBY else record.drill
    return Mode(stage, tuple(found), paused, orders, done, outdated, awaited, drill)


def _is_empty(generation: Generation) -> bool:
    return generation.source is Source.NEW


def _find_role_changes(stage: Stage, generation: Generation | None) -> Iterator[Operation]:
    if generation and not generation.confirmed and _is_empty(generation):
        yield Operation.BOOTSTRAP
    if generation and generation.has_old_members:
        yield Operation.TAKEOVER
    if generation and generation.takeover and generation.takeover.phase is TakeoverPhase.SWITCHING:
        yield Operation.TAKEOVER_CLEANUP
    if stage is Stage.PROMOTION:
        yield Operation.PROMOTION


def _find_unit_changes(
    generation: Generation | None, units: Sequence[Unit], lock: RestartLock | None
) -> Iterator[Awaited]:
    staying = [unit for unit in units if unit.alive]
    yield from (Awaited(Operation.REMOVAL, unit.name) for unit in units if not unit.alive)
    if generation and generation.confirmed:
        joining = (unit for unit in staying if unit.disk.token != generation.token)
        yield from (Awaited(Operation.JOIN, unit.name) for unit in joining)
    if lock and any(map(lock.is_held_by, staying)):
        yield Awaited(Operation.RESTART, lock.unit)


def _find_done(stage: Stage, record: RoleRecord, generation: Generation | None) -> Iterator[str]:
    if stage is Stage.BEFORE_TAKEOVER and generation:
        yield "cancel-take-over"
    if stage is Stage.OWN_CLUSTER:
        if generation and generation.source is Source.TAKEOVER:
            yield "take-over"
        if record.primary:
            yield "promote"
        if record.dismissed:
            yield "reinstate"


def _find_stage(
    record: RoleRecord, generation: Generation | None, proposal: Generation | None
) -> Stage | None:
    served = generation and (not generation.blocks_clients or generation.detail.previous_token)
    if record.primary and not served:
        return Stage.PROMOTION if generation or proposal else Stage.STANDBY
    if generation is None:
        return Stage.NO_CLUSTER if proposal else None
    if generation.takeover is None or generation.takeover.phase is TakeoverPhase.SWITCHING:
        return Stage.OWN_CLUSTER
    return Stage.TAKEOVER if generation.has_old_members else Stage.BEFORE_TAKEOVER
