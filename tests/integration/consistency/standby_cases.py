"""A case in which a standby replaces the cluster."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from integration.consistency import lab as labs


def promotion(lab: labs.Lab) -> None:
    """Power the primary off under traffic, promote its standby, and bring the primary back."""
    address = lab.serve_backups()
    lab.deploy(3, archive=True, archive_interval="2s")
    lab.use_backups(address)
    lab.begin()
    # Juju does not repeat a killed hook that the charm scheduled, but update-status follows.
    lab.juju.model_config({"update-status-hook-interval": "1m"})
    standby = lab.deploy_standby(address)
    lab.pass_time(10)
    lab.chaos("kill", *lab.units(), undo="start")
    lab.cluster = standby
    for unit in lab.units():
        lab.kill_hooks(
            unit, ["kill after Prepare", "kill after Adopt", "kill after ConfirmPromotion"]
        )
    if lab.run("promote", lost=True, confirm=True, force=True) is None:
        lab.complain("the forced promotion was refused")
    lab.settle(3, 420)
    lab.pass_time(10)
    lab.come_back()
    lab.pass_time(60)
