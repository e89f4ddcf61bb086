"""Chooses the backup that an automatic recovery from total loss starts from.

Each restore or recovery starts far above all earlier revisions (`revision_bump`). So a backup's
revision shows whether it was taken before or after that restore or recovery. The generation in its
manifest is not used, because earlier charm revisions could record the previous generation there.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol, TypeVar

from cluster.analysis import revision_bump
from cluster.model.generation import Generation

if TYPE_CHECKING:
    from collections.abc import Sequence


class Backup(Protocol):
    """The fields of a backup's manifest that the choice depends on."""

    @property
    def revision(self) -> int:
        """The newest revision in the snapshot."""
        ...

    @property
    def cluster_id(self) -> int:
        """The ID of the cluster that it was taken from."""
        ...

    @property
    def verified_at(self) -> float | None:
        """When it was last verified, or None."""
        ...


_B = TypeVar("_B", bound=Backup)


def taken_since(backups: Sequence[_B], record: Generation | None) -> list[_B]:
    """Return the backups that were taken after a restore or a recovery, in the same order.

    All backups are returned unless `record` is a confirmed restore or recovery.
    """
    replaced = record is not None and record.is_restored
    first = revision_bump.highest_known(record) if record and replaced and record.confirmed else 0
    return [backup for backup in backups if backup.revision >= first]


def choose(
    backups: Sequence[_B], lost: Generation | None, restored: Generation | None
) -> _B | None:
    """Return the backup to recover from, or None if the last restore must be repeated.

    The choice is the newest verified backup of the newest cluster. If that cluster has no verified
    backup yet, it is the newest backup, which is the only copy of that cluster's writes. Backups
    from before the last restore are never chosen: they hold the data that the operator replaced.

    Args:
        backups: the backups that this application signed, newest first.
        lost: the committed generation, whose data is gone.
        restored: the last confirmed restore from a backup.
    """
    usable = taken_since(backups, restored)
    usable = taken_since(usable, lost) or usable
    newest = [backup for backup in usable if backup.cluster_id == usable[0].cluster_id]
    verified = [backup for backup in newest if backup.verified_at is not None]
    return next(iter(verified or newest), None)
