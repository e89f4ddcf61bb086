"""The table of conflicts: what each action does while each operation is in progress.

An action is refused only if it could lose data, cost quorum or report a false success. It must
also fit the application's role; see `cluster.modes.table`.

A row has one cell for each `Operation`, in order. A missing row or cell is an error. The headings:

    bts  bootstrap          rst  restore           ovl  ca-overlap      joi  join
    tko  takeover           stl  stalled-restore   mig  ca-migration    res  restart
    cln  takeover-cleanup   upg  upgrade           rem  removal
    pro  promotion          rot  ca-rotation
"""

from __future__ import annotations

import enum

from cluster.model.mode import Mode, Operation


class Verdict(enum.Enum):
    """A cell of the table."""

    RUNS = "y"
    ENDS = "e"  # the action runs, and abandons the operation
    PREVIEW = "p"  # only its preview runs
    IF_FULL = "f"  # it runs only under the NOSPACE alarm, which may be what halts the operation
    REFUSED = "-"


def parse_row(cells: str) -> dict[Operation, Verdict]:
    """Return the verdicts in a row. Raise ValueError unless it has one for each operation."""
    return dict(zip(Operation, map(Verdict, cells.split()), strict=True))


def _parse(table: str) -> dict[str, dict[Operation, Verdict]]:
    rows = (line.split(maxsplit=1) for line in table.strip().splitlines()[1:])
    return {name: parse_row(cells) for name, cells in rows}


ACTIONS = _parse("""
                                  bts tko cln pro rst stl upg rot ovl mig rem joi res
    alarm-disarm                   y   y   y   y   y   y   y   y   y   y   y   y   y
    alarm-list                     y   y   y   y   y   y   y   y   y   y   y   y   y
    cancel-take-over               y   e   -   -   y   y   y   y   y   y   y   y   y
    certificates                   y   y   y   y   y   y   y   y   y   y   y   y   y
    check-authentication           y   y   y   y   y   y   y   y   y   y   y   y   y
    check-machine                  y   y   y   y   y   y   y   y   y   y   y   y   y
    compact                        y   y   y   y   y   y   y   y   y   y   y   y   y
    create-backup                  y   y   y   -   y   y   y   y   y   y   y   y   y
    debug                          y   y   y   y   y   y   y   y   y   y   y   y   y
    defrag                         y   -   y   f   -   f   f   f   y   y   f   f   f
    delete-backup                  y   y   y   -   -   -   y   y   y   y   y   y   y
    diff-backup                    y   y   y   y   y   y   y   y   y   y   y   y   y
    downgrade                      p   -   y   p   p   p   p   p   y   y   p   p   p
    endpoint-status                y   y   y   y   y   y   y   y   y   y   y   y   y
    endpoints                      y   y   y   y   y   y   y   y   y   y   y   y   y
    export-credentials             -   -   y   -   y   y   y   y   y   y   y   y   y
    finish-rotation                y   y   y   y   y   y   y   y   y   y   y   y   y
    finish-take-over               y   y   y   -   y   y   y   y   y   y   y   y   y
    generate-client-certificates   y   y   y   y   y   y   y   y   y   y   y   y   y
    health                         y   y   y   y   y   y   y   y   y   y   y   y   y
    history                        y   y   y   y   y   y   y   y   y   y   y   y   y
    list-backups                   y   y   y   y   y   y   y   y   y   y   y   y   y
    list-client-certificates       y   y   y   y   y   y   y   y   y   y   y   y   y
    member-list                    y   y   y   y   y   y   y   y   y   y   y   y   y
    member-remove                  y   y   y   y   y   y   y   y   y   y   y   y   y
    move-leader                    y   y   y   y   y   y   y   y   y   y   y   y   y
    open                           y   y   y   -   y   y   y   y   y   y   y   y   y
    package-client-credentials     y   y   y   y   y   y   y   y   y   y   y   y   y
    pause-upgrade                  y   y   y   y   y   y   y   y   y   y   y   y   y
    pin-backup                     y   y   y   y   y   y   y   y   y   y   y   y   y
    pre-upgrade-check              y   -   y   y   y   y   y   y   y   y   y   y   y
    preview                        y   y   y   y   y   y   y   y   y   y   y   y   y
    promote                        y   -   y   y   -   e   y   y   y   y   y   y   y
    recover                        e   -   e   -   -   e   e   y   y   y   y   y   y
    reinstate                      y   -   y   -   y   y   y   y   y   y   y   y   y
    report                         y   y   y   y   y   y   y   y   y   y   y   y   y
    restore                        e   -   e   -   -   e   e   y   y   y   y   y   y
    resume-upgrade                 y   y   y   y   y   y   y   y   y   y   y   y   y
    revoke-client-certificate      y   y   y   y   y   y   y   y   y   y   y   y   y
    rotate-ca                      -   -   y   -   -   -   -   y   y   y   y   y   y
    snapshot                       y   y   y   y   y   y   y   y   y   y   y   y   y
    take-over                      y   -   -   -   -   y   y   y   y   y   y   y   y
    undelete                       y   y   y   p   p   p   y   y   y   y   y   y   y
    unpin-backup                   y   y   y   y   y   y   y   y   y   y   y   y   y
    upgrade                        p   -   y   p   p   p   p   p   y   y   p   p   p
    usage                          y   y   y   y   y   y   y   y   y   y   y   y   y
    verify-backup                  y   y   y   y   y   y   y   y   y   y   y   y   y
""")

SUBJECTS = {
    Operation.BOOTSTRAP: "the first start of the cluster",
    Operation.TAKEOVER: "a takeover",
    Operation.TAKEOVER_CLEANUP: "the change of peer CA after a takeover",
    Operation.PROMOTION: "a promotion",
    Operation.RESTORE: "a restore or recovery",
    Operation.STALLED_RESTORE: "a stalled restore or recovery",
    Operation.UPGRADE: "an upgrade or downgrade",
    Operation.CA_ROTATION: "a CA rotation",
    Operation.CA_OVERLAP: "a CA rotation that only waits for clients",
    Operation.CA_MIGRATION: "a change of external CA",
    Operation.REMOVAL: "the removal of a unit",
    Operation.JOIN: "the join of a unit",
    Operation.RESTART: "a rolling restart",
}
"""The name of each operation in messages and in the manual."""


def is_unaffected(action: str) -> bool:
    """Return whether no operation matters to the action."""
    return set(ACTIONS[action].values()) == {Verdict.RUNS}


def select(action: str, mode: Mode, *verdicts: Verdict) -> list[Operation]:
    """Return the operations in progress that give the action one of these verdicts."""
    return [each for each in mode.operations if ACTIONS[action][each] in verdicts]


def list_blockers(
    action: str, mode: Mode, *, preview: bool = False, full: bool = False
) -> list[Operation]:
    """Return the operations that refuse the action. `full` is whether NOSPACE is active."""
    refuses = {Verdict.REFUSED: True, Verdict.PREVIEW: not preview, Verdict.IF_FULL: not full}
    return select(action, mode, *(verdict for verdict, applies in refuses.items() if applies))
