"""A round of reboots, in which the machine of Juju's leader stays down for a while."""

import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from integration.consistency import lab as labs

_BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
_DELAY_SHUTDOWN = "systemd-run --remain-after-exit --property='ExecStop=/bin/sleep 80' true"
_ABSENCE = 75.0  # seconds; longer than Juju's lease and the timeout of the restart lock
_LONGEST_GAP = 10.0  # seconds without an acknowledged write


def patch_day(lab: labs.Lab) -> None:
    """Reboot all machines, and cut the power of the Juju leader's during its shutdown."""
    lab.deploy(3)
    lab.begin()
    cluster, began = lab.cluster, time.monotonic()
    boots, lost = cluster.everywhere(_BOOT_ID), cluster.leader()
    last = lab.others(lost)[-1]
    lab.run("move-leader", to=last)
    cluster.shell(lost, _DELAY_SHUTDOWN)
    lab.run("restart", reboot=True)
    if not lab.expect(f"{lost} does not reboot", lambda: cluster.says(lost, "Rebooting", 5), 240):
        return
    lab.chaos("kill", lost, undo="start")
    lab.pass_time(_ABSENCE)
    named = f"{lost} is rebooting"
    lab.expect("no status names the machine", lambda: cluster.says(last, named, 5), 60)
    if cluster.shell(last, _BOOT_ID).strip() != boots[last]:
        lab.complain(f"{last} rebooted while {lost} was away")
    lab.heal()
    lab.expect(
        "the round does not finish",
        lambda: not boots.items() & cluster.everywhere(_BOOT_ID).items(),
        300,
    )
    lab.settle(3)
    if (gap := lab.write_gap(began)) > _LONGEST_GAP:
        lab.complain(f"no write was acknowledged for {gap:.0f} s")
