"""Turn a cluster's metrics over time into input for promtool, and check which alerts fire."""

import dataclasses
import pathlib
import subprocess

import yaml

from backup import archiver_status
from cluster.model.unit_record import Fault
from etcd.faults import check_reports, crashes
from keeper import metrics
from keeper.monitor import Reachability
from relations import cos
from support import keeper_config
from tls.deadline import Deadline

PROMTOOL = pathlib.Path(__file__).resolve().parents[3] / "build" / "prometheus" / "promtool"
TOPOLOGY = {"juju_model": "m", "juju_model_uuid": "12345678-9", "juju_application": "etcd"}
NOW = 1_795_000_000.0
BEFORE, MINUTES = 10, 60  # healthy minutes at the start, and the shortest run
VERSION = '# TYPE etcd_server_version gauge\netcd_server_version{{server_version="{}"}} 1\n'
LEADS = "# TYPE etcd_server_has_leader gauge\netcd_server_has_leader {}\n"


@dataclasses.dataclass(frozen=True)
class Scenario:
    """A scenario that starts after ten healthy minutes.

    Attributes:
        units: the number of units.
        dead: units whose machines die, so they are no longer scraped.
        stopped: units on which only etcd stops.
        cut_off: units that are partitioned from all others.
        certificate: a certificate's age and remaining lifetime, in days.
        called: the name of that certificate.
        joining: an extra unit is receiving the data, and its member does not respond yet.
        version: the etcd version.
        free: the free bytes on the data disk.
        fault: the fault that each unit's watchdog reports.
        task_problem: why a background task of each keeper keeps failing.
        paused: the charm is paused.
        deadline: the days until an expiry that needs the operator.
        overdue: the seconds by which the check of each member's data is overdue.
        crashed: the seconds since each crash of etcd.
    """

    units: int = 3
    dead: tuple[int, ...] = ()
    stopped: tuple[int, ...] = ()
    cut_off: tuple[int, ...] = ()
    certificate: tuple[float, float] = (0, 365)
    called: str = "peer"
    joining: bool = False
    version: str = "3.6.18"
    free: int = 1 << 34
    fault: Fault = Fault.NONE
    task_problem: str = ""
    paused: bool = False
    deadline: float = 40
    overdue: float = -600
    crashed: tuple[float, ...] = ()

    def pages(self, minute: int) -> dict[int, str]:
        """Return each unit's metrics page in this minute."""
        if minute < BEFORE:
            return {unit: Scenario(self.units).page(unit) for unit in range(self.units)}
        there = range(self.units + self.joining)
        return {unit: self.page(unit) for unit in there if unit not in self.dead}

    def page(self, unit: int) -> str:
        lived, left = (
            NOW + sign * days * 86400 for sign, days in zip((-1, 1), self.certificate, strict=True)
        )
        config = keeper_config.build(
            f"etcd/{unit}",
            units=self.units + self.joining,
            certificates={self.called: left},
            certificates_from={self.called: lived},
        )
        if unit in self.stopped or unit == self.units:
            reason = "unreachable" if unit in self.stopped else "joining"
            return metrics.render(
                config, keeper_config.status(), None, NOW, reason=reason, free=self.free
            )
        side = [unit] if unit in self.cut_off else self._others
        answers = {f"etcd-{n}": n in side for n in range(self.units)}
        silent = tuple(name for name, answered in answers.items() if not answered)
        sight = Reachability(answers, silent, self.units, len(side))
        text = LEADS.format(int(sight.quorum_margin >= 0)) + VERSION.format(self.version)
        seen = metrics.EtcdMetrics(
            text, self.units + self.joining, int(self.joining), {"NOSPACE": 0}
        )
        return metrics.render(
            config,
            keeper_config.status(),
            seen,
            NOW,
            sight=sight,
            free=self.free,
            faults=[self.fault],
            tasks={"fencing": self.task_problem},
            paused=self.paused,
            deadlines=[Deadline(NOW + self.deadline * 86400, "a CA", 'Run `juju "x"`')],
            check=check_reports.CheckReport(NOW - self.overdue, "/var/tmp is full"),
            crashed=[crashes.Crash(NOW - ago, f"cause {ago}") for ago in self.crashed],
        )

    @property
    def _others(self) -> list[int]:
        gone = {*self.dead, *self.stopped, *self.cut_off}
        return [unit for unit in range(self.units) if unit not in gone]


