"""Scripted cases, each for one way in which a cluster's history can break."""

import dataclasses
import functools
import time
from typing import TYPE_CHECKING

from cluster.rules import restore
from integration.consistency import (
    archive_cases,
    member_cases,
    reboot_cases,
    rotation_cases,
    standby_cases,
    takeover_cases,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from integration.consistency import lab as labs

SERVED = 30.0
"""Seconds that are enough to notice an unconfirmed generation serving clients."""
QUORUM_PAUSE = 30.0
"""The longest pause in writes that a planned change may cause, in seconds."""


@dataclasses.dataclass(frozen=True)
class Case:
    """A scripted case.

    Attributes:
        name: the name for `make proof PROOF="case NAME"`.
        title: the scenario, as the manual describes it.
        promise: the property that must hold.
        run: the script, from the deployment to the last wait.
    """

    name: str
    title: str
    promise: str
    run: Callable[[labs.Lab], None]


def split_brain(lab: labs.Lab, hurt: str, undo: str) -> None:
    """Force-remove a majority of the units, recover, and then bring their machines back."""
    lab.deploy(3)
    lab.share_machine(*lab.units())
    lab.begin()
    survivor = lab.cluster.leader()
    gone = lab.others(survivor)
    lab.pass_time(5)
    lab.chaos(hurt, *gone, undo=undo)
    lab.remove_by_force(*gone)
    words = "the survivor's status does not suggest recover"
    lab.expect(words, lambda: lab.cluster.says(survivor, "etcd/leader recover", 5), 180)
    if lab.recover(survivor):
        lab.settle(1)
    lab.pass_time(5)
    lab.come_back()
    lab.pass_time(45)


def same_revisions(lab: labs.Lab) -> None:
    """Restore one snapshot twice, the second time while no etcd is running."""
    lab.deploy(3)
    lab.begin()
    lab.pass_time(3)
    taken = lab.run("snapshot")["snapshot"]
    lab.pass_time(3)
    lab.restore(path=taken["path"])
    lab.settle(3)
    lab.pass_time(10)
    blocked = "/run/systemd/system/etcd.service.d/proof.conf"
    block = (
        f"mkdir -p $(dirname {blocked}); "
        f"printf '[Unit]\\nConditionPathExists=/nonexistent\\n' > {blocked}; "
        "systemctl daemon-reload; systemctl kill -s KILL etcd; systemctl stop etcd"
    )
    before = lab.record()["number"]
    with lab.acting("stop etcd", ",".join(lab.units())):
        for unit in lab.units():
            lab.cluster.shell(unit, block)
    if lab.run("restore", lost=True, path=taken["path"]) is None:
        lab.complain("restore was rejected while no etcd was running")
    with lab.acting("let etcd start", ",".join(lab.units())):
        for unit in lab.units():
            lab.cluster.shell(unit, f"rm -f {blocked}; systemctl daemon-reload")
    lab.within(120, lambda: lab.record()["number"] > before)
    lab.settle(3, 240)
    lab.pass_time(20)


def total_loss_twice(lab: labs.Lab) -> None:
    """Lose every machine twice, with only one backup to recover from."""
    address = lab.serve_backups()
    lab.deploy(3, backup_interval="0", recover_total_loss=True)
    lab.use_backups(address)
    lab.begin()
    lab.pass_time(5)
    made = lab.run("create-backup")["backup"]
    lab.run("verify-backup", backup_id=made["id"])
    lab.pass_time(3)
    for _ in range(2):
        with lab.acting("lose every machine"):
            lab.cluster.lose_every_machine()
            lab.announce("total loss", "", int(made["revision"]), str(made))
        lab.settle(3, 420)
        lab.pass_time(10)


def leaving_replaced(lab: labs.Lab) -> None:
    """Replace two units with new ones while the third machine is down."""
    lab.deploy(3)
    lab.begin()
    third = lab.others(lab.cluster.leader())[0]
    leaving = lab.others(third)
    lab.pass_time(3)
    lab.chaos("kill", third, undo="start")
    since = time.monotonic()
    with lab.acting("add-unit -n 2"):
        lab.juju.add_unit("etcd", num_units=2)
    with lab.acting("remove-unit", ",".join(leaving)):
        lab.juju.remove_unit(*leaving)
    lab.pass_time(100)
    _demand_writes(lab, since)
    lab.heal()
    lab.settle(3, 200)


def leaving_healthy(lab: labs.Lab) -> None:
    """Remove a healthy unit while one of the three machines is down."""
    lab.deploy(3)
    lab.begin()
    third = lab.others(lab.cluster.leader())[0]
    leaving = lab.others(third, lab.cluster.leader())[0]
    lab.pass_time(3)
    lab.chaos("kill", third, undo="start")
    since = time.monotonic()
    with lab.acting("remove-unit", leaving):
        lab.juju.remove_unit(leaving)
    lab.pass_time(90)
    _demand_writes(lab, since)
    lab.heal()
    lab.settle(2, 240)


def _demand_writes(lab: labs.Lab, since: float) -> None:
    gap = lab.write_gap(since)
    if gap > QUORUM_PAUSE:
        lab.complain(f"no write was acknowledged for {gap:.0f} s: a leaving unit cost the quorum")


def unconfirmed(lab: labs.Lab) -> None:
    """Let two members start on restored data and the third fail, which forces a rollback."""
    lab.deploy(3)
    lab.begin()
    lab.pass_time(3)
    before = lab.record()["number"]
    leader = lab.cluster.leader()
    taken = lab.run("snapshot", leader)["snapshot"]
    late = lab.others(leader)[0]
    lab.pass_time(5)
    lab.hold(late, "before Adopt")
    lab.run("restore", leader, lost=True, path=taken["path"])
    if not lab.await_held(late, "before Adopt", 180):
        lab.complain("no initial member adopted the restored data within 180 s")
    with lab.acting("damage the prepared data", late):
        spoil = (
            "for db in /var/lib/etcd/prepared/*/etcd/member/snap/db; do "
            "dd if=/dev/urandom of=$db bs=4096 count=8 conv=notrunc; done"
        )
        lab.cluster.shell(late, spoil)
    lab.pass_time(SERVED)
    lab.release(late)
    lab.expect(
        "the failed restore is neither confirmed nor rolled back after 420 s",
        lambda: lab.record()["number"] > before + 1 and lab.record()["confirmed"],
        420,
    )
    lab.settle(3, 300)
    lab.pass_time(20)


def undecided(lab: labs.Lab) -> None:
    """Pause one member after a restore is committed, and cut off another once it has started."""
    lab.deploy(3, waits={"confirm_deadline": CONFIRM})
    lab.begin()
    lab.pass_time(3)
    before = lab.record()["number"]
    leader = lab.cluster.leader()
    still, cut = lab.others(leader)
    taken = lab.run("snapshot", leader)["snapshot"]
    lab.hold(still, "before Adopt")
    lab.run("restore", leader, lost=True, path=taken["path"])
    if not lab.await_held(still, "before Adopt", 180):
        lab.complain("no initial member adopted the restored data within 180 s")
    lab.chaos("pause", still)
    # Clients cannot reach an unconfirmed cluster, so ask systemd, which knows when it has quorum.
    stamped = f"grep -q {lab.record()['token']} /var/lib/etcd/current/stamp.json"
    ready = f"{stamped} && systemctl is-active --quiet etcd && echo ready"
    lab.expect(
        "the restored members have no quorum",
        lambda: "ready" in lab.cluster.shell(cut, ready, ok=False),
        60,
    )
    # Let the unit publish its view before it is cut off. It sees a quorum only after the hold.
    lab.pass_time(restore.HOLD_TIMEOUT + 10)
    away = ",".join(lab.machines(leader, still))
    with lab.acting("cut", cut, f"from {leader}, {still}"):
        lab.juju.cli("chaos", "cut", *lab.machines(cut), "--from", away)
    lab.after(lambda: lab.juju.cli("chaos", "heal", *lab.machines(cut)))
    lab.expect(
        f"neither confirmed nor rolled back {CONFIRM + 60:g} s after a member was cut off",
        # A rollback is the generation after the restored one. It needs no quorum to be decided.
        lambda: lab.record()["number"] > before + (not lab.record()["confirmed"]),
        CONFIRM + 60,
    )
    lab.chaos("resume", still)
    lab.release(still)
    lab.heal()
    lab.settle(3, 300)
    lab.pass_time(10)


CONFIRM = 60
"""The seconds allowed for confirming a restore here. The real five minutes would take too long."""


def no_data_left(lab: labs.Lab) -> None:
    """Pause the survivor in the middle of its recovery, while new units run hooks."""
    lab.deploy(3, waits={"confirm_deadline": CONFIRM})
    lab.begin()
    survivor = lab.cluster.leader()
    gone = lab.others(survivor)
    lab.pass_time(3)
    lab.chaos("kill", *gone)
    lab.remove_by_force(*gone)
    with lab.acting("add-unit -n 2"):
        lab.juju.add_unit("etcd", num_units=2)

    def wait() -> bool:
        units = lab.cluster.units()
        set_up = all("install" not in u.workload_status.message.lower() for u in units.values())
        return (
            len(units) == 3
            and set_up
            and all(u.juju_status.current == "idle" for u in units.values())
        )

    lab.expect("the new units are not installed within 240 s", wait, 240)
    words = "the survivor's status does not suggest recover"
    lab.expect(words, lambda: lab.cluster.says(survivor, "etcd/leader recover", 5), 180)
    lab.hold(survivor, "before Adopt")
    if not lab.recover(survivor):
        lab.complain("recover was rejected while new units were waiting")
    if not lab.await_held(survivor, "before Adopt", 120):
        lab.complain("the survivor did not reach the Adopt step within 120 s")
    new = lab.others(survivor)
    _run_update_status(lab, new)  # This starts the new units' timers for the generation.
    lab.pass_time(CONFIRM + 5)
    _run_update_status(lab, new)
    for unit in new:
        said = lab.cluster.units()[unit].workload_status.message
        if "no unit has" in said.lower():
            lab.complain(f"{unit} reports total loss during the recovery: {said}")
    lab.release(survivor)

    def suggests_retry() -> bool:
        # The status from before the recovery also suggests recover, until the paused hook ends.
        said = lab.cluster.units()[survivor].workload_status.message
        return "etcd/leader recover" in said and "was rolled back" in said

    # The pause was longer than the deadline, so the leader may roll the recovery back.
    lab.within(CONFIRM + 180, lambda: lab.record()["confirmed"] or suggests_retry())
    if suggests_retry() and not lab.recover(survivor):
        lab.complain("recover was rejected although the status suggests it")
    lab.settle(3, 240)
    lab.pass_time(5)


def _run_update_status(lab: labs.Lab, units: list[str]) -> None:
    """Run the `update-status` hook on these units."""
    look = "JUJU_DISPATCH_PATH=hooks/update-status ./dispatch"
    for unit in units:
        lab.juju.cli("exec", "--unit", unit, "--", look)


def late_hook(lab: labs.Lab) -> None:
    """Resume a paused hook, which has an outdated goal state, after a new member has joined.

    The hook is paused after it removed a dead member, because etcd adds no member while one is
    down.
    """
    lab.deploy(3)
    lab.begin()
    leader = lab.cluster.leader()
    dead = lab.others(leader)[0]
    lab.pass_time(3)
    lab.hold(leader, "after RemoveMember")
    lab.chaos("kill", dead)
    lab.remove_by_force(dead)
    if not lab.await_held(leader, "after RemoveMember", 180):
        lab.complain("the leader did not remove the dead member within 180 s")
    known = set(lab.units())
    with lab.acting("add-unit"):
        lab.juju.add_unit("etcd")
    new = ""

    def voter() -> bool:
        nonlocal new
        (new,) = set(lab.units()) - known
        name = new.replace("/", "-")
        members = lab.cluster.members(lab.others(leader, new)[0])["members"]
        return any(m.get("name") == name and not m.get("isLearner") for m in members)

    if not lab.expect("the new unit did not become a voter within 300 s", voter, 300):
        return
    name = new.replace("/", "-")
    witness = lab.others(leader, new)[0]

    def ident() -> int:
        members = lab.cluster.members(witness)["members"]
        return next((m["ID"] for m in members if m.get("name") == name), 0)

    before = ident()
    lab.release(leader)
    if lab.within(40, lambda: ident() != before, 0.5):
        lab.complain(f"the late hook removed the member of {new}, which was healthy")
    lab.settle(3, 300)
    lab.pass_time(5)


CASES = {
    case.name: case
    for case in (
        Case(
            "split-brain",
            "A frozen majority returns after a recovery",
            "a paused majority that returns after `recover` stops acknowledging writes",
            functools.partial(split_brain, hurt="pause", undo="resume"),
        ),
        Case(
            "split-brain-cut",
            "A cut-off majority returns after a recovery",
            "a partitioned majority that returns after `recover` stops acknowledging writes",
            functools.partial(split_brain, hurt="cut", undo="heal"),
        ),
        Case(
            "same-revisions",
            "One snapshot is restored twice",
            "no watch silently continues across two restores of the same snapshot",
            same_revisions,
        ),
        Case(
            "total-loss-twice",
            "All machines are lost twice",
            "no watch silently continues across two recoveries from the same backup",
            total_loss_twice,
        ),
        Case(
            "leaving-replaced",
            "Two units are replaced while one is down",
            "a leaving unit stays until its replacements have joined",
            leaving_replaced,
        ),
        Case(
            "leaving-healthy",
            "A unit leaves while another is down",
            "removing a unit while another is down does not cost the quorum",
            leaving_healthy,
        ),
        Case(
            "unconfirmed",
            "A restore is rolled back",
            "clients cannot reach a restored cluster that can still be rolled back",
            unconfirmed,
        ),
        Case(
            "undecided",
            "Two members fail during a restore",
            "a restore is confirmed or rolled back before its deadline",
            undecided,
        ),
        Case(
            "no-data-left",
            "The survivor freezes during its recovery",
            "a new unit does not report total loss while another unit is recovering",
            no_data_left,
        ),
        Case(
            "late-hook",
            "A hook stalls while a member joins",
            "a paused hook does not remove a member that joined during the pause",
            late_hook,
        ),
        Case(
            "split-brain-rotated",
            "A replaced majority returns after a CA rotation",
            "a removed majority stops although the peer CA was replaced while it was cut off",
            rotation_cases.split_brain_after_rotation,
        ),
        Case(
            "auth-survives",
            "Authentication is enabled after the last backup",
            "neither automatic recovery nor a point-in-time restore disables authentication",
            archive_cases.auth_survives,
        ),
        Case(
            "last-writes",
            "A replaced cluster's last write is restored",
            "every revision that a replaced cluster acknowledged can be restored",
            archive_cases.last_writes,
        ),
        Case(
            "loss-after-restore",
            "All machines are lost after a restore",
            "recovery from total loss keeps the writes that were archived after a restore",
            archive_cases.loss_after_restore,
        ),
        Case(
            "diverged-member",
            "A member's data diverges",
            "a member with different data is named and replaced, and its data is kept",
            member_cases.diverged_member,
        ),
        Case(
            "hung-member",
            "The raft leader hangs",
            "a raft leader that serves no reads is named and restarted",
            member_cases.hung_member,
        ),
        Case(
            "patch-day",
            "A machine stays down in a round of reboots",
            "a round of reboots waits for a machine that stays down, and clients keep writing",
            reboot_cases.patch_day,
        ),
        Case(
            "takeover",
            "A takeover has a fault in each phase",
            "a takeover loses no write and no quorum, with a fault in each phase",
            takeover_cases.takeover,
        ),
        Case(
            "promotion",
            "A standby replaces its lost primary",
            "a promoted standby has every archived write, and the primary stops when it returns",
            standby_cases.promotion,
        ),
    )
}
