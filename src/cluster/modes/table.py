"""The modes in which each action, hook phase and keeper task runs. `cluster.plan` has the rules.

A row has one cell for each `Stage`, in order, and one for the pause. In the headings, `new` is
no-cluster, `pre` before-takeover, `tko` takeover, `sby` standby, `pro` promotion and `rep`
replaced. A missing row or cell is an error, so each new case must be decided. The cells are:

    y  it runs
    -  it does not run
    p  only its preview runs
    o  it runs only during a pause

An action must also pass `cluster.analysis.conflicts`, which covers the operations in progress.
"""

from __future__ import annotations

from cluster.analysis import conflicts
from cluster.model.mode import Mode, Stage
from cluster.modes import refusals


class Modes:
    """One row of a table."""

    def __init__(self, row: str) -> None:
        self.cells = *stages, self._paused = row.split()
        if not set(stages) <= set("y-p") or self._paused not in set("y-po"):
            raise ValueError(f"invalid row of modes: {row}")
        self._stages = dict(zip(Stage, stages, strict=True))
        self.always = set(self.cells) == {"y"}

    def allow_stage(self, stage: Stage, *, preview: bool = False) -> bool:
        """Return whether the row runs in this stage, apart from any pause."""
        return self._stages[stage] in ("yp" if preview else "y")

    def allow(self, mode: Mode, *, preview: bool = False) -> bool:
        """Return whether the row runs in this mode."""
        accepted = ("yop" if preview else "yo") if mode.paused else "y-p"
        return self._paused in accepted and self.allow_stage(mode.stage, preview=preview)


def _parse(table: str) -> dict[str, Modes]:
    rows = (line.split(maxsplit=1) for line in table.strip().splitlines()[1:])
    return {name: Modes(cells) for name, cells in rows}


