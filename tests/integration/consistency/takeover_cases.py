"""A takeover with a fault in each of its phases."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from plain_etcd import PlainEtcd

    from integration.consistency import lab as labs

_SERVING = "Serving alongside the old members"


def takeover(lab: labs.Lab) -> None:
    """Join with killed hooks, cancel with a machine off, and lose the Juju leader while finishing.

    The leader's machine stays off until the other units have moved to their own peer CA.
    """
    old = lab.deploy_for_takeover()
    before = _state(old)
    _all_say(lab, "Ready to take over", 420)
    lab.begin_on(old)

    kills = [
        f"kill {when} {step}" for step in ("AddLearner", "Join") for when in ("before", "after")
    ]
    lab.kill_hooks(lab.units()[0], kills)
    # Juju does not repeat a killed hook that the charm scheduled, but update-status follows.
    lab.juju.model_config({"update-status-hook-interval": "1m"})
    _start(lab)

    off = lab.others(lab.cluster.leader())[0]
    lab.chaos("kill", off, undo="start")
    lab.run("cancel-take-over", confirm=True, force=True)
    lab.expect("the old cluster is not as it was", lambda: _state(old) == before, 180)
    lab.heal()
    _all_say(lab, "The takeover was cancelled")
    _start(lab)

    leader = lab.cluster.leader()
    lab.hold(leader, "after RemoveMember")
    lab.run("finish-take-over", confirm=True, force=True)
    if not lab.await_held(leader, "after RemoveMember"):
        lab.complain("no old member was removed")
    lab.chaos("kill", leader, undo="start")
    survivor = lab.others(leader)[0]
    lab.expect(
        "the old members stay", lambda: len(lab.cluster.members(survivor)["members"]) == 3, 300
    )
    lab.pass_time(15)
    if not lab.record().get("takeover"):
        lab.complain("the old peer CA was dropped while a unit still presented it")
    lab.heal()
    lab.settle(3, 600)
    if lab.record().get("takeover"):
        lab.complain("the takeover did not finish")


def _state(old: PlainEtcd) -> list[object]:
    """Return the old cluster's state, without the users and roles that the traffic changes."""
    return [value for key, value in old.state().items() if key not in ("users", "roles")]


def _start(lab: labs.Lab) -> None:
    def is_ready() -> bool:
        return lab.cluster.run("take-over").results["ready"] == "true"

    lab.within(120, is_ready, every=5)
    lab.run("take-over", confirm=True)
    _all_say(lab, _SERVING, 420)


def _all_say(lab: labs.Lab, words: str, timeout: float = 240) -> None:
    def say_it() -> bool:
        units = lab.units()
        return bool(units) and all(lab.cluster.says(unit, words, 5) for unit in units)

    lab.expect(f"not all units report {words!r}", say_it, timeout)
