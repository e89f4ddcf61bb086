"""A release of etcd on its way from a member to a unit that joins; `cluster.lending` says when.

Root runs what comes. So it is believed by the sha256 that the lender has told through Juju, which
only root writes there, and not by the peer certificate, whose key etcd's user reads as well.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import errors
from backup.remote.error_map import RemoteError
from backup.restore import fetch, peer_transfer
from cluster.model import upgrade_record
from cluster.model.view import Loan
from etcd.release import staging
from etcd.release import tarball as release_tarball
from hook.lifecycle import upgrade
from machine import files

if TYPE_CHECKING:
    from collections.abc import Sequence

    from hook.context.unit import Node


log = logging.getLogger(__name__)


def lend(node: Node, release: str) -> None:
    """Serve a release of this machine to the other units, and tell them where.

    Raises:
        errors.ToolError: it cannot be served; nothing of it is left.
    """
    end()
    tarball, at = staging.lent(), node.addresses
    try:
        release_tarball.pack(staging.folder(release), tarball)
        where = (at.peer, at.peer_bind, peer_transfer.free_port(at.peer_bind))
        share = peer_transfer.Share(tarball, *where, *node.peer_files(), peer_transfer.LOAN_UNIT)
        share.start()
    except (OSError, RemoteError) as error:
        end()
        raise errors.ToolError(
            f"etcd {upgrade_record.shown(release)} cannot be served to a unit that joins: {error}"
        ) from error
    loan = Loan(release, share.url, tarball.stat().st_size, files.sha256(tarball))
    node.state.update_me(lends=loan)


def end() -> None:
    """Serve no release any more."""
    peer_transfer.Share.stop(peer_transfer.LOAN_UNIT)
    staging.lent().unlink(missing_ok=True)


def borrow(node: Node, loans: Sequence[Loan]) -> None:
    """Fetch a release from the first unit that has it, for etcd's next start.

    Raises:
        errors.InstallError: none has; the sentence has the reason of the last one.
    """
    why: Exception | None = None
    for loan in loans:
        try:
            _fetch(node, loan)
        except (errors.InstallError, RemoteError) as error:  # noqa: PERF203
            log.warning("%s: %s", loan.url, error)
            why = error
        else:
            upgrade.switch(loan.release)
            return
    version, ports = upgrade_record.shown(loans[0].release), peer_transfer.PORTS
    raise errors.InstallError(
        f"etcd {version} cannot be fetched from the members ({why}): let the units reach each "
        f"other on the ports {ports[0]} to {ports[-1]}, or attach a release of {version}"
    )


def _fetch(node: Node, loan: Loan) -> None:
    folder = node.fetched / "release"
    try:
        source = fetch.Shared(loan.url, loan.sha256, loan.size)
        found = staging.unpack(fetch.fetch(source, folder, tls=node.peer_files()).path)
    finally:
        files.remove(folder)
    if found != loan.release:
        raise errors.InstallError(f"{loan.url} has etcd {found}, and not {loan.release}")
