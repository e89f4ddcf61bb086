"""Generates the manual's performance page and its plots from the recorded results."""

from __future__ import annotations

import dataclasses
import textwrap
from typing import TYPE_CHECKING

from benchmarks import ROOT
from benchmarks.report import client_table, plot, results
from benchmarks.support import figures
from benchmarks.support.figures import format_amount

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator, Sequence

    from benchmarks.report.results import Result
    from benchmarks.support.figures import Figure

DOCS = ROOT / "docs"
PAGE = "reference/performance.md"
_CLIENTS = ("clients-small", "clients-medium", "busy-hour", "defrag", "idle-keepers")
PUBLISHED = (
    *_CLIENTS,
    *("many-keys", "usage-undelete", "backup-restore", "verified-backup", "verify"),
    *("keeper-memory", "remote-traffic", "restore", "restore-s3"),
)
"""The benchmarks that help to choose or size a cluster. The others only print their figures."""
_SIZING = (50_000, 500_000, 2_000_000)  # numbers of keys
# The disk space needed, as a multiple of the database size: 1 for the database, 2 for taking a
# backup, and 2 for verifying a backup.
_DISK_FACTOR = 5
_PLOTS = {
    "images/restore-time.svg": (
        "Time from the restore command to the first write",
        {figures.FILE_RESTORE: "From a file", figures.S3_RESTORE: "From S3"},
    ),
    "images/restore-downtime.svg": (figures.DOWNTIME, {figures.DOWNTIME: "The charm"}),
}
_RESTORE_ROWS = (figures.FILE_RESTORE, figures.DOWNTIME)
_SIZING_ROWS = (
    *(figures.MEMBER_MEMORY, figures.BACKUP, figures.VERIFICATION),
    *(figures.ADD_UNIT, figures.USAGE, figures.UNDELETE),
)
_SIZING_HEAD = ["With three units", *(f"{keys:,} keys" for keys in _SIZING)]
_HEAD = ["Figure", "Result", "Baseline", "Ratio"]
_INTRODUCTION = """\
This page says [what clients see](#what-clients-see) during the charm's work, [how long a restore
takes](#how-long-a-restore-takes), and [how large a machine must be](#sizing). All members share
two cores and one disk in these [measurements](#method). They come from two hosts,
of which the one with the Xeon processor is the slower. The [figures](#figures) name the host of
each run.
"""
_METHOD = """\
`make bench` compares the charm with the same work done by hand, in the same run. It records a
time here only if the machine was idle when the run began. `make bench BENCH=list` prints all
benchmarks, including those that only print their figures.

All members, the clients and the S3 server run in containers on one host, and share its cores and
its disk. Ratios therefore carry over to other hardware better than times do.
The figures for 50,000 and
500,000 keys and those of `remote-traffic` are medians of three runs. The other restore
figures each come from a single run, on values of 512 KiB, so expect them to vary.

A backup by hand is `etcdctl snapshot save`, `zstd -1` and `rclone copy`. A client makes 20 writes
per second during each backup of 500,000 keys. A verification by hand downloads that backup,
restores it with `etcdutl`, starts etcd and hashes its keys.

The keeper's memory is the private resident memory of the keeper and all its children, including
rclone, sampled ten times a second. It leaves out the page cache, and the `etcdutl` and temporary
etcd of a verification. In `keeper-memory`, the archive is off and values have 16 bytes.
"""
_CLIENT_NOTES = """\
The small and medium sizes are those of etcd's hardware guide. Small is 100 MB, 200 requests a
second and 100 watchers. Medium is 500 MB, 1,000 requests a second and 500 watchers. A fifth of the
requests are writes of 1 KiB, and the others are linearizable reads.
Backups and the archive are on. Large is 500,000 keys, 200 writes and 10 reads a second,
and 100 watchers, without backups. The data is described under [Sizing](#sizing). The databases
are locked into memory, because this host evicts idle pages. Without that, each of the client's own
compactions stalls a medium cluster for up to a minute and a half.

If a load alone takes over 70% of the host's CPU time, the benchmark keeps its writes, and halves
its reads up to three times. Leave such headroom, because two members carry the load while the
third is away. The whole medium load takes 45% of the faster host, and 88% of the slower.
On the slower host, `defrag` under that load failed about 2,700 of 150,000 requests, and the client
lost 27 leases or events.

The client is etcd's Go client, with all endpoints and default settings. It starts requests at a
fixed rate, and does not retry. Of its writes, 80% go to the watched keys, and 2% have a lease of
10 s. It keeps ten leases of 5 s alive, and compacts every five minutes as Kubernetes does. Each
row is a single run.

No request may fail, except one that is in flight when work on the members changes the raft leader.
Such a request began before the client saw a new raft term, and failed at most 2 s before that. A
bold figure misses this goal. [Routine work](../explanation/routine-work.md) explains the design.

The backup has the rate limits of `backup-interval=10m`. The busy hour has that interval, a
Prometheus with the charm's alerts, and no operator. After 15 minutes, 90% of the keys are deleted.
The figure for idle keepers is the median of ten alternating pairs of 10 s, with 16 writers.
Single pairs range from 0.8 to 1.1 times the throughput, so that figure is only approximate.

Short leases need a fast disk. On the slower host, the large defragmentation delayed writes by up
to two seconds, probably because all members share one disk, and the client lost 9 leases. etcd
renews a client's leases one after the other, and each renewal waits for the raft leader to apply
its log, so ten renewals can outlast a lease of 5 s.
"""
_SIZING_NOTES = """\
The data is like that of a Kubernetes cluster: objects of 1 to 4 KiB in 100 namespaces, of which
every fifth also has an older version. An extrapolated value continues the straight line through
the two measured sizes. To measure your own hardware, run `make bench BENCH=many-keys`.

The disk space is calculated, not measured. It holds the database, and the [free
space](limits.md#disk-space) for a backup and a verification at the same time, which also covers a
restore. Add the size of the database for each earlier restore whose replaced data you keep.

The memory of etcd includes the pages of its database file. Keep all of them in memory, because a
compaction reads every key while it blocks writes.
Leave another 1.5 GiB for the keeper
and the temporary etcd of a verification. The time for a new unit starts when its machine has the
packages. The `undelete` finds the objects in the cluster's own history.

etcd also keeps its latest writes in memory as the raft log, however small the database is: about
5,000 of them, and before etcd 3.6 up to `snapshot-count` more. Multiply that by the size of a
typical write, and double it for Go's garbage collector. Writes of 100 kB need about 1 GB.
"""
_CAUSES = """\
**An idle keeper** spends most of its CPU time on the TLS connections of its checks, and etcd pays
for the other end of each. The checks connect again regularly, so that they find the faults that a
new client would meet. Here three keepers compete with three busy members for two cores.

**`create-backup` takes longer than by hand** because it also reads a second member and hashes both
copies. That runs during the compression and the upload, but here it competes for the same two
cores. In return, the verification reads no member. A scheduled backup is slower on purpose.

**A small restore takes longer than by hand** because the units agree on each step through Juju.
Six hooks must run one after the other: the action, the preparation, one for each other unit's
report, the switch to the new data, and the opening to clients. Most of a hook's time goes to
importing the charm, `ops` and gRPC. For a large file, the action also copies and verifies it, and
each unit checks every page of its own copy. In return, no unit copies its download again as
`etcdutl` does.

Every change of a databag also runs a hook on each other unit. With three units, `make bench
BENCH=everyday-hooks` counts 39 hooks in a restore. About ten of them come after it, and announce
the first local snapshots of the new data. A deployment takes 33 to 36, of which Juju runs 27 for
any charm.

**Clients can wait longer than by hand** because they are let in only after the restore is
confirmed. The units do not stop at the same instant. Once all members have started, the leader
must end its hook to publish the confirmation, and every unit must run a hook to read it. This is
the price of a rollback that loses no write. Both figures also include an election, whose random
delay can outweigh that cost for a small database.

**A new unit** is measured until it is a voter. Nearly all of that time is etcd's transfer of the
database. The member serves clients once it has also loaded the database.
If the transfer takes over 20 seconds, the hook stops waiting and the member is
promoted after it has loaded. Expect more than the extrapolated time in that case.

**`undelete` of Kubernetes objects** uses one transaction for each object, because a Kubernetes
watch can miss objects that share a revision. Other keys are written in batches.
"""


