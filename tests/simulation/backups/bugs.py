"""Deliberate faults in the charm's decisions, each with events among which a history finds it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from backup import keeper_files
from backup.catalog import listing, write_access
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.continuity import forks, newest
from backup.pitr import recovery_points
from etcd.changelog import last_write
from etcd.faults import consistency
from keeper.backups import policy
from support.any_record import replace

if TYPE_CHECKING:
    from collections.abc import Sequence


class Bug(NamedTuple):
    """The attributes to replace, the events to play, and the start of the expected violation."""

    changes: Sequence[tuple[Any, str, Any]]
    script: str
    violation: str


_is_owner, _judge, _sort = write_access._is_owner, consistency.judge, listing.sort_newest_first


def _is_owner_by_name(claimant, found, *rest, **options) -> bool:
    named = found.owner is not None and claimant.has_name_of(found.owner)
    return named or _is_owner(claimant, found, *rest, **options)


def _judge_by_opponent(result, subject):
    verdict = _judge(result, subject)
    others = (hashed for member, hashed in result.hashes.items() if member != subject)
    return replace(verdict, hash=verdict.hash or next(others, None))


BUGS = {
    "a name is an identity": Bug(
        [(write_access, "_is_owner", _is_owner_by_name)],
        "redeploy wait",
        "a cluster takes another cluster's folder",
    ),
    "retention ignores whose a backup is": Bug(
        [(Listing, "own", property(lambda found: list(found.manifests)))],
        "compact wait wait",
        "retention deletes another cluster's backup",
    ),
    "latest does not mention another cluster": Bug(
        [(newest, "_find_other_cluster", lambda *_: None)],
        "compact wait",
        "latest silently passes over another cluster's backup",
    ),
    "a restored cluster inherits nothing": Bug(
        [(write_access, "find_family", lambda *_: frozenset())],
        "redeploy restore wait",
        "a restored cluster does not inherit",
    ),
    "a denied cluster takes no local snapshots": Bug(
        [(keeper_files.Config, "takes_local_snapshots", lambda config, _: not config.remote)],
        "redeploy wait",
        "nothing protects the data",
    ),
    "a successor forgets a gap": Bug(
        [(recovery_points, "find_gap_end", lambda *_: 0)],
        "compact compact restart",
        "health says that the archive has every change",
    ),
    "a gap gets no backup": Bug(
        [(policy, "_is_backup_requested", lambda *_: False)],
        "compact compact",
        "the archive does not resume",
    ),
    "a damaged backup counts as sound": Bug(
        [(Manifest, "doubt", "")], "damage", "a backup that is known to be damaged is chosen"
    ),
    "the opponent in a tie is trusted": Bug(
        [
            (consistency, "judge", _judge_by_opponent),
            (Manifest, "agreed_hash", property(lambda backup: backup.cluster_hash)),
        ],
        "damage repair verify",
        "a sound backup fails verification",
    ),
    "a revert is noticed only by its revision": Bug(
        [(last_write, "is_contradicted", lambda *_: False)],
        "write wait revert wait",
        "a restore mixes two histories",
    ),
    "two remotes always continue each other": Bug(
        [(forks, "find", lambda *_: frozenset())],
        "write wait wait empty_store revert wait",
        "a restore mixes two histories",
    ),
    "generations are ordered by the clock": Bug(
        [(listing, "sort_newest_first", lambda *given: _sort(*given[:3], {}))],
        "jump_clock recover back_up",
        "latest is not the newest sound state",
    ),
}
