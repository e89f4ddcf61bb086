"""A removed majority comes back after the survivor has replaced the peer CA."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from integration.consistency import lab as labs

_SIGNER = "openssl x509 -noout -ext authorityKeyIdentifier -in /etc/etcd/tls/peer/cert.pem"


def split_brain_after_rotation(lab: labs.Lab) -> None:
    """Cut off and remove two of three machines, recover, rotate the peer CA, and reconnect."""
    lab.deploy(3)
    lab.share_machine(*lab.units())
    lab.begin()
    survivor = lab.cluster.leader()
    removed = lab.others(survivor)
    lab.pass_time(5)
    lab.chaos("cut", *removed, undo="heal")
    lab.remove_by_force(*removed)
    complaint = "the survivor's status does not advise recover"
    lab.expect(complaint, lambda: lab.cluster.says(survivor, "recover", 5), 180)
    if not (lab.recover(survivor) and lab.settle(1)):
        lab.complain("the survivor did not recover")
        return

    old_signer = lab.cluster.shell(survivor, _SIGNER)
    if lab.run("rotate-ca", domain="peer", confirm=True) is None:
        lab.complain("rotate-ca was rejected after the recovery")
        return
    lab.cluster.await_rotation("peer")
    lab.settle(1)
    if lab.cluster.shell(survivor, _SIGNER) == old_signer:
        lab.complain("the peer CA was not replaced")

    lab.pass_time(5)
    lab.come_back()
    lab.pass_time(45)
