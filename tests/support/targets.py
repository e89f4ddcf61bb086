"""Choose a restore target as the `restore` action does, without a unit."""

from __future__ import annotations

from backup.admin import restore_target
from backup.admin.chooser import open_chooser


def choose(backups, revision: int = 0, time: str = "latest", cluster_name: str = "", damaged=()):
    at = None if time == "latest" else restore_target.parse_point(revision, time)
    with open_chooser(backups, cluster_name, damaged) as chooser:
        return chooser.newest() if time == "latest" else chooser.point(revision, at)


def choose_backup(backups, name: str = "latest", damaged=()):
    with open_chooser(backups, damaged=damaged) as chooser:
        return chooser.backup(name)