def write(recorded: Sequence[Result] | None = None, docs: pathlib.Path = DOCS) -> None:
    """Write the page and its plots, and delete any plot for which there is no data."""
    files = render(results.load(results.FILE) if recorded is None else recorded)
    for name in _PLOTS.keys() - files.keys():
        (docs / name).unlink(missing_ok=True)
    for name, text in files.items():
        results.write_file(docs / name, text)


def render(recorded: Sequence[Result]) -> dict[str, str]:
    """Return the text of the page and of its plots, by their paths in the manual."""
    plots = {
        name: plot.render(title, series)
        for name, (title, labels) in _PLOTS.items()
        if (series := list(_plot_series(recorded, labels)))
    }
    others = [result for result in recorded if result.benchmark not in _CLIENTS]
    blocks = [
        "<!-- Generated by `make bench` from benchmarks/results.json. Do not edit. -->",
        "# Performance",
        _wrap(_INTRODUCTION),
        "## What clients see",
        *_client_tables(recorded),
        _wrap(_CLIENT_NOTES),
        "## How long a restore takes",
        _table(_SIZING_HEAD, [_estimates(n, _by_keys(recorded, n)) for n in _RESTORE_ROWS]),
        *(f"![{_PLOTS[name][0]}, against the size of the database](../{name})" for name in plots),
        "## Sizing",
        _sizing_table(recorded),
        _wrap(_SIZING_NOTES),
        "## Method",
        _wrap(_METHOD),
        "## Figures",
        *(_figure_tables(others) if others else ["No figures have been recorded yet."]),
        "## Where the time goes",
        _wrap(_CAUSES),
    ]
    return {PAGE: "\n\n".join(blocks) + "\n", **plots}


