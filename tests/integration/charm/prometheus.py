"""Configure a Prometheus to scrape applications with the files that they issue."""

import pathlib

import yaml
from cluster_under_test import Cluster


def configure(folder: pathlib.Path, *clusters: Cluster, every: str = "15s") -> pathlib.Path:
    """Merge the configurations of several applications, and return the file's path."""
    merged = {"global": {"evaluation_interval": every}, "rule_files": [], "scrape_configs": []}
    for cluster in clusters:
        (folder / cluster.app).mkdir()
        files = cluster.credentials(folder / cluster.app, "prometheus", metrics=True)
        text = (files / "prometheus.yml").read_text().replace(": 15s", f": {every}")
        for file in files.iterdir():
            text = text.replace(f" {file.name}", f" {file}")
        for key, entries in yaml.safe_load(text).items():
            merged[key] += entries
    (folder / "prometheus.yml").write_text(yaml.safe_dump(merged))
    return folder / "prometheus.yml"
