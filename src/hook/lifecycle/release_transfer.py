"""Copies an etcd release from a member to a new unit, when the planner asks for it.

The downloaded binaries run as root, so they are checked against the SHA-256 in the sender's
databag, which only root can write. The peer certificate is not enough, because the `etcd` user can
read its key.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import errors
from backup.remote.error_map import RemoteError
from backup.restore import fetch, peer_transfer
from cluster.model import upgrade_record
from cluster.model.generation import SharedFile
from cluster.model.unit_record import ReleaseOffer
from etcd.release import staging
from etcd.release import tarball as release_tarball
from hook.lifecycle import upgrade
from machine import files

if TYPE_CHECKING:
    from collections.abc import Sequence

    from hook.context.unit import Node


log = logging.getLogger(__name__)


def serve_release(node: Node, release: str) -> None:
    """Serve one of this machine's releases to the other units, and publish its URL.

    Raises:
        errors.ToolError: the server cannot start. The tarball has been deleted.
    """
    stop_serving()
    tarball = staging.transfer_tarball()
    at = node.addresses
    try:
        release_tarball.pack(staging.folder(release), tarball)
        where = (at.peer, at.peer_bind, peer_transfer.free_port(at.peer_bind))
        share = peer_transfer.Share(
            tarball, *where, *node.peer_tls_paths(), peer_transfer.RELEASE_UNIT
        )
        share.start()
    except (OSError, RemoteError) as error:
        stop_serving()
        raise errors.ToolError(
            f"cannot serve etcd {upgrade_record.version_of(release)} to a joining unit: {error}"
        ) from error
    loan = ReleaseOffer(release, share.url, tarball.stat().st_size, files.sha256(tarball))
    node.state.update_rollout(release_offer=loan)


def stop_serving() -> None:
    """Stop the server and delete its tarball."""
    peer_transfer.Share.stop(peer_transfer.RELEASE_UNIT)
    staging.transfer_tarball().unlink(missing_ok=True)


def fetch_release(node: Node, offers: Sequence[ReleaseOffer]) -> None:
    """Download a release from the first unit that delivers it, and switch to it.

    Raises:
        errors.InstallError: every download failed. The message gives the last error.
    """
    why: Exception | None = None
    for loan in offers:
        try:
            _fetch(node, loan)
        except (errors.InstallError, RemoteError) as error:
            log.warning("Cannot download an etcd release from %s: %s", loan.url, error)
            why = error
        else:
            upgrade.switch_release(loan.release)
            return
    version = upgrade_record.version_of(offers[0].release)
    ports = peer_transfer.PORTS
    raise errors.InstallError(
        f"cannot download etcd {version} from the members ({why}). Allow traffic between the "
        f"units on ports {ports[0]} to {ports[-1]}, or attach a release of {version}"
    )


def _fetch(node: Node, loan: ReleaseOffer) -> None:
    folder = node.download_dir / "release"
    try:
        source = SharedFile(url=loan.url, sha256=loan.sha256, size=loan.size)
        found = staging.unpack(fetch.fetch(source, folder, tls=node.peer_tls_paths()).path)
    finally:
        files.remove(folder)
    if found != loan.release:
        raise errors.InstallError(f"{loan.url} served etcd {found} instead of {loan.release}")
