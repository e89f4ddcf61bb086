"""What is known about authentication at a recovery point, and which backup matches it best.

A restored cluster gets its users and roles from the base backup, because etcd's API never reveals
password hashes. The archiver only polls the auth state (`etcd.changelog.auth`) and records each
reading in a segment header. Every backup is a reading too. The state at a recovery point lies
between the last reading before it and the first reading after it. If these two differ, the state
is uncertain:

- the earlier users and roles are used;
- authentication is enabled if it was enabled in either reading.
"""

from __future__ import annotations

import pathlib
from collections.abc import Iterable, Sequence

import msgspec

from backup.catalog.manifest import Manifest
from backup.pitr import archive
from etcd.changelog import auth, segment

AUTHENTICATION = "authentication"
"""The value in an `extra_state` field that means that authentication is enabled.

Manifests and generation records have this field.
"""


class AuthTarget(msgspec.Struct, frozen=True):
    """The auth state that a restore should produce.

    `revision` is the auth revision, 0 if unknown. `uncertain` means that the state changed so
    close to the recovery point that the order is unknown.
    """

    revision: int = 0
    enabled: bool = False
    uncertain: bool = False

    def mismatch(self, base: Manifest) -> tuple[bool, bool, int, bool]:
        """Return a sort key for how far a backup's users and roles are from this target.

        The best match sorts first. A backup with users from before the target is preferred to a
        backup with users from after it. But if authentication must be enabled, a backup without
        any users comes last, because restoring it would lock out every client.
        """
        if not self.revision:
            return False, False, 0, False
        held = state_of(base)
        return (
            self.enabled and held.revision == auth.NO_USERS,
            held.revision > self.revision,
            abs(held.revision - self.revision),
            held.enabled != self.enabled,
        )

    def remarks(self, base: Manifest) -> list[str]:
        """Return what the operator must know about a restore from this backup."""
        held = state_of(base)
        remarks = list[str]()
        if self.uncertain:
            remarks.append(
                "users, roles or authentication changed close to the recovery point, and it is "
                "unknown whether the change came before or after it"
            )
        differs = self.revision and held.revision not in (0, self.revision)
        if differs or self.uncertain:
            later = 0 < self.revision < held.revision
            which = "later" if later else "earlier"
            remarks.append(
                f"users and roles are restored from the backup, which has their {which} state, so "
                "check them after the restore"
            )
        if self.enabled and not held.enabled:
            remarks.append(
                "authentication is disabled in the backup, but will be enabled in the restored "
                "cluster. If the backup has no root user, root is created without a password"
            )
        return remarks


def state_of(manifest: Manifest) -> auth.AuthState:
    """Return a backup's auth revision, and whether authentication is enabled in the backup."""
    return auth.AuthState(
        manifest.auth_revision, AUTHENTICATION in manifest.extra_state.split(",")
    )


def with_authentication(extra_state: str) -> str:
    """Add `authentication` to a comma-separated list of what a snapshot holds besides keys.

    The list is the value of an `extra_state` field, as in `Manifest`. Return the new list.
    """
    return ",".join(dict.fromkeys(filter(None, (AUTHENTICATION, *extra_state.split(",")))))


def read_headers(
    source: archive.Archive, segments: Sequence[archive.Segment], folder: pathlib.Path
) -> list[segment.Header]:
    """Download segments of one cluster and return their headers. Damaged segments are skipped.

    Raises:
        RemoteError: the remote cannot be read.
        errors.ArchiveError: a file matches its checksum but is not a segment.
    """
    intact = source.download_intact(segments, folder)
    return [segment.read_header_at(folder / each.file) for each in intact]


def target_at(
    revision: int,
    at: float | None,
    backups: Iterable[Manifest],
    headers: Sequence[segment.Header],
) -> AuthTarget:
    """Return the auth state to restore for a recovery point.

    `at` is the requested Unix time, or None for the instant at which `revision` was written.
    `backups` are of the same cluster, and `headers` of the segments around the point.
    """
    readings = _readings(backups, headers)
    before, after = _bracket(readings, revision, at)
    flags = [state.enabled for state in (before, after) if state]
    # Older segments record only the auth revision at their end, and not whether auth was enabled.
    readings += [
        segment.AuthReading(h.ended, h.last, h.auth_revision, False, h.last, h.ended)
        for h in headers
        if not h.auth and h.ended
    ]
    counted = [reading for reading in readings if reading.auth_revision]
    revisions = [state.revision for state in _bracket(counted, revision, at) if state]
    return AuthTarget(
        revision=min(revisions, default=0),
        enabled=any(flags),
        uncertain=len(set(revisions)) > 1 or len(set(flags)) > 1,
    )


def _readings(
    backups: Iterable[Manifest], headers: Sequence[segment.Header]
) -> list[segment.AuthReading]:
    readings = [reading for header in headers for reading in header.auth]
    for backup in backups:
        began = backup.taken_at
        ended = backup.taken_at + backup.duration
        readings.append(
            segment.AuthReading(
                int(began * 1e9),
                backup.revision,
                *state_of(backup),
                backup.revision,
                int(ended * 1e9),
            )
        )
    return readings


def _bracket(
    readings: Sequence[segment.AuthReading], revision: int, at: float | None
) -> tuple[auth.AuthState | None, auth.AuthState | None]:
    """Return the auth states that were polled just before and just after a recovery point.

    A poll counts only if it certainly happened before the point, or certainly after it. The first
    state is None if no poll was certainly before, and the second if no poll was certainly after.
    """
    if at is None:
        before = (r for r in readings if r.revision_after < revision)
        after = (r for r in readings if r.revision_before >= revision)
    else:
        before = (r for r in readings if r.revision_after < revision or r.ended <= at * 1e9)
        after = (r for r in readings if r.revision_before > revision or r.began >= at * 1e9)
    return max(map(_state, before), default=None), min(map(_state, after), default=None)


def _state(reading: segment.AuthReading) -> auth.AuthState:
    return auth.AuthState(reading.auth_revision, reading.enabled)
