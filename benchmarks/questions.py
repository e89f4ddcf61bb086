"""The CPU time of the commands that only read, on a week of backups and segments.

One unit serves its own S3 bucket on loopback. A command's CPU time includes the start of Python
and all child processes, but not the store or the member. Each figure is a median.
"""

import base64
import json
import shlex
import statistics
import time
from typing import TYPE_CHECKING

import bucket
from cluster_under_test import ETCDCTL, Cluster, eventually

from benchmarks import ROOT
from benchmarks.support import deployment, week_archive
from benchmarks.support.figures import Benchmark, Figure, log
from cluster.analysis import revision_bump
from hook.lifecycle import admin_command

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

_UNIT = "etcd/0"
_ROUNDS = 3
_KEYS = 50_000
_QUIET, _BUSY = 1, 35  # changes in each segment; a busy day has 300,000
_ETCDCTL = f"{ETCDCTL} --endpoints=https://127.0.0.1:2379"
_STORE_FILES = {
    "benchmarks/support": (
        "benchmarks/support/week_archive.py",
        "benchmarks/support/counted_store.py",
    ),
    "support": ("tests/support/watch_messages.py",),
}
_LSJSON = (
    "rclone --config=/root/rclone.conf lsjson --recursive --files-only --no-mimetype "
    "--use-server-modtime vault:backups"
)
# Prints the CPU time of the shell's ended children, in hundredths of a second.
_TICKS = "sed 's/.*) //' /proc/$$/stat | awk '{print $14 + $15}'"
_CHARM_TICKS = "/run/charm-ticks"
# The charm runs the actions, and the requests of `etcd-admin`. This records their CPU time.
_DISPATCH = f"""\
#!/bin/sh
"$0.real"
code=$?
[ -z "$JUJU_ACTION_NAME${admin_command.REQUEST_VARIABLE}" ] || {_TICKS} >>{_CHARM_TICKS}
exit $code
"""


