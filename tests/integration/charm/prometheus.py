"""A real Prometheus on loopback, which scrapes applications with the files that they issue."""

from __future__ import annotations

import contextlib
import json
import pathlib
import subprocess
import urllib.parse
import urllib.request

import yaml
from cluster_under_test import Cluster, eventually

from etcd.server import temporary

PROGRAM = pathlib.Path(__file__).parents[3] / "build" / "prometheus" / "prometheus"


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
        with contextlib.suppress(OSError):
            return bool(self.query("up"))
        return False


@contextlib.contextmanager
def running(config: pathlib.Path):
    server = Prometheus()
    flags = [f"--config.file={config}", f"--web.listen-address={server.address}"]
    with subprocess.Popen([PROGRAM, *flags, f"--storage.tsdb.path={config.parent}/db"]) as process:
        try:
            eventually(server.is_ready)
            yield server
        finally:
            process.terminate()


def configure(folder: pathlib.Path, *clusters: Cluster) -> pathlib.Path:
    """Merge the configurations of several applications, and return the file's path."""
    merged = {"global": {"evaluation_interval": "15s"}, "rule_files": [], "scrape_configs": []}
    for cluster in clusters:
        (folder / cluster.app).mkdir()
        files = cluster.credentials(folder / cluster.app, "prometheus", metrics=True)
        text = (files / "prometheus.yml").read_text()
        for file in files.iterdir():
            text = text.replace(f" {file.name}", f" {file}")
        for key, entries in yaml.safe_load(text).items():
            merged[key] += entries
    (folder / "prometheus.yml").write_text(yaml.safe_dump(merged))
    return folder / "prometheus.yml"
