"""A real Prometheus and a real Alertmanager on loopback, and the dashboard as Grafana reads it."""

from __future__ import annotations

import contextlib
import http.server
import json
import pathlib
import shutil
import subprocess
import threading
import time
import urllib.error
import urllib.parse
import urllib.request

import pytest
import yaml

from etcd.server import temporary
from relations import cos

PROMETHEUS = pathlib.Path(__file__).parents[2] / "build" / "prometheus" / "prometheus"
DASHBOARD = json.loads(cos.dashboard())
PANELS = {each["title"]: each for each in DASHBOARD["panels"] if each["type"] != "row"}
HEALTH, LOSS, EVENTS = list(PANELS.values())[:3]


def default_view(target: dict) -> str:
    """Return a panel's query as Grafana sends it while every variable is `All`."""
    query = target["expr"]
    for variable in DASHBOARD["templating"]["list"][1:]:
        assert variable["current"]["value"] == "$__all"
        query = query.replace(f"${variable['name']}", variable["allValue"])
    return query


def value_mappings(panel: dict) -> dict[float, dict[str, str]]:
    """Return the text and the colour that a panel shows in place of each value."""
    (mapping,) = panel["fieldConfig"]["defaults"]["mappings"]
    return {float(value): shown for value, shown in mapping["options"].items()}


class Prometheus:
    def __init__(self):
        self.address = f"127.0.0.1:{temporary.free_ports(1)[0]}"

    def get(self, path: str) -> dict:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{self.address}/api/v1/{path}", timeout=60) as reply:
            return json.load(reply)["data"]

    def query(self, expression: str) -> list[dict]:
        return self.get(f"query?query={urllib.parse.quote(expression)}")["result"]

    def values(self, expression: str, label: str) -> dict[str, float]:
        """Return the value of each series, by one of its labels."""
        return {each["metric"][label]: float(each["value"][1]) for each in self.query(expression)}

    def is_ready(self) -> bool:
        try:
            return bool(self.query("vector(1)"))
        except urllib.error.HTTPError as error:  # It responds with 503 while it starts.
            error.close()
        except OSError:
            pass
        return False


@contextlib.contextmanager
def running(config: pathlib.Path):
    """Yield a Prometheus. Its data stays in the folder `db`, beside its configuration."""
    server = Prometheus()
    flags = [f"--config.file={config}", f"--web.listen-address={server.address}"]
    flags += [f"--storage.tsdb.path={config.parent}/db", "--rules.alert.resend-delay=1s"]
    with _process(PROMETHEUS, *flags):
        wait_for(server.is_ready)
        yield server


@contextlib.contextmanager
def alertmanager(config: pathlib.Path):
    """Add an Alertmanager to a Prometheus's configuration. Yield the alerts that it sends."""
    if not (program := shutil.which("prometheus-alertmanager")):
        pytest.skip("needs the apt package prometheus-alertmanager")
    alerts: list[dict] = []

    class Webhook(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            alerts.extend(json.loads(body)["alerts"])
            self.send_response(200)
            self.end_headers()

    address = f"127.0.0.1:{temporary.free_ports(1)[0]}"
    alerting = {"alertmanagers": [{"static_configs": [{"targets": [address]}]}]}
    config.write_text(config.read_text() + yaml.safe_dump({"alerting": alerting}))
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Webhook) as receiver:
        webhook = {"url": f"http://127.0.0.1:{receiver.server_port}"}
        settings = {
            "route": {"receiver": "test", "group_by": ["alertname"], "group_wait": "0s"},
            "receivers": [{"name": "test", "webhook_configs": [webhook]}],
        }
        file = config.with_name("alertmanager.yml")
        file.write_text(yaml.safe_dump(settings))
        flags = [f"--config.file={file}", f"--storage.path={file.parent}/alerts"]
        flags += [f"--web.listen-address={address}", "--cluster.listen-address="]
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        try:
            with _process(program, *flags):
                yield alerts
        finally:
            receiver.shutdown()


def wait_for(check, timeout: float = 120) -> None:
    deadline = time.monotonic() + timeout
    while not check():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.2)


@contextlib.contextmanager
def _process(*command):
    with subprocess.Popen(command, env={}) as process:
        try:
            yield
        finally:
            process.terminate()