class _Meter:
    """Measures the commands of one unit."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        wrap = f"cp -p dispatch dispatch.real; printf %s {shlex.quote(_DISPATCH)} >dispatch"
        cluster.juju.exec(wrap, unit=_UNIT)

    def shell(self, command: str) -> float:
        """Return the CPU seconds of a shell command."""
        script = f"({command}) >/dev/null && {_TICKS} >>{_CHARM_TICKS}"
        return self._median(lambda: self._cluster.shell(_UNIT, script))

    def action(self, name: str, params: dict[str, object]) -> float:
        """Return the CPU seconds of an action."""
        return self._median(lambda: self._cluster.run(name, _UNIT, deployment.TIMEOUT, **params))

    def _median(self, run: Callable[[], object]) -> float:
        seconds: list[float] = []
        for _ in range(_ROUNDS):
            run()
            ticks = self._cluster.shell(_UNIT, f"cat {_CHARM_TICKS}; rm {_CHARM_TICKS}")
            seconds.append(sum(map(int, ticks.split())) / 100)
        return statistics.median(seconds)

    def both(self, name: str, admin: str, **params: object) -> dict[str, float]:
        """Return the CPU seconds of a command as an action and through `etcd-admin`."""
        return {
            "action": self.action(name, params),
            "`etcd-admin`": self.shell(f"etcd-admin {admin}"),
        }


def measure() -> Iterator[Figure]:
    """Compare each command with the least work that its answer needs."""
    with deployment.deploy(1) as cluster:
        cluster.juju.model_config({"update-status-hook-interval": "60m"})
        earlier = _prepare(cluster)
        meter = _Meter(cluster)
        _fill(cluster, _QUIET)
        quiet = meter.both("history", "history ''")
        _fill(cluster, _BUSY)
        for way, seconds in meter.both("history", "history ''").items():
            yield Figure(
                f"`history` of a busy day, {way}", seconds, quiet[way], 1.2, "s", "a quiet day"
            )

        listing = meter.shell(_LSJSON)

        def against_listing(name: str, ways: dict[str, float], goal: float) -> Iterator[Figure]:
            for way, seconds in ways.items():
                yield Figure(f"{name}, {way}", seconds, listing, goal, "s", "`rclone lsjson`")

        yield from against_listing("`health`", meter.both("health", "health"), 2)
        yield from against_listing("`list-backups`", meter.both("list-backups", "backup list"), 2)
        yield from against_listing(
            "`preview`", meter.both("preview", "preview --time 1h", time="1h"), 2
        )
        dry_run = meter.both(
            "restore", "restore --time latest --dry-run", time="latest", dry_run=True
        )
        yield from against_listing("Dry run of `restore`", dry_run, 2)

        gets = meter.shell(
            f"{_ETCDCTL} get --prefix '' --rev={earlier}; {_ETCDCTL} get --prefix ''"
        )
        ways = meter.both("diff-backup", f"backup diff '' --revision {earlier}", revision=earlier)
        for way, seconds in ways.items():
            yield Figure(
                f"`diff-backup` of a revision in etcd, {way}",
                seconds,
                gets,
                2,
                "s",
                "two `etcdctl get`",
            )

        cluster.shell(_UNIT, f"{_ETCDCTL} compact {_read_revision(cluster)}")
        ways = meter.both("undelete", "undelete /gone/", prefix="/gone/")
        yield from against_listing("Preview of `undelete` from the archive", ways, 4)


def _prepare(cluster: Cluster) -> int:
    """Write keys, start the backups, and archive a deletion. Return an earlier revision."""
    # A restore raises the revision, which leaves room for the week before it.
    cluster.put("/first", "1")
    path = cluster.run("snapshot").results["snapshot"]["path"]
    cluster.run("restore", path=path)
    eventually(lambda: _read_revision(cluster) > revision_bump.MARGIN, 240)
    cluster.wait_healthy(1)
    log(f"Writing {_KEYS} keys, and then every tenth of them again")
    _write_keys(cluster, 1)
    earlier = _read_revision(cluster)
    _write_keys(cluster, 10)

    _serve_bucket(cluster)
    bucket.use(cluster.juju, "127.0.0.1")
    eventually(
        lambda: " verified" in cluster.shell(_UNIT, "etcd-admin backup list", ok=False), 300
    )
    for command in ("put /gone/a 1", "put /gone/b 2", "del --prefix /gone/", "put /later 3"):
        cluster.etcdctl(_UNIT, command)
    eventually(lambda: "| /later" in cluster.shell(_UNIT, "etcd-admin history /later"), 300)
    cluster.wait_healthy(1)
    # The keeper would prune and verify the week's filler.
    cluster.shell(_UNIT, "systemctl kill --signal=STOP etcd-keeper")
    return earlier


def _read_revision(cluster: Cluster) -> int:
    return json.loads(cluster.etcdctl(_UNIT, "get x -w json"))["header"]["revision"]


def _write_keys(cluster: Cluster, step: int) -> None:
    """Write every `step`th key, a hundred in each transaction."""
    value = base64.b64encode(str(time.time()).encode().ljust(150)).decode()
    puts = f"seq -f 'put /key/%06g {value}' $n {step} $((n + 99 * {step}))"
    transaction = f"(echo; {puts}; echo; echo) | {_ETCDCTL} txn >/dev/null || exit 1"
    cluster.shell(_UNIT, f"for n in $(seq 0 {100 * step} {_KEYS - 1}); do {transaction}; done")


def _serve_bucket(cluster: Cluster) -> None:
    for folder, names in _STORE_FILES.items():
        cluster.shell(_UNIT, f"mkdir -p -m 777 /tmp/store/{folder}")
        for name in names:
            cluster.juju.scp(ROOT / name, f"{_UNIT}:/tmp/store/{folder}/")
    charm = cluster.juju.exec("pwd", unit=_UNIT).stdout.strip()
    config = bucket.CONFIG.format(address="127.0.0.1", port=week_archive.PORT)
    cluster.shell(
        _UNIT,
        f"echo {shlex.quote(config)} >/root/rclone.conf; systemd-run --quiet --unit=store "
        f"--setenv=PYTHONPATH=/tmp/store:{charm}/src:{charm}/lib "
        f"{charm}/venv/bin/python -m benchmarks.support.week_archive",
    )


def _fill(cluster: Cluster, changes: int) -> None:
    log(f"Storing a week with {changes} changes in each segment")
    request = week_archive.REQUEST
    cluster.shell(
        _UNIT,
        f"echo {changes} >{request}.new; mv {request}.new {request}; while [ -e {request} ]; do "
        "systemctl is-active --quiet store || { journalctl -u store; exit 1; }; sleep 1; done",
    )


BENCHMARKS = (Benchmark("questions", "the reading commands on a week's archive", measure),)
