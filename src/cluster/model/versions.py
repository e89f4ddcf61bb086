"""Which etcd versions are safe to run, and the upgrade path between minor versions.

The facts come from etcd's changelogs (`CHANGELOG/` in etcd-io/etcd), its upgrade guides, and real
upgrades.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Iterable, Mapping

import msgspec

type Version = tuple[int, int, int]
type MinorVersion = tuple[int, int]


class Minor(msgspec.Struct, frozen=True):
    """What is known about one minor version of etcd.

    Attributes:
        safe: the lowest patch release with no known bug that loses data or bypasses
            authentication. An earlier release gets a warning, but is never rejected by a unit.
        fault: what can go wrong below `safe`.
        upgrade_from: the lowest patch release that can be upgraded to the next minor version.
            Upgrading from an earlier patch release can destroy the cluster. For the newest minor
            version this equals `safe`.
        end_of_life: the date when support ended, "" while it is supported.
    """

    safe: Version
    fault: str
    upgrade_from: Version
    end_of_life: str = ""


# A read with an explicitly empty `range_end` was authorised for one key, but returned every
# key from there on. And defragmentation did not sync the directory after it replaced the database.
_RANGE_AND_DEFRAG_BUGS = (
    "a client may read keys outside its prefix, and a power loss after "
    "defragmentation may damage a member's data"
)
_PREFIX_FIXES = ((3, 5, 37), (3, 6, 18), (3, 7, 5))  # the first releases without that read
SPLIT_PORTS_FROM = ((3, 5, 32), (3, 6, 13))
"""The first releases that apply the CRL on a port for gRPC alone (GHSA-3wh4-j44w-pg92).

