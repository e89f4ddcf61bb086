"""Issues the certificate and the configuration files for a Prometheus outside Juju."""

from __future__ import annotations

import json
import time
import urllib.parse
from typing import TYPE_CHECKING

import yaml

from hook.certificates import operator_clients
from relations import cos
from tls import client_archive, scrapers
from tls.ca import CA, KeyType
from tls.client_archive import BundleError

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Mapping

    from hook.context.unit import Node
    from tls.issued import IssuedCertificate

PATH = client_archive.SCRAPER_PATH
_README = """\
Files for a Prometheus that monitors an etcd cluster. Keep client.key secret. It can read the
metrics, but no keys or values.

- prometheus.yml: a complete configuration. Its paths are relative to this directory.
- targets.json: the address and the labels of each unit
- alerts.yml: the alert rules
- dashboard.json: a dashboard for Grafana
- ca.crt, client.crt, client.key: the TLS files

To try it, run: prometheus --config.file=prometheus.yml
"""


def issue(
    node: Node, name: str, days: int, key_type: str, inherited_ca: CA | None = None
) -> tuple[pathlib.Path, IssuedCertificate]:
    """On the leader, issue a certificate and pack it. Return the tarball's path and the record.

    Raises:
        BundleError: metrics are off, there is no cluster, or there are too many certificates.
    """
    port = node.settings.metrics_port
    ca = operator_clients.server_ca(node, inherited_ca)
    known = operator_clients.scraper_certificates(node)
    if not port:
        raise BundleError(
            "Metrics are off. No certificate was issued. Run `juju config "
            f"{node.application} metrics-port=2381`"
        )
    if not ca or not node.runs("publish_monitoring"):
        raise BundleError("There is no cluster yet. Wait until it is healthy, then try again")
    if len(known) >= scrapers.MAX_CERTIFICATES:
        raise BundleError(
            f"There are already {len(known)} certificates for metrics. No certificate was issued. "
            "Revoke those that are not in use with revoke-client-certificate"
        )
    pair = scrapers.create(name, days, KeyType(key_type))
    application, model, model_uuid = node.peers.identity
    topology = {
        "juju_model": model,
        "juju_model_uuid": model_uuid,
        "juju_application": application,
    }
    urls = {u.name: u.client_url for u in node.peers.units() if u.alive and u.client_url}
    texts = render_files(topology, urls, port)
    contents = {name: (text.encode(), 0o644) for name, text in texts.items()}
    contents |= {"ca.crt": (ca, 0o644), "client.crt": (pair.cert, 0o644)}
    contents["client.key"] = (pair.key, 0o600)
    path = client_archive.write_tarball(client_archive.pack(contents), PATH)
    listed = operator_clients.scraper_certificates(node, expired=True)
    node.peers.set_scrapers(b"".join([*listed.values(), pair.cert]).decode())
    (record,) = scrapers.read(pair.cert.decode(), (), time.time())
    return path, record


def render_files(topology: dict[str, str], urls: Mapping[str, str], port: int) -> dict[str, str]:
    """Return the text of each file that is not a certificate or a key.

    `topology` has the labels that identify the application in the alert rules and the dashboard.
    `urls` has each unit's client URL, and `port` is the metrics port.
    """
    hosts = {
        unit: urllib.parse.urlsplit(url).netloc.rpartition(":")[0] for unit, url in urls.items()
    }
    targets = [
        {"targets": [f"{host}:{port}"], "labels": {**topology, "juju_unit": unit}}
        for unit, host in sorted(hosts.items())
    ]
    job = {
        "job_name": f"{topology['juju_model']}_{topology['juju_application']}",
        "scheme": "https",
        "scrape_interval": "15s",
        "tls_config": {"ca_file": "ca.crt", "cert_file": "client.crt", "key_file": "client.key"},
        "file_sd_configs": [{"files": ["targets.json"]}],
    }
    config = {"rule_files": ["alerts.yml"], "scrape_configs": [job]}
    return {
        "README": _README,
        "prometheus.yml": yaml.safe_dump(config, sort_keys=False),
        "targets.json": json.dumps(targets, indent=2) + "\n",
        "alerts.yml": yaml.safe_dump(cos.alert_rules(topology, "etcd"), sort_keys=False),
        "dashboard.json": cos.dashboard(),
    }
