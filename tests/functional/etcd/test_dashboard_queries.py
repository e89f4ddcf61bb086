"""What the dashboard shows for the metrics that keepers export, according to promtool."""

import dataclasses
import itertools
import math
import re
import subprocess

import pytest
import yaml
from alert_scenarios import BEFORE, LEADS, PROMTOOL, TOPOLOGY, Scenario, series

from backup.archiver_status import ArchiverStatus
from backup.standby.status import StandbyStatus
from cluster.model.unit_record import Fault
from keeper import metrics
from relations import cos
from support import keeper_config
from support.any_record import replace
from support.monitoring import (
    DASHBOARD,
    EVENTS,
    HEALTH,
    LOSS,
    PANELS,
    default_view,
    value_mappings,
)

pytestmark = pytest.mark.needs("promtool from apt")

END = 3 * BEFORE  # the minute at which the dashboard is read


def evaluate(folder, scenario, panel: dict, query: int = 0, minute: int = END) -> list[float]:
    """Return the values of a panel's query. promtool prints them when it expects none."""
    (folder / "rules.yaml").write_text(yaml.safe_dump(cos.alert_rules(dict(TOPOLOGY), "etcd")))
    check = {"expr": default_view(panel["targets"][query]), "eval_time": f"{minute}m"}
    test = {"input_series": series(scenario, minute + 1), "promql_expr_test": [check]}
    file = {"rule_files": ["rules.yaml"], "tests": [{"interval": "1m", **test}]}
    (folder / "test.yaml").write_text(yaml.safe_dump(file))
    command = [PROMTOOL, "test", "rules", folder / "test.yaml"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    if done.returncode == 0:
        return []
    _, found, got = (done.stdout + done.stderr).partition("got:")
    assert found, done.stdout + done.stderr
    return [float(value) for value in re.findall(r"\} ([-+\d.E]+)", got)]


@dataclasses.dataclass(frozen=True)
class Unit:
    """One unit with a backup from the first minute. promtool's clock starts at 0.

    Attributes:
        lag: the seconds by which the archive is behind, or None without an archive.
        archives_until: the last minute in which an archiver runs.
        restored: the minute at which the second generation starts.
        standby: the unit is a standby that is this many seconds behind.
    """

    lag: float | None = None
    archives_until: int = END
    restored: int = END + 1
    standby: float | None = None
    reason: str = "healthy"
    alarms: int = 0

    def pages(self, minute: int) -> dict[int, str]:
        now = 60.0 * minute
        config = keeper_config.build(
            remote="remote", interval=86400.0, archive_interval=10.0 * bool(self.lag), units=1
        )
        config = replace(config, generation=1 + (minute >= self.restored))
        status = keeper_config.healthy_status(now, newest_at=60.0, verified_at=60.0)
        status = replace(status, revision=8, newest_revision=5)
        if self.standby is not None:
            mirror = StandbyStatus(10.0, "backup", 5, now - self.standby)
            config = replace(config, interval=0.0)
            page = metrics.render(config, status, None, now, reason=self.reason, standby=mirror)
            return {0: page}
        archive = None
        if self.lag and minute <= self.archives_until:
            status = replace(status, checked_at=now)
            since = now - self.lag
            archive = ArchiverStatus(
                at=now, head=9, stored=7, stored_until=since, waiting_since=since
            )
        seen = metrics.EtcdMetrics(LEADS.format(1), 1, 0, {"NOSPACE": self.alarms})
        return {0: metrics.render(config, status, seen, now, reason=self.reason, archived=archive)}


@pytest.mark.parametrize(
    ("scenario", "text", "colour"),
    [
        *((Scenario(units), "Healthy", "green") for units in (1, 2, 3, 5)),
        (Scenario(joining=True), "Changing", "blue"),
        (Scenario(5, dead=(1,)), "Degraded", "yellow"),
        (Scenario(7, dead=(1, 2)), "Degraded", "yellow"),
        (Scenario(1, fault=Fault.DIVERGED), "Degraded", "yellow"),
        (Scenario(dead=(1,)), "One failure from an outage", "orange"),
        (Scenario(cut_off=(1,)), "One failure from an outage", "orange"),
        (Scenario(5, dead=(1, 2)), "One failure from an outage", "orange"),
        (Scenario(dead=(1, 2)), "Down", "red"),
        (Scenario(5, dead=(0, 1, 2)), "Down", "red"),
        (Scenario(dead=(0, 1, 2)), "Down", "red"),
        (Scenario(1, stopped=(0,)), "Down", "red"),
        (Scenario(1, free=1), "Needs attention", "yellow"),
        (Unit(reason="degraded"), "Degraded", "yellow"),
        (Unit(reason="backups"), "Needs attention", "yellow"),
        (Unit(alarms=1), "Rejects writes", "red"),
        (Unit(standby=20, reason="standby"), "Standby", "green"),
        (Unit(standby=900, reason="standby"), "Needs attention", "yellow"),
    ],
)
def test_health_has_a_colour_for_any_number_of_members(tmp_path, scenario, text, colour):
    (value,) = evaluate(tmp_path, scenario, HEALTH)
    assert value_mappings(HEALTH)[value] == {"text": text, "color": colour}


@pytest.mark.parametrize(
    ("unit", "seconds"),
    [
        (Unit(), 60 * (END - 1)),
        (Unit(lag=7), 7),
        (Unit(lag=7, archives_until=END - 1), 67),  # Another unit is about to take over.
        (Unit(lag=7, archives_until=BEFORE), 60 * (END - 1)),
        (Unit(standby=20), 20),
    ],
)
def test_loss_is_one_figure_that_counts_the_archive(tmp_path, unit, seconds):
    assert evaluate(tmp_path, unit, LOSS) == [seconds]


def test_everything_can_be_lost_without_a_backup(tmp_path):
    (value,) = evaluate(tmp_path, Unit(standby=math.inf), LOSS)
    assert value_mappings(LOSS)[value] == {"text": "Everything", "color": "red"}


def test_events_show_a_restore_and_an_alert(tmp_path):
    assert evaluate(tmp_path, Unit(), EVENTS) == []
    assert evaluate(tmp_path, Unit(restored=END - 9), EVENTS) == [600]
    assert evaluate(tmp_path, Unit(), EVENTS, -1) == []
    assert evaluate(tmp_path, Unit(alarms=1), EVENTS, -1) == [0]


@pytest.mark.parametrize(
    ("title", "unit", "value"),
    [
        ("Archive lag", Unit(lag=7), 7),
        ("Revisions in neither a backup nor the archive", Unit(lag=7), 2),
        ("Revisions in neither a backup nor the archive", Unit(), 3),
        ("Standby lag", Unit(standby=20), 20),
        ("Alarms", Unit(alarms=1), 1),
    ],
)
def test_panel_shows_its_subject(tmp_path, title, unit, value):
    assert evaluate(tmp_path, unit, PANELS[title]) == [value]


def test_database_has_its_own_axis():
    queries = [each["expr"] for each in PANELS["Database size"]["targets"]]
    assert all(re.fullmatch(r"etcd_mvcc_db_total_size_\w+\{[^}]+\}", each) for each in queries)


def test_panels_fill_the_grid_and_begin_with_the_three_questions():
    boxes = [each["gridPos"] for each in DASHBOARD["panels"]]
    cells = [
        cell
        for box in boxes
        for cell in itertools.product(
            range(box["x"], box["x"] + box["w"]), range(box["y"], box["y"] + box["h"])
        )
    ]
    assert sorted(cells) == list(itertools.product(range(24), range(len(cells) // 24)))
    assert [each for each in PANELS.values() if not each["gridPos"]["y"]] == [HEALTH, LOSS, EVENTS]


def test_every_query_is_valid(tmp_path):
    queries = [default_view(target) for each in PANELS.values() for target in each["targets"]]
    rules = [{"record": f"query{n}", "expr": each} for n, each in enumerate(queries)]
    path = tmp_path / "rules.yaml"
    path.write_text(yaml.safe_dump({"groups": [{"name": "dashboard", "rules": rules}]}))
    subprocess.run([PROMTOOL, "check", "rules", path], check=True, timeout=60)
