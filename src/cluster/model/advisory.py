"""Advisories: what needs the operator's attention, without deciding a unit's status.

`Topic` lists every kind of advisory, the most important first. The status shows the first advisory
that applies, and `health` shows all of them.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable

import msgspec

from values import juju_run


class Topic(enum.Enum):
    """What an advisory is about, in order of importance. The values are stored.

    A topic with a deadline comes before any that can last for months, which would hide it.
    """

    PROBLEM = "problem"  # It blocks the unit. The status has the first, and counts the others.
    HOST_FAULT = "host-fault"
    LOW_SPACE = "low-space"
    BACKUP_NEEDED = "backup-needed"
    VANISHED_BACKUPS = "vanished-backups"
    REVOKED_CLIENT = "revoked-client"
    CLIENT_CHANGE = "client-change"
    ROTATION = "rotation"
    RESTART = "restart"
    CERTIFICATE_CHANGE = "certificate-change"
    EXPIRY = "expiry"
    FAILED_RESTORE = "failed-restore"
    REPAIR = "repair"
    FAILED_UPGRADE = "failed-upgrade"
    EXPORT = "export"
    FAULTY_BUILD = "faulty-build"
    SLOW_DISK = "slow-disk"
    CRASHES = "crashes"
    FAILED_REBOOT = "failed-reboot"
    DATA_IN_MEMORY = "data-in-memory"
    LOW_MEMORY = "low-memory"
    WEAK_PASSPHRASE = "weak-passphrase"  # noqa: S105
    NO_SNAPSHOTS = "no-snapshots"
    UNMOUNTED_STORAGE = "unmounted-storage"
    SKIPPED_DEFRAG = "skipped-defrag"
    RETAINED_DATA = "retained-data"
    OLD_CA = "old-ca"
    CLEAR_TEXT = "clear-text"
    REBOOT_REQUIRED = "reboot-required"
    OUTDATED = "outdated"
    NEW_RELEASE = "new-release"
    MIXED_VERSIONS = "mixed-versions"
    ZONES = "zones"
    INHERITED_OPTIONS = "inherited-options"
    NO_EFFECT = "no-effect"
    TWO_MEMBERS = "two-members"


_RANKS = {topic: number for number, topic in enumerate(Topic)}
_IN_EVERY_STATUS = (
    Topic.HOST_FAULT,
    Topic.LOW_SPACE,
    Topic.BACKUP_NEEDED,
    Topic.VANISHED_BACKUPS,
    Topic.REVOKED_CLIENT,
    Topic.CLIENT_CHANGE,
    Topic.CERTIFICATE_CHANGE,
    Topic.EXPIRY,
    Topic.FAILED_RESTORE,
    Topic.SLOW_DISK,
    Topic.CRASHES,
    Topic.DATA_IN_MEMORY,
    Topic.LOW_MEMORY,
)
"""The topics that can explain an outage, or cannot wait for its end."""


class Advisory(msgspec.Struct, frozen=True):
    """One thing that needs attention. This is a stored record.

    Attributes:
        message: the text that follows a semicolon in the status. It ends with any short remedy.
        detail: further sentences for `health`. They give the remedy if `message` does not.
    """

    topic: Topic
    message: str
    detail: str = ""

    @property
    def full_text(self) -> str:
        """The message and the detail."""
        return f"{self.message}. {self.detail}" if self.detail else self.message


def rank(found: Iterable[Advisory]) -> tuple[Advisory, ...]:
    """Return the advisories, the most important first. Those without a message are left out."""
    return tuple(sorted((a for a in found if a.message), key=lambda a: _RANKS[a.topic]))


def add_to_status(message: str, found: Iterable[Advisory], unit: str, *, active: bool) -> str:
    """Return a status message with the first advisory, and the number of further ones."""
    shown = [
        each
        for each in rank(found)
        if (active or each.topic in _IN_EVERY_STATUS) and each.message not in message
    ]
    if not shown:
        return message
    first = shown[0]
    health = juju_run.quoted(unit, "health")
    if len(shown) > 1:
        return f"{message}; {first.message}; for {len(shown) - 1} more, run {health}"
    needs_remedy = first.detail and "`" not in first.message
    return f"{message}; {first.message}" + (f". See {health}" if needs_remedy else "")
