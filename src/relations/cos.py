"""The provider side of the `cos-agent` relation (interface cos_agent).

The observability agent is a subordinate charm on the same machine. It reads one key of this unit's
databag. That key holds Prometheus scrape jobs, alert rules and Grafana dashboards. The dashboards
are compressed with LZMA and encoded as base64.
"""

from __future__ import annotations

import base64
import json
import lzma
import pathlib
from typing import Any

import yaml

from backup import keeper_files
from relations import liveness

ENDPOINT = "cos-agent"
KEY = "config"
_FILES = pathlib.Path(__file__).resolve().parent.parent / "cos"
_SOURCE = {"type": "prometheus", "uid": "${prometheusds}"}
_GRID_WIDTH = 24  # columns of a Grafana dashboard
_PANEL_SIZE = {"w": 8, "h": 8}


class Cos(liveness.Endpoint):
    """Typed access to all relations on the `cos-agent` endpoint."""

    NAME = ENDPOINT

    def publish(self, port: int, ca: bytes, *, served: bool = True) -> None:
        """Publish the monitoring configuration to every agent.

        Args:
            port: the metrics port of the charm's etcd-keeper service, or 0 if metrics are off.
            ca: the PEM bundle that verifies the certificate on that port.
            served: whether this unit serves metrics yet. Alert rules are published either way,
                because an agent takes the application's rules from any one unit.
        """
        for relation in self._relations:
            text = json.dumps(self._config(port, ca.decode(), served), sort_keys=True)
            liveness.write(relation.data[self._charm.unit], {KEY: text})

    def _config(self, port: int, ca: str, served: bool) -> dict[str, Any]:
        model = self._charm.model
        topology = {
            "juju_model": model.name,
            "juju_model_uuid": model.uuid,
            "juju_application": self._charm.app.name,
        }
        wanted = bool(port and ca)
        job = scrape_job(f"{self._charm.app.name}_0_etcd", port, ca)
        return {
            "metrics_alert_rules": alert_rules(topology, self._charm.meta.name) if wanted else {},
            "log_alert_rules": {},
            "dashboards": [base64.b64encode(lzma.compress(dashboard().encode())).decode()],
            "metrics_scrape_jobs": [job] if wanted and served else [],
            "log_slots": [],
        }


def scrape_job(name: str, port: int, ca: str) -> dict[str, Any]:
    """Return one entry of Prometheus's `scrape_configs`.

    The entry contains the CA as text, because the agent may lack permission to read the CA file.
    """
    return {
        "job_name": name,
        "metrics_path": keeper_files.METRICS_PATH,
        "scheme": "https",
        "tls_config": {"ca": ca},
        "static_configs": [{"targets": [f"{keeper_files.METRICS_HOST}:{port}"]}],
    }


def alert_rules(topology: dict[str, str], charm: str) -> dict[str, Any]:
    """Return the alert rules for the application that the labels in `topology` identify.

    Each alert carries the text of its runbook, which `scripts/reference.py` copies from the
    manual. Unlike a link, the text needs no network and always matches this charm revision.
    """
    matchers = ",".join(f'{key}="{value}"' for key, value in topology.items())
    text = (_FILES / "alerts.yaml").read_text()
    rules: dict[str, Any] = yaml.safe_load(text)
    runbooks = json.loads((_FILES / "runbooks.json").read_text())
    prefix = "_".join(
        [topology["juju_model"], topology["juju_model_uuid"][:8], topology["juju_application"]]
    )
    for group in rules["groups"]:
        group["name"] = f"{prefix}_{group['name']}_alerts"
        for rule in group["rules"]:
            rule["expr"] = rule["expr"].replace("%%juju_topology%%", matchers)
            rule["labels"] |= topology | {"juju_charm": charm}
            rule["annotations"]["runbook"] = runbooks[rule["alert"]]
    return rules


def dashboard() -> str:
    """Return the Grafana dashboard as JSON. `dashboard.yaml` explains its short form."""
    text = (_FILES / "dashboard.yaml").read_text()
    text = text.replace("%app", "juju_model, juju_application").replace(
        "%chosen", 'juju_model=~"$juju_model",juju_application=~"$juju_application"'
    )
    content = yaml.safe_load(text)
    x = y = bottom = 0
    for number, panel in enumerate(content["panels"], 1):
        size = panel.get("gridPos", _PANEL_SIZE)
        if x + size["w"] > _GRID_WIDTH:
            x, y = 0, bottom
        panel |= {"id": number, "gridPos": {**size, "x": x, "y": y}}
        x, bottom = x + size["w"], max(bottom, y + size["h"])
        if panel.setdefault("type", "timeseries") == "row":
            panel |= {"collapsed": False, "panels": []}  # Grafana's schema requires both.
        else:
            _expand_panel(panel)
    return json.dumps(content)


def _expand_panel(panel: dict[str, Any]) -> None:
    panel["datasource"] = _SOURCE
    panel["fieldConfig"] = {"defaults": {"min": 0, **panel.pop("field")}, "overrides": []}
    panel["targets"] = [
        {
            "refId": chr(ord("A") + number),
            "expr": query,
            "legendFormat": "{{juju_model}} " + legend,
            "instant": panel["type"] == "stat",
        }
        for number, (legend, query) in enumerate(panel.pop("queries").items())
    ]