Revocations and the hold of a restore depend on the CRL. All later minor versions apply it.
"""
FAULTY_BUILDS = frozenset((
    "3.5.37-bed4c7db4986", "3.6.18-b80e114dd66d",  # amd64
    "3.5.37-0d33930a3de2", "3.6.18-67c1a3a020df",  # arm64
))  # fmt: skip
"""The releases in charm 2.1 that allow only 250 streams on a connection. Later builds do not."""

MINORS: Mapping[MinorVersion, Minor] = {
    # Before 3.4.38, defragmenting while a member catches up can corrupt that member's copy. 3.5
    # requires no particular patch of 3.4, and 3.4.23 is the oldest that was tested.
    (3, 4): Minor((3, 4, 38), "a member that catches up may receive corrupt data", (3, 4, 23),
                  end_of_life="2026-05-15"),
    # Before 3.5.20 a promoted learner stays a learner in the database, and 3.6 then fails to start
    # (etcd#19557). Before 3.5.26 removed members can reappear. `check v2store` needs 3.5.32.
    (3, 5): Minor((3, 5, 37), _RANGE_AND_DEFRAG_BUGS, (3, 5, 32)),
    # Before 3.6.11 no member can be added while any other one is down.
    (3, 6): Minor((3, 6, 18), _RANGE_AND_DEFRAG_BUGS, (3, 6, 11)),
    (3, 7): Minor((3, 7, 5), _RANGE_AND_DEFRAG_BUGS, (3, 7, 5)),
}  # fmt: skip
"""The minor versions that this charm knows. It gives no warnings about newer ones."""
DEFAULT_MINOR = (3, 6)
"""The minor version of new clusters. A later bundled one runs only on request, or for its data."""


@functools.lru_cache
def parse(text: str) -> Version | None:
    """Parse a version such as `3.5.16` or `3.6.0-rc.1`. Return None if the text is not one."""
    found = re.match(r"(\d{1,9})\.(\d{1,9})\.(\d{1,9})", text)
    return (int(found[1]), int(found[2]), int(found[3])) if found else None


@functools.lru_cache
def minor_of(text: str) -> MinorVersion:
    """Return the minor version of `3.5.16` or `3.5`, or (0, 0) if the text is not a version."""
    found = re.match(r"(\d{1,9})\.(\d{1,9})", text)
    return (int(found[1]), int(found[2])) if found else (0, 0)


def is_later(new: str, old: str) -> bool:
    """Return whether both texts are versions, and `new` is the later one."""
    to = parse(new)
    runs = parse(old)
    return to is not None and runs is not None and to > runs


def is_later_patch(new: str, old: str) -> bool:
    """Return whether `new` is a later patch release of the same minor version as `old`."""
    return is_later(new, old) and minor_of(new) == minor_of(old)


@functools.lru_cache
def dotted(version: tuple[int, ...]) -> str:
    """Format a version as `3.5.16` or `3.5`."""
    return ".".join(map(str, version))


def describe_prefix_leak(running: Iterable[str]) -> str:
    """Return why a member of one of these versions cannot limit reads to a prefix, or ""."""
    for version in sorted(filter(None, map(parse, running))):
        fixed = next((each for each in _PREFIX_FIXES if version[:2] <= each[:2]), version)
        if version < fixed:
            return (
                f"etcd {dotted(version)} lets a client read keys outside its prefix, which "
                f"{dotted(fixed)} prevents"
            )
    return ""


def outdated_warning(text: str) -> str:
    """Return a short status warning if this version is unsupported or unsafe, otherwise ""."""
    version = parse(text)
    if version is None:
        return ""
    if version[:2] < min(MINORS):
        return f"etcd {text} is out of support"
    minor = MINORS.get(version[:2])
    if minor is None:
        return ""
    if minor.end_of_life:
        return f"etcd {text} is out of support since {minor.end_of_life}"
    return f"etcd {text} lacks fixes that {dotted(minor.safe)} has" if version < minor.safe else ""


def upgrade_advice(text: str, remedy: str = "") -> str:
    """Return `outdated_warning` with the risk and the remedy added, for `health`.

    Without a `remedy`, the advice is to attach a suitable release.
    """
    warning = outdated_warning(text)
    version = parse(text)
    if not warning or version is None:
        return ""
    minor = MINORS.get(version[:2])
    fault = f" ({minor.fault})" if minor and version < minor.safe else ""
    supported = min(key for key, each in MINORS.items() if not each.end_of_life)
    target = max(supported, version[:2])
    return f"{warning}{fault}: {remedy or upgrade_instructions(version, target)}"


def upgrade_path(installed: Version, wanted: MinorVersion) -> list[Version | MinorVersion]:
    """Return the etcd releases to install, in order, to reach the minor version `wanted`.

    For each minor version on the way, the result has the lowest patch release that is suitable.

    If `wanted` is the installed minor version, the result is its lowest safe patch.
    """
    found: list[Version | MinorVersion] = []
    own = MINORS.get(installed[:2])
    if own is not None and installed < (own.safe if installed[:2] == wanted else own.upgrade_from):
        found.append(max(own.safe, own.upgrade_from))
    for number in range(installed[1] + 1, wanted[1] + 1):
        minor = MINORS.get((installed[0], number))
        found.append(max(minor.safe, minor.upgrade_from) if minor else (installed[0], number))
    return found


def upgrade_instructions(installed: Version, wanted: MinorVersion) -> str:
    """Return instructions for reaching a minor version, without a final full stop."""
    releases = [_describe_version(stop) for stop in upgrade_path(installed, wanted)]
    if len(releases) == 1:
        return f"attach etcd {releases[0]} as the etcd resource"
    return (
        f"attach etcd {', then '.join(releases)} as the etcd resource, and let each upgrade "
        "finish before the next"
    )


def restore_instructions(
    installed: Version, wanted: MinorVersion, *, empty: bool, awaited: str = ""
) -> str:
    """Return the upgrade instructions to follow before restoring a backup from a newer version.

    `wanted` is the backup's minor version. `empty` means that no unit has data, so an attached
    release runs at once and needs no upgrade path. `awaited` says how to finish an upgrade or a
    downgrade that is in progress, if there is one. Attaching a release does not help until then.
    """
    *between, last = map(_describe_version, upgrade_path(installed, wanted))
    if empty:
        return f"attach etcd {last} as the etcd resource"
    shortcut = f". Or deploy a new application with etcd {last} and restore the backup there"
    if awaited:
        return f"{awaited}. Then upgrade, unless all units run etcd {dotted(wanted)}{shortcut}"
    if wanted in MINORS:
        return f"upgrade etcd to {dotted(wanted)}. The action `upgrade` shows the next step"
    return upgrade_instructions(installed, wanted) + (shortcut if between else "")


def _describe_version(stop: Version | MinorVersion) -> str:
    return dotted(stop) + (" or later" if len(stop) == 3 else "")
