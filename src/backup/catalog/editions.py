"""How a document in a backup folder changes on a store that forbids overwriting. No I/O here.

A document is stored under its plain name, such as `owner.json`, which every release reads. If the
store refuses to overwrite that, each change is a new object: an *edition*, such as
`owner.3-a1b2c3.json`. The highest number counts. The random digits keep two writers apart.
"""

from __future__ import annotations

import collections
import re
import secrets
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, MutableMapping

    from backup.remote.lsjson import RemoteObject

_NAME = re.compile(r"([^/.]+)\.([0-9]{1,9})-[0-9a-f]{6}\.json")
_LAST = 999_999_999


def group(names: Iterable[str]) -> dict[str, list[str]]:
    """Return the editions among some objects by their plain name, newest first."""
    matches = sorted(filter(None, map(_NAME.fullmatch, names)), key=lambda m: (int(m[2]), m[0]))
    found: dict[str, list[str]] = collections.defaultdict(list)
    for match in reversed(matches):
        found[f"{match[1]}.json"].append(match[0])
    return dict(found)


def name_next(plain: str, earlier: list[str]) -> str:
    """Return the name for a document's next edition. `earlier` is from `group`."""
    last = _NAME.fullmatch(earlier[0]) if earlier else None
    number = min(int(last[2]) + 1, _LAST) if last else 1
    return f"{plain.removesuffix('.json')}.{number}-{secrets.token_hex(3)}.json"


def pop_all(objects: MutableMapping[str, RemoteObject]) -> dict[str, list[RemoteObject]]:
    """Remove the editions from `objects`, and return them as `group` does."""
    groups = group(objects).items()
    return {plain: [objects.pop(name) for name in names] for plain, names in groups}
