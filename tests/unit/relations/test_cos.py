"""The `cos-agent` relation, and the metrics and actions that its alert rules refer to."""

from __future__ import annotations

import base64
import json
import lzma
import pathlib
import re

import pytest
import yaml
from ops import testing

from keeper import metrics
from keeper.monitor import Reachability
from relations import cos
from support import keeper_config
from tls.deadline import Deadline

ROOT = pathlib.Path(__file__).parents[3]
TOPOLOGY = {"juju_model": "m", "juju_model_uuid": "12345678-9", "juju_application": "etcd"}


@pytest.fixture
def agent() -> testing.Relation:
    return testing.Relation("cos-agent")


def published(juju, relation) -> dict:
    return json.loads(juju.bag(relation)["config"])


def test_agent_gets_job_rules_and_dashboard(juju, agent):
    with juju.hook(testing.State(relations={agent})) as charm:
        cos.Cos(charm).publish(2381, b"CA")
    found = published(juju, agent)
    assert set(found) == {
        "metrics_alert_rules",
        "log_alert_rules",
        "dashboards",
        "metrics_scrape_jobs",
        "log_slots",
    }
    (job,) = found["metrics_scrape_jobs"]
    assert job["scheme"] == "https"
    assert job["metrics_path"] == "/metrics"
    assert job["tls_config"] == {"ca": "CA"}
    assert job["static_configs"] == [{"targets": ["127.0.0.1:2381"]}]
    raw = lzma.decompress(base64.b64decode(found["dashboards"][0]))
    assert json.loads(raw)["title"] == "etcd"


def test_publish_is_idempotent(juju, agent):
    with juju.hook(testing.State(relations={agent})) as charm:
        cos.Cos(charm).publish(2381, b"CA")
    first = juju.bag(agent)
    with juju.hook(juju.out) as charm:
        cos.Cos(charm).publish(2381, b"CA")
    assert juju.bag(agent) == first


def test_rules_are_published_before_metrics_are_served(juju, agent):
    """An agent takes the whole application's rules from any one unit."""
    with juju.hook(testing.State(relations={agent})) as charm:
        cos.Cos(charm).publish(2381, b"CA", served=False)
    found = published(juju, agent)
    assert found["metrics_scrape_jobs"] == []
    assert found["metrics_alert_rules"]["groups"]


def test_disabled_metrics_publish_no_job_or_rules(juju, agent):
    with juju.hook(testing.State(relations={agent})) as charm:
        cos.Cos(charm).publish(0, b"")
    found = published(juju, agent)
    assert found["metrics_scrape_jobs"] == []
    assert found["metrics_alert_rules"] == {}, "the alert for missing metrics would always fire"


def test_publish_without_agent_does_nothing(juju):
    with juju.hook(testing.State()) as charm:
        cos.Cos(charm).publish(2381, b"CA")
        assert not cos.Cos(charm).related


def rules() -> list[dict]:
    groups = cos.alert_rules(TOPOLOGY, "etcd")["groups"]
    assert len({group["name"] for group in groups}) == len(groups)
    return [rule for group in groups for rule in group["rules"]]


def test_rules_select_only_this_application():
    matchers = 'juju_model="m",juju_model_uuid="12345678-9",juju_application="etcd"'
    for rule in rules():
        selectors = re.findall(r"\w+\{([^}]*)\}", rule["expr"])
        assert selectors
        assert all(matchers in selector for selector in selectors)
        assert rule["labels"].items() >= {**TOPOLOGY, "juju_charm": "etcd"}.items()
        assert rule["labels"]["severity"] in ("info", "warning", "critical")
        assert set(rule["annotations"]) == {"summary", "description", "runbook"}


def test_rules_and_dashboard_use_real_metrics():
    config = keeper_config.build(interval=60.0, copy="x", certificates={"peer": 1.0})
    status = keeper_config.status(error="x", verification_error="y")
    seen = metrics.EtcdMetrics(
        'etcd_server_version{server_version="3.5.16"} 1', 1, 0, {"NOSPACE": 0}
    )
    sight = Reachability({"etcd-0": True}, (), 1, 1)
    page = metrics.render(
        config,
        status,
        seen,
        2.0,
        sight=sight,
        reason="healthy",
        free=1,
        deadlines=[Deadline(0, "", "")],
    )
    known = set(re.findall(r"^# TYPE (\w+)", page, re.MULTILINE))
    texts = [rule["expr"] for rule in rules()]
    texts.append(cos.dashboard())
    named = {name for text in texts for name in re.findall(r"etcd_(?:charm|backup)_\w+", text)}
    assert named
    assert named <= known


def test_rules_suggest_only_existing_actions():
    actions = set(yaml.safe_load((ROOT / "actions.yaml").read_text()))
    advised = {
        name
        for rule in rules()
        for text in rule["annotations"].values()
        for name in re.findall(r"juju run \{\{[^}]+\}\}\S* ([a-z-]+)", text)
    }
    assert advised
    assert advised <= actions


def test_rules_format_their_durations():
    for rule in rules():
        for text in rule["annotations"].values():
            assert not re.search(r"\{\{ \$value \}\} (s|days)\b", text), rule["alert"]


def test_dashboard_has_the_fields_that_grafana_requires():
    content = json.loads(cos.dashboard())
    rows = [each for each in content["panels"] if each["type"] == "row"]
    assert content["annotations"] == {"list": []}
    assert rows and all(each["collapsed"] is False and each["panels"] == [] for each in rows)