def series(scenario: Scenario | Grows | Archives, length: int) -> list[dict[str, str]]:
    """Return `length` minutes of a scenario as promtool input. A missing page leaves a gap."""
    found: dict[str, list[str]] = {}
    for minute in range(length):
        for unit, page in scenario.pages(minute).items():
            labels = ",".join(
                f'{key}="{value}"'
                for key, value in {**TOPOLOGY, "juju_unit": f"etcd/{unit}"}.items()
            )
            for line in ["up 1", *page.splitlines()]:
                if line.startswith("#"):
                    continue
                name, _, value = line.rpartition(" ")
                name, _, own = name.partition("{")
                key = f"{name}{{{labels}{',' + own if own else '}'}"
                values = found.setdefault(key, [])
                values += ["_"] * (minute - len(values)) + [value]
    return [{"series": key, "values": " ".join(values)} for key, values in found.items()]


def firing(folder: pathlib.Path, scenario, expected: set[str], *minutes: int) -> str:
    """Return promtool's errors unless exactly the expected alerts fire, otherwise ""."""
    (folder / "rules.yaml").write_text(yaml.safe_dump(cos.alert_rules(dict(TOPOLOGY), "etcd")))
    test = {
        "rule_files": ["rules.yaml"],
        "evaluation_interval": "1m",
        "tests": [
            {
                "interval": "1m",
                "input_series": series(scenario, max(MINUTES, max(minutes) + 1)),
                "promql_expr_test": [
                    {
                        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
                        "eval_time": f"{minute}m",
                        "exp_samples": [
                            {"labels": f'{{alertname="{name}"}}', "value": 1}
                            for name in sorted(expected)
                        ],
                    }
                    for minute in minutes
                ],
            }
        ],
    }
    (folder / "test.yaml").write_text(yaml.safe_dump(test))
    done = subprocess.run(
        [PROMTOOL, "test", "rules", "test.yaml"],
        cwd=folder, capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    return "" if done.returncode == 0 else done.stdout + done.stderr


@dataclasses.dataclass(frozen=True)
class Grows:
    """After ten minutes, four units are added to three and join one at a time.

    Attributes:
        every: the minutes that each join takes.
        joins: how many joins succeed. The next unit stays a learner.
    """

    every: int = 20
    joins: int = 4

    def pages(self, minute: int) -> dict[int, str]:
        """Return the metrics pages of the first three units in this minute."""
        added = minute >= BEFORE
        joined = min((minute - BEFORE) // self.every, self.joins) if added else 0
        learners = int(added and joined < 4)
        config = keeper_config.build(units=3 + 4 * added)
        text = LEADS.format(1) + VERSION.format("3.6.18")
        seen = metrics.EtcdMetrics(text, 3 + joined + learners, learners, {"NOSPACE": 0})
        return dict.fromkeys(range(3), metrics.render(config, keeper_config.status(), seen, NOW))


@dataclasses.dataclass(frozen=True)
class Archives:
    """One unit that archives changes from the start.

    Attributes:
        hours: the backup interval. Every backup is verified.
        idle: nothing is written after the first backup.
        leads: verification of the archive succeeds.
        every: seconds between uploads. Each reaches the secondary remote ten minutes later.
        takes: seconds that a backup takes. Backups do not overlap.
    """

    hours: int = 1
    idle: bool = False
    leads: bool = True
    every: float = 10.0
    takes: float = 0.0

    def pages(self, minute: int) -> dict[int, str]:
        """Return the metrics page in this minute."""
        now, between = NOW + 60 * minute, self.hours * 3600.0
        begun = now - (now - NOW) % max(between, self.takes)
        newest = NOW if self.idle else max(begun - self.takes, NOW)
        config = keeper_config.build(
            remote="remote", copy="copy", interval=between, archive_interval=self.every, units=1
        )
        status = keeper_config.healthy_status(
            now,
            interval=between,
            newest_at=newest,
            newest_seconds=self.takes,
            verified_at=newest,
            archive_since=now if newest == NOW else NOW,
            archive_verified_at=newest if self.leads and newest > NOW else 0.0,
            unchanged_at=now if self.idle else 0.0,
            copied_at=newest,
            changes_copied_at=now - 600 - (now - 600 - NOW) % self.every,
        )
        seen = metrics.EtcdMetrics(
            LEADS.format(1) + VERSION.format("3.6.18"), 1, 0, {"NOSPACE": 0}
        )
        archived = archiver_status.ArchiverStatus(at=now)
        return {0: metrics.render(config, status, seen, now, archived=archived)}
