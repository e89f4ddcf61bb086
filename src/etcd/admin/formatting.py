"""Format endpoints, members and sizes as tables, or as records for JSON output."""

from __future__ import annotations

import contextlib
import json
import re
import textwrap
import unicodedata
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from msgspec import structs

import errors
from cluster.model.view import Member
from etcd.client import responses
from etcd.client.api import Client
from machine import untrusted

WIDTH = 118
"""The characters in a line of output. Juju indents a result by two more."""
_LONG_CELL = 40  # characters; only free text, such as a key, is longer
_ASTRAL = re.compile("[\U00010000-\U0010ffff]")
"""The characters that make Juju print a whole result as one quoted string, such as emoji."""

_KEY = re.compile(r"[a-z]([a-z0-9-]*[a-z0-9])?")
"""What Juju accepts as one part of an action's result key."""


def result_key_labels(names: Sequence[str]) -> list[str]:
    """Return a unique label for each name, for use in an action's result keys.

    Members that were added by hand can have any name, but Juju restricts result keys. An invalid
    or repeated name is replaced by its position, as in `number-2`.
    """
    found: list[str] = []
    for number, name in enumerate(names):
        usable = _KEY.fullmatch(name) and name not in found
        found.append(name if usable else f"number-{number}")
    return found


_STATUS_COLUMNS = (
    "ENDPOINT", "ID", "VERSION", "STORAGE VERSION", "DB SIZE", "IN USE", "ROLE", "APPLIED",
)  # fmt: skip
_MEMBER_COLUMNS = ("ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER")


class EndpointStatuses(msgspec.Struct, frozen=True):
    """The status of every member's endpoint, and the cluster version."""

    probes: tuple[responses.Probe, ...]
    cluster_version: str = ""

    def table(self) -> str:
        """Return a short form of `etcdctl endpoint status`, followed by each member's errors."""
        lines = [format_table(_STATUS_COLUMNS, [_status_row(probe) for probe in self.probes])]
        for probe in self.probes:
            error = ", ".join(probe.status.errors) if probe.status else probe.error
            line = f"{probe.endpoint}: {untrusted.printable(error, len(error))}"
            lines += [wrap(line)] if error else []
        if self.cluster_version:
            lines.append(f"cluster version {self.cluster_version}")
        return "\n".join(lines)

    def records(self) -> list[dict[str, Any]]:
        """Return JSON records. IDs are hexadecimal, sizes are bytes, and latency is seconds."""
        records: list[dict[str, Any]] = []
        for probe in self.probes:
            record: dict[str, Any] = {"endpoint": probe.endpoint, "error": probe.error}
            if probe.status:
                record |= structs.asdict(probe.status)
                for key in ("member_id", "cluster_id", "leader"):
                    record[key] = f"{record[key]:x}"
                record["is_leader"] = probe.status.leader == probe.status.member_id
                record["cluster_version"] = self.cluster_version
            records.append(record)
        return records


def query_endpoints(client: Client) -> EndpointStatuses:
    """Request the status of every member."""
    urls = [url for m in client.observe().members for url in m.client_urls[:1]]
    version = ""
    with contextlib.suppress(errors.EtcdError):
        version = client.cluster_version()
    return EndpointStatuses(client.statuses(urls), version)


def member_table(members: Sequence[Member], zones: Mapping[int, str] | None = None) -> str:
    """Return a table like that of `etcdctl member list`, followed by the members' zones."""
    rows = [
        (
            f"{m.id:x}",
            "started" if m.name else "unstarted",
            m.name,
            ",".join(m.peer_urls),
            ",".join(m.client_urls),
            str(m.learner).lower(),
        )
        for m in members
    ]
    table = format_table(_MEMBER_COLUMNS, rows)
    placed = ", ".join(f"{m.name} in {zones[m.id]}" for m in members if zones and zones.get(m.id))
    if not placed:
        return table
    return f"{table}\n{wrap(f'Zones: {untrusted.printable(placed, len(placed))}')}"


def member_records(members: Sequence[Member]) -> list[dict[str, Any]]:
    """Return the members as JSON records, with hexadecimal IDs."""
    return [
        {
            "id": f"{m.id:x}",
            "name": m.name,
            "started": bool(m.name),
            "peer_urls": list(m.peer_urls),
            "client_urls": list(m.client_urls),
            "learner": m.learner,
            "healthy": m.healthy,
            "corrupt": m.corrupt,
        }
        for m in members
    ]


def format_table(columns: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return a table in etcdctl's style.

    Cells may hold untrusted text. Control characters are replaced, so each row is one line. Long
    text in the last column that does not fit in `WIDTH`, such as a key, widens only its own row.
    It is not broken, so that it can be copied and searched for.
    """
    rows = [[_escape(cell) for cell in row] for row in rows]
    widths = [max(map(_measure, cells)) for cells in zip(columns, *rows, strict=True)]
    room = WIDTH - sum(widths[:-1]) - 3 * len(widths) - 1
    widths[-1] = min(widths[-1], max(room, _LONG_CELL))
    rule = "+" + "+".join("-" * (width + 2) for width in widths) + "+"

    def line(cells: Sequence[str]) -> str:
        pairs = zip(cells, widths, strict=True)
        padded = (cell + " " * (width - _measure(cell)) for cell, width in pairs)
        return f"| {' | '.join(padded)} |"

    return "\n".join([rule, line(columns), rule, *(line(row) for row in rows), rule])


def _escape(cell: str) -> str:
    text = untrusted.printable(cell, len(cell))
    return _ASTRAL.sub(lambda found: f"\\U{ord(found[0]):08x}", text)


def _measure(text: str) -> int:
    """Return the terminal columns that text takes: two for a wide character, none for a mark."""
    spacing = (each for each in text if unicodedata.category(each) not in ("Mn", "Me"))
    return sum(2 if unicodedata.east_asian_width(each) in ("W", "F") else 1 for each in spacing)


def wrap(text: str) -> str:
    """Break a paragraph into lines of `WIDTH`, without splitting an ID or a path."""
    return textwrap.fill(
        text, WIDTH, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False
    )


def to_json(value: Any) -> str:
    """Return a value as indented JSON with sorted keys."""
    return json.dumps(value, indent=2, sort_keys=True)


def format_size(count: int) -> str:
    """Format a number of bytes in decimal units, as etcdctl does: `20 kB`, `1.3 GB`."""
    power = sum(count >= 1000**n for n in (1, 2, 3))
    amount = count / 1000**power
    unit = ("B", "kB", "MB", "GB")[power]
    return f"{amount:.1f} {unit}" if power and amount < 10 else f"{amount:.0f} {unit}"


def _status_row(probe: responses.Probe) -> tuple[str, ...]:
    status = probe.status
    if status is None:
        return (probe.endpoint, *["-"] * (len(_STATUS_COLUMNS) - 1))
    role = "learner" if status.learner else "follower"
    return (
        probe.endpoint,
        f"{status.member_id:x}",
        status.version,
        status.storage_version,
        format_size(status.db_size),
        format_size(status.db_in_use),
        "leader" if status.leader == status.member_id else role,
        str(status.raft_applied),
    )
