"""Read from the logs when something happened on a unit. All times are Unix times.

This replaces polling, which would take a whole core from the work that is being measured.
"""

import datetime
import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster_under_test import Cluster


def installed_at(cluster: Cluster, unit: str) -> float:
    """Return when the packages were installed on a unit's machine."""
    journal = cluster.shell(unit, "journalctl --unit=etcd-install --output=short-unix --no-pager")
    line = next(each for each in journal.splitlines() if each.endswith("etcd is installed"))
    return float(line.split()[0])


def status_set_at(cluster: Cluster, unit: str, message: str, today: float) -> float:
    """Find the first hook that set a status containing `message`, and return its Unix end time.

    Args:
        cluster: the cluster.
        unit: the unit.
        message: a part of the status message.
        today: any time on the same day, because Juju's log has no dates.
    """
    hooks: list[str] = []
    for entry in cluster.juju.cli("show-status-log", "-n", "1000", unit).splitlines():
        if message in entry:
            break
        hooks += re.findall(r"running (\S+) hook", entry)
    ran = [line for line in _lines(cluster, unit) if f'ran "{hooks[-1]}" hook' in line]
    return _parse_time(ran[hooks.count(hooks[-1]) - 1], today)


def last_hook_at(cluster: Cluster, unit: str, today: float) -> float:
    """Return the Unix time at which a unit's last hook ended.

    `today` is any time on the same day. It supplies the date, because Juju's log has no dates.
    """
    ran = [line for line in _lines(cluster, unit) if re.search(r'ran "\S+" hook', line)]
    return _parse_time(ran[-1], today)


def _lines(cluster: Cluster, unit: str) -> list[str]:
    tag = f"unit-{unit.replace('/', '-')}:"
    lines = cluster.juju.cli("debug-log", "--limit", "0", "--utc", "--ms").splitlines()
    return [line for line in lines if line.startswith(tag)]


def _parse_time(line: str, today: float) -> float:
    match = re.search(r"(\d\d):(\d\d):(\d\d)\.(\d{3})", line)
    assert match
    day = datetime.datetime.fromtimestamp(today, datetime.UTC)
    hour, minute, second, ms = map(int, match.groups())
    return day.replace(hour=hour, minute=minute, second=second, microsecond=ms * 1000).timestamp()
