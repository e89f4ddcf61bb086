"""The messages that a real Alertmanager sends for the charm's alerts."""

import pathlib
import re

import pytest
import yaml

from hook.certificates import scraper_clients
from support import monitoring

pytestmark = [pytest.mark.needs("promtool from apt"), pytest.mark.slow]

DOCS = pathlib.Path(__file__).parents[3] / "docs"
TOPOLOGY = {"juju_model": "m", "juju_model_uuid": "12345678-9", "juju_application": "etcd"}


def test_every_message_has_its_runbook(tmp_path):
    """Every rule of the tarball is made to fire at once. Its annotations are unchanged."""
    issued = yaml.safe_load(scraper_clients.render_files(TOPOLOGY, {}, 2381)["alerts.yml"])
    rules = [rule for group in issued["groups"] for rule in group["rules"]]
    for rule in rules:
        rule |= {"expr": "vector(1)", "for": "0s"}
    (tmp_path / "alerts.yml").write_text(yaml.safe_dump(issued))
    config = tmp_path / "prometheus.yml"
    config.write_text("global: {evaluation_interval: 1s}\nrule_files: [alerts.yml]\n")
    with monitoring.alertmanager(config) as alerts, monitoring.running(config):
        monitoring.wait_for(lambda: len(alerts) >= len(rules))

    messages = {each["labels"]["alertname"]: each["annotations"] for each in alerts}
    assert messages.keys() == {rule["alert"] for rule in rules}
    page = (DOCS / "troubleshooting/alerts.md").read_text()
    for name, message in messages.items():
        assert "error expanding template" not in str(message), name
        section = page.partition(f"### {name}\n")[2].partition("\n##")[0]
        passages = re.split(r"\[|\]\([^)]+\)|<!--.*?-->", section)
        assert section and all(each.strip() in message["runbook"] for each in passages), name
        for path in re.findall(r"\(manual: ([^#)]+)", message["runbook"]):
            assert (DOCS / path).is_file(), name
