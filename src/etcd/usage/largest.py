"""Find the key prefixes that take the most space, to name them in a short message.

This reads the keys through etcd's API, because the keeper is not allowed to open etcd's files.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from etcd.usage import tally

if TYPE_CHECKING:
    from etcd.client.api import Client
    from etcd.usage.tally import PrefixUsage, Tally

_MAX_PARTS = 3  # slash-separated parts in a prefix


def find(client: Client, top: int = 3) -> tuple[list[PrefixUsage], int]:
    """Return the largest prefixes, largest first, and the bytes of all keys. History is ignored.

    The depth is chosen separately for each prefix. For example, `/registry/` is replaced by its
    largest sub-prefixes if they make up most of its size. But `/sessions/` is not split if it
    consists of many small sub-prefixes.

    This reads every key and value once, a page at a time. It works under a NOSPACE alarm.

    Raises:
        errors.EtcdError: the keys cannot be read or added up.
    """
    with tally.create() as sizes:
        sizes.add_current(client.iter_prefix(""))
        largest = sizes.by_prefix(b"", 1, top)
        for _ in range(_MAX_PARTS - 1):
            parts = [part for each in largest for part in _split(sizes, each, top)]
            largest = sorted(parts, key=lambda each: -each.live_bytes)[:top]
        return largest, sizes.total().live_bytes


def _split(sizes: Tally, group: PrefixUsage, top: int) -> list[PrefixUsage]:
    """Return the largest sub-prefixes of `group`, if together they are over half of its size.

    Otherwise return a list that holds only `group`.
    """
    if not group.prefix.lstrip(b"/").endswith(b"/"):
        return [group]
    parts = [
        each
        for each in sizes.by_prefix(group.prefix, 1, top)
        if each.prefix.endswith(b"/") and each.prefix != group.prefix
    ]
    return parts if 2 * sum(each.live_bytes for each in parts) > group.live_bytes else [group]