def _by_size(recorded: Sequence[Result], name: str) -> list[Figure]:
    named = (result.figure for result in recorded if result.figure.name == name)
    return sorted((figure for figure in named if figure.size), key=lambda figure: figure.size)


def _by_keys(recorded: Sequence[Result], name: str, factor: int = 1) -> list[Figure]:
    """Return a figure, times `factor`, for each number of keys. `size` holds that number."""
    named = (r.figure for r in recorded if r.figure.name == name and r.figure.keys)
    scaled = (dataclasses.replace(f, size=f.keys, value=factor * f.value) for f in named)
    return sorted(scaled, key=lambda figure: figure.size)


def _plot_series(recorded: Sequence[Result], labels: dict[str, str]) -> Iterator[plot.Series]:
    """Yield two plot lines for each figure in `labels`: the charm's values and the baseline.

    A figure is left out unless it was measured at two or more database sizes.
    """
    for (name, label), colour in zip(labels.items(), plot.COLOURS, strict=False):
        if len(measured := _by_size(recorded, name)) > 1:
            yield plot.Series(label, [(f.size, f.value) for f in measured], colour)
            manual = [(f.size, f.baseline) for f in measured if f.baseline is not None]
            manual_label = f"{label}, by hand" if len(labels) > 1 else "By hand"
            yield plot.Series(manual_label, manual, colour, dashed=True)


