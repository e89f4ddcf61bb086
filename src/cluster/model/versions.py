"""Which etcd is safe to run, and how to get from one minor version to another.

Sources are etcd's changelogs (`CHANGELOG/` of etcd-io/etcd) and upgrade guides, and real upgrades.
"""

from __future__ import annotations

import dataclasses
import functools
import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping

Version = tuple[int, int, int]
MinorVersion = tuple[int, int]


@dataclasses.dataclass(frozen=True)
class Minor:
    """One minor version of etcd.

    Attributes:
        safe: the lowest patch to run: no known fault in it loses data, or lets strangers in.
        fault: what can happen below it.
        leaves: the lowest patch that the next minor version can follow; whoever skips it may lose
            the cluster. For the newest minor version, `safe`.
        ended: the day of its last fixes, "" while it still gets some.
    """

    safe: Version
    fault: str
    leaves: Version
    ended: str = ""


_POWER = "a member that caught up from the leader may not start again after a power cut"

MINORS: Mapping[MinorVersion, Minor] = {
    # A defragmentation while a member catches up can break its copy before 3.4.38. etcd's upgrade
    # policy asks for the newest patch before the next minor version, and 3.4 gets no newer one.
    (3, 4): Minor((3, 4, 38), "a member that catches up may get a broken copy", (3, 4, 45),
                  ended="2026-05-15"),
    # A promoted learner is still one in the database before 3.5.20, and 3.6 then does not start
    # (etcd#19557); removed members come back before 3.5.26; `check v2store` works from 3.5.32.
    (3, 5): Minor((3, 5, 34), _POWER, (3, 5, 32)),
    # Before 3.6.11 no member can be added while any other one is down.
    (3, 6): Minor((3, 6, 15), _POWER, (3, 6, 11)),
    (3, 7): Minor((3, 7, 3), "members hand on raft's messages in reverse order", (3, 7, 3)),
}  # fmt: skip
"""What is known of each minor version; of a newer one nothing is."""


@functools.lru_cache
def parse(text: str) -> Version | None:
    """The numbers of `3.5.16` or `3.6.0-rc.1`, None where there are none."""
    found = re.match(r"(\d{1,9})\.(\d{1,9})\.(\d{1,9})", text)
    return (int(found[1]), int(found[2]), int(found[3])) if found else None


@functools.lru_cache
def minor_of(text: str) -> MinorVersion:
    """The minor version of `3.5.16` or `3.5`; (0, 0) where there is none."""
    found = re.match(r"(\d{1,9})\.(\d{1,9})", text)
    return (int(found[1]), int(found[2])) if found else (0, 0)


def patches(new: str, old: str) -> bool:
    """Whether `new` is a later patch of the minor version of `old`."""
    to, runs = parse(new), parse(old)
    return to is not None and runs is not None and to[:2] == runs[:2] and to > runs


@functools.lru_cache
def dotted(version: tuple[int, ...]) -> str:
    """`3.5.16` or `3.5`."""
    return ".".join(map(str, version))


def outdated(text: str) -> str:
    """What is wrong with running a version, in a few words for `juju status`; "" for nothing.

    Args:
        text: as etcd tells it, "" where that is not known.
    """
    version = parse(text)
    if version is None:
        return ""
    if version[:2] < min(MINORS):
        return f"etcd {text} is out of support"
    minor = MINORS.get(version[:2])
    if minor is None:
        return ""
    if minor.ended:
        return f"etcd {text} is out of support since {minor.ended}"
    return f"etcd {text} lacks fixes that {dotted(minor.safe)} has" if version < minor.safe else ""


def advice(text: str) -> str:
    """The same for `health`: with what can happen, and what to do; "" for nothing."""
    words = outdated(text)
    version = parse(text)
    if not words or version is None:
        return ""
    minor = MINORS.get(version[:2])
    fault = f" ({minor.fault})" if minor and version < minor.safe else ""
    supported = min(key for key, each in MINORS.items() if not each.ended)
    target = max(supported, version[:2])
    return f"{words}{fault}: {road(version, target)}"


def stops(installed: Version, wanted: MinorVersion) -> list[Version | MinorVersion]:
    """The releases to run one after the other until a minor version, the lowest patch of each.

    Args:
        installed: what runs now.
        wanted: the minor version to get to; the same one asks for its lowest safe patch.
    """
    found: list[Version | MinorVersion] = []
    own = MINORS.get(installed[:2])
    if own is not None and installed < (own.safe if installed[:2] == wanted else own.leaves):
        found.append(max(own.safe, own.leaves))
    for number in range(installed[1] + 1, wanted[1] + 1):
        minor = MINORS.get((installed[0], number))
        found.append(max(minor.safe, minor.leaves) if minor else (installed[0], number))
    return found


def road(installed: Version, wanted: MinorVersion) -> str:
    """What an operator does to get to a minor version, one sentence without its full stop."""
    ways = [_named(stop) for stop in stops(installed, wanted)]
    if len(ways) == 1:
        return f"attach etcd {ways[0]} as the etcd resource"
    return (
        f"attach etcd {', then '.join(ways)} as the etcd resource, each once every unit runs the "
        "one before"
    )


def road_to_restore(installed: Version, wanted: MinorVersion, *, empty: bool) -> str:
    """What comes before the restore of a backup that a newer minor version has written.

    Args:
        installed: what runs now.
        wanted: the minor version of the backup.
        empty: no unit has data: what is attached runs at once, whatever ran before.
    """
    *between, last = map(_named, stops(installed, wanted))
    if empty:
        return f"attach etcd {last} as the etcd resource"
    shorter = f"; a new application that is deployed with etcd {last} can restore it at once"
    return road(installed, wanted) + (shorter if between else "")


def _named(stop: Version | MinorVersion) -> str:
    return dotted(stop) + (" or later" if len(stop) == 3 else "")
