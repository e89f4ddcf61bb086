"""On a replaced primary: looks on the remote for signs that the promoted application still runs.

That application writes backups, segments and heartbeats to a folder of its own. Its option
`cluster-name` can move that folder at any time, so the folder is found by its owner record.
"""

from __future__ import annotations

import msgspec
from msgspec import structs

from backup.catalog import listing, owner, write_access
from backup.catalog.repository import Catalog
from backup.remote.lsjson import RemoteObject
from backup.remote.rclone import Remote
from backup.standby import documents
from cluster.model.role_record import Order

FIRST_WRITE = 300.0
"""Seconds that a promoted application may need for its first write to the remote."""
_OWNER_FILE = f"/{listing.SNAPSHOTS}/{owner.FILE}"


class SuccessorActivity(msgspec.Struct, frozen=True):
    """What one folder shows of the promoted application. Times are Unix seconds.

    Attributes:
        wrote_at: the time of its last write.
        gone_at: the time by which it writes again if it is running.
        regular: the folder has a heartbeat. Otherwise an idle application may write nothing.
        replaced_by: the order of its own standby, if that was promoted in turn.
    """

    wrote_at: float
    gone_at: float
    regular: bool
    replaced_by: Order | None


def find_activity(
    remote: Remote, order: Order, own: write_access.Claimant
) -> list[SuccessorActivity]:
    """Return the activity since the order in each folder that belongs to the order's author.

    `own` is the primary, which may have the same names on another controller.

    Raises:
        RemoteError: the remote cannot be read.
    """
    found: list[SuccessorActivity] = []
    for folder in _list_folders(remote):
        try:
            who = owner.FolderOwner.from_json(remote.get_bytes(folder + _OWNER_FILE).decode())
        except ValueError:
            continue
        named = (who.application, who.model) == (order.application, order.model)
        if named and not own.has_name_of(who):
            found.append(_read_activity(remote, folder))
    return [each for each in found if each.wrote_at >= order.at]


def _list_folders(remote: Remote) -> list[str]:
    folders: list[str] = []

    def collect(entry: RemoteObject) -> None:
        if entry.name.endswith(_OWNER_FILE):
            folders.append(entry.name.removesuffix(_OWNER_FILE))

    remote.scan("", collect)
    return folders


def _read_activity(remote: Remote, folder: str) -> SuccessorActivity:
    backups = Catalog(remote, folder).read()
    # Count every object, because a copy has no heartbeat, and some stores never overwrite one.
    times = [0.0]
    remote.scan(folder, lambda entry: times.append(entry.modified))
    period = backups.heartbeat.period
    wrote_at = max(float(backups.last_written), *times)
    last = owner.Heartbeat(wrote_at, period or write_access.HEARTBEAT)
    gone_at = write_access.gone_at(structs.replace(backups, heartbeat=last, store_time=max(times)))
    order = documents.parse_unverified_order(documents.download_order(remote, folder))
    return SuccessorActivity(last.at, gone_at, regular=bool(period), replaced_by=order)
