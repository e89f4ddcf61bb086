"""A real etcd accepts every rendered option, including at its limits."""

import base64
import http.client
import json
import subprocess
import urllib.parse

import pytest

from etcd.client import https
from etcd.server import config as etcd_config
from values import etcd_options

NUMBERS = {
    "max_request_bytes": etcd_options.OPTIONS["max_request_bytes"].limits,
    "max_txn_ops": etcd_options.OPTIONS["max_txn_ops"].limits,
    "snapshot_count": etcd_options.OPTIONS["snapshot_count"].limits,
    "quota_bytes": etcd_options.OPTIONS["quota_bytes"].limits,
    "watch_progress": etcd_options.WATCH_PROGRESS_LIMITS,
}
LOW, HIGH = ({name: bounds[n] for name, bounds in NUMBERS.items()} for n in (0, 1))
LONGEST = etcd_options.MAX_HISTORY_SECONDS // 3600
MOST = {"auto_compaction_mode": "revision"}
MOST["auto_compaction_retention"] = str(etcd_options.MAX_REVISIONS)
LOG_LEVELS = list(etcd_options.LOG_LEVELS)
BOUNDS = {
    "low": {
        **LOW,
        "log_level": LOG_LEVELS[0],
        "heartbeat_ms": 10,
        "election_ms": 50,
    },
    "high": {
        **HIGH,
        "log_level": LOG_LEVELS[-1],
        "auto_compaction_retention": f"{LONGEST}h",
        "lease_checkpoints": True,
    },
    "hours": {
        "log_level": LOG_LEVELS[1],
        "auto_compaction_retention": str(LONGEST),
    },
    "revisions": MOST,
}


@pytest.mark.parametrize("bound", BOUNDS)
def test_etcd_starts_with_options_at_their_limits(cluster, bound):
    cluster.bootstrap(1, **BOUNDS[bound])


def test_idle_watch_gets_progress_notifications(cluster):
    cluster.bootstrap(1, watch_progress=1, gateway=True)
    node = cluster.nodes[0]
    at = urllib.parse.urlsplit(node.client_url)
    tls = https.context(cluster.tls.ca, cluster.tls.cert, cluster.tls.key)
    connection = http.client.HTTPSConnection(at.hostname, at.port, timeout=10, context=tls)
    wanted = {"key": base64.b64encode(b"nothing").decode(), "progress_notify": True}
    connection.request("POST", "/v3/watch", json.dumps({"create_request": wanted}))
    answers = connection.getresponse()
    created, noted = (json.loads(answers.readline())["result"] for _ in range(2))
    connection.close()
    assert created["created"] and "events" not in noted
    assert noted["header"]["revision"] == "1"


def test_etcd_knows_every_rendered_option(cluster, etcd):
    """etcd silently ignores unknown options in its configuration file."""
    lines = etcd_config.render(cluster.node(lease_checkpoints=True).config).splitlines()
    names = [line.partition(":")[0] for line in lines if line[:1].isalpha() and ":" in line]
    names = [name for name in names if not name.endswith("-transport-security")]
    assert len(names) > 15
    for name in (*names, "no-such-option"):
        command = [str(etcd / "etcd"), f"--{name}=1", "--version"]
        said = subprocess.run(command, capture_output=True, text=True, check=False).stderr
        assert ("not defined" in said) is (name == "no-such-option"), said