def _sizing_table(recorded: Sequence[Result]) -> str:
    series = {
        figures.DATABASE_SIZE: _by_keys(recorded, figures.DATABASE_SIZE),
        "Disk": _by_keys(recorded, figures.DATABASE_SIZE, _DISK_FACTOR),
        **{name: _by_keys(recorded, name) for name in _SIZING_ROWS},
    }
    rows = [_estimates(name, each) for name, each in series.items()]
    rows[1] = [cell.replace("measured)", "calculated)") for cell in rows[1]]
    return _table(_SIZING_HEAD, rows)


def _estimates(name: str, measured: Sequence[Figure]) -> list[str]:
    return [name, *(estimate(measured, keys) for keys in _SIZING)]


def estimate(measured: Sequence[Figure], size: int) -> str:
    """Return a figure's value at a database size, and say how that value was obtained.

    Args:
        measured: the figure at each measured size, in ascending order.
        size: the size to estimate, in the unit of `Figure.size`.
    """
    if exact := next((figure for figure in measured if figure.size == size), None):
        return f"{format_amount(exact.value, exact.unit)} (measured)"
    if len(measured) < 2:
        return "not measured"
    above = next((n for n, figure in enumerate(measured) if figure.size > size), len(measured) - 1)
    low, high = measured[max(above, 1) - 1 : max(above, 1) + 1]
    slope = max(high.value - low.value, 0) / (high.size - low.size)
    value = float(f"{max(high.value + slope * (size - high.size), 0):.2g}")
    method = "interpolated" if low.size < size < high.size else "extrapolated"
    return f"about {format_amount(value, high.unit)} ({method})"


def _client_tables(recorded: Sequence[Result]) -> Iterator[str]:
    run = [result for name in _CLIENTS for result in recorded if result.benchmark == name]
    if not run:
        yield "`make bench BENCH=clients` has not been recorded yet."
        return
    for host in dict.fromkeys((result.hardware, result.date) for result in run):
        group = [result for result in run if (result.hardware, result.date) == host]
        names = " ".join(dict.fromkeys(result.benchmark for result in group))
        measured = [result.figure for result in group]
        yield _wrap(f'`make bench BENCH="{names}"`, on {", ".join(host)}:')
        if rows := client_table.to_rows(measured):
            yield _table(client_table.HEAD, rows)
        yield _table(_HEAD, [_row(each) for each in measured if not client_table.is_cell(each)])
    if missing := [f"`{name}`" for name in _CLIENTS if all(r.benchmark != name for r in run)]:
        yield _wrap(f"Not recorded yet: {', '.join(missing)}.")


def _figure_tables(recorded: Sequence[Result]) -> Iterator[str]:
    """Yield a table for each combination of command, hardware and date."""
    groups: dict[tuple[str, str, str], list[Figure]] = {}
    for result in (each for each in recorded if not _is_in_sizing_table(each.figure)):
        groups.setdefault((result.command, result.hardware, result.date), []).append(result.figure)
    for (command, hardware, date), group in groups.items():
        yield _wrap(f"`{command}`, on {hardware}, {date}:")
        yield _table(_HEAD, list(map(_row, group)))


def _is_in_sizing_table(figure: Figure) -> bool:
    """Return whether the sizing table already shows all that a figure says."""
    listed = figure.keys > 0 and figure.name in (figures.DATABASE_SIZE, *_SIZING_ROWS)
    return figure.name.startswith(figures.GROWTH) or (listed and figure.baseline is None)


def _row(figure: Figure) -> list[str]:
    return [
        figure.title,
        format_amount(figure.value, figure.unit),
        figure.describe_baseline(),
        "" if figure.ratio is None else f"{figure.ratio:.2f}",
    ]


def _table(head: list[str], rows: list[list[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *rows))


def _wrap(text: str) -> str:
    paragraphs = text.strip().split("\n\n")
    return "\n\n".join(textwrap.fill(each, 100, break_on_hyphens=False) for each in paragraphs)