# A command of `etcd-admin` uses the row of its action. Only `open` has no action.
ACTIONS = _parse("""
                                  new own pre tko sby pro rep pause
    alarm-disarm                   -   y   -   y   -   y   -   y
    alarm-list                     y   y   y   y   y   y   y   y
    cancel-take-over               -   -   -   y   -   -   -   y
    certificates                   y   y   y   y   y   y   y   y
    check-authentication           y   y   y   y   y   y   y   y
    check-machine                  y   y   y   y   y   y   y   y
    compact                        -   y   -   y   -   y   -   y
    create-backup                  -   y   -   y   -   -   -   y
    debug                          y   y   y   y   y   y   y   y
    defrag                         -   y   -   -   -   y   -   y
    delete-backup                  y   y   y   y   y   y   y   y
    diff-backup                    y   y   y   y   y   y   y   y
    downgrade                      p   y   -   -   p   p   p   p
    endpoint-status                y   y   y   y   y   y   y   y
    endpoints                      y   y   y   y   y   y   y   y
    export-credentials             -   y   -   -   -   -   y   y
    finish-rotation                y   y   y   y   y   y   y   y
    finish-take-over               -   y   -   y   -   -   -   y
    generate-client-certificates   y   y   y   y   y   y   y   y
    health                         y   y   y   y   y   y   y   y
    history                        y   y   y   y   y   y   y   y
    list-backups                   y   y   y   y   y   y   y   y
    list-client-certificates       y   y   y   y   y   y   y   y
    member-list                    y   y   y   y   y   y   y   y
    member-remove                  -   y   -   y   -   y   -   y
    move-leader                    -   y   -   y   -   y   -   y
    open                           y   y   y   y   y   -   -   y
    package-client-credentials     y   y   y   y   y   y   y   y
    pause-upgrade                  y   y   y   y   y   y   y   y
    pin-backup                     y   y   y   y   y   y   y   y
    pre-upgrade-check              y   y   -   -   y   y   y   y
    preview                        y   y   y   y   y   y   y   y
    promote                        -   -   -   -   y   y   -   y
    recover                        y   y   -   -   -   -   -   y
    reinstate                      -   -   -   -   -   -   y   y
    report                         y   y   y   y   y   y   y   y
    restore                        y   y   -   -   -   -   p   y
    resume-upgrade                 y   y   y   y   y   y   y   y
    revoke-client-certificate      y   y   y   y   y   y   y   y
    rotate-ca                      -   y   -   -   -   -   -   -
    snapshot                       y   y   y   y   y   y   y   y
    take-over                      y   -   y   -   -   -   -   y
    undelete                       y   y   y   y   y   y   y   y
    unpin-backup                   y   y   y   y   y   y   y   y
    upgrade                        p   y   -   -   p   p   p   p
    usage                          y   y   y   y   y   y   y   y
    verify-backup                  y   y   y   y   y   y   y   y
""")
# The phases of a hook, and then those parts of them that some modes skip.
PHASES = _parse("""
                                  new own pre tko sby pro rep pause
    drain_for_removal              y   y   y   y   y   y   y   y
    update_certificates            y   y   y   y   y   y   y   y
    configure_etcd                 y   y   y   y   y   y   y   y
    run_planner                    y   y   y   y   y   y   y   y
    serve_clients                  y   y   y   y   y   y   y   y
    configure_tools                y   y   y   y   y   y   y   y
    report_status                  y   y   y   y   y   y   y   y
    manage_users                   y   y   y   -   y   y   y   y
    follow_primary                 -   -   -   -   y   y   -   y
    publish_monitoring             -   y   -   y   y   y   y   y
    describe_standby               -   -   -   -   y   -   -   y
    describe_pause                 y   y   y   y   y   y   y   o
    record_idle                    -   y   -   y   -   -   -   -
""")
# During a pause, `maintenance` only reports what it would do; see `Settings.maintenance`.
TASKS = _parse("""
                                  new own pre tko sby pro rep pause
    backups                        -   y   -   y   -   -   -   y
    local-snapshots                -   y   -   y   -   -   -   y
    maintenance                    -   y   -   -   -   -   -   y
    monitor                        y   y   y   y   y   y   y   y
    stall-watchdog                 y   y   y   y   -   y   -   y
    data-watchdog                  y   y   y   y   -   y   -   y
    auth-watch                     y   y   y   y   -   y   -   y
    size-recorder                  y   y   y   y   -   y   -   y
    disk-watch                     y   y   y   y   -   y   -   y
    fencing                        y   y   y   y   y   y   y   y
    metrics-port                   y   y   y   y   y   y   y   y
    remote-metrics-port            y   y   y   y   y   y   y   y
    hook-trigger                   y   y   y   y   y   y   y   y
    task-report                    y   y   y   y   y   y   y   y
    standby-archive                -   -   -   -   y   y   -   y
    standby-backups                -   -   -   -   y   y   -   y
    standby-fencing                -   y   -   -   -   -   y   y
    standby-fencing-copy           -   y   -   -   -   -   y   y
    standby-update                 -   y   -   -   -   -   y   y
""")


def describe_refusal(
    action: str, mode: Mode, application: str, *, preview: bool = False, full: bool = False
) -> str:
    """Return why the mode forbids an action and what to do instead, or "" if it is allowed.

    `full` is whether the NOSPACE alarm is active.
    """
    why = _find_reason(action, mode, preview=preview, full=full).format(app=application)
    return why and f"Nothing was changed, because {why}"


def describe_warning(action: str, mode: Mode, application: str) -> str:
    """Return what the operator must know about an action or a preview that may run, or ""."""
    if why := _find_reason(action, mode, preview=False, full=True):
        return f"Only the preview can run now, because {why.format(app=application)}"
    ended = [] if mode.outdated else conflicts.select(action, mode, conflicts.Verdict.ENDS)
    return "; ".join(filter(None, (refusals.describe_ending(action, each) for each in ended)))


def _find_reason(action: str, mode: Mode, *, preview: bool, full: bool) -> str:
    row = ACTIONS[action]
    if mode.outdated and not row.always:
        return "" if action == "recover" else refusals.OUTDATED
    if not row.allow_stage(mode.stage, preview=preview):
        return refusals.describe_stage(action, mode)
    if not row.allow(mode, preview=preview):
        return refusals.PAUSED
    blockers = conflicts.list_blockers(action, mode, preview=preview, full=full)
    return refusals.describe_conflict(action, blockers[0], paused=mode.paused) if blockers else ""
