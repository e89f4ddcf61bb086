"""A test application on `db`. For each write, it connects with the settings of one unit."""

import json
import pathlib
import subprocess
import sys
import tempfile
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from integration.consistency import lab as labs

CHARMS = pathlib.Path(__file__).resolve().parents[2] / "support" / "charms"
NAME = "consumer"
COUNTS = "cat /var/lib/consumer/counts.json 2>/dev/null || echo {}"


def relate(lab: labs.Lab) -> None:
    """Deploy and relate the application unless it exists, and wait until it writes."""
    if NAME in lab.juju.status().apps:
        return
    with tempfile.TemporaryDirectory() as folder:
        target = pathlib.Path(folder, f"{NAME}.charm")
        argv = [sys.executable, str(CHARMS / "pack.py"), str(CHARMS / NAME), str(target)]
        subprocess.run(argv, check=True, timeout=60, capture_output=True)
        lab.juju.deploy(target, NAME)
    lab.juju.integrate(f"{NAME}:db", "etcd:db")
    lab.expect(f"{NAME} does not write within 180 s", lambda: counts(lab)["written"] > 20, 180)


def counts(lab: labs.Lab) -> dict[str, int]:
    """Return the numbers of successful writes and of rejected TLS handshakes."""
    stored = _read_counts(lab)
    return {key: stored.get(key, 0) for key in ("written", "refused")}


def _read_counts(lab: labs.Lab) -> dict[str, Any]:
    return json.loads(lab.cluster.shell(f"{NAME}/0", COUNTS))


def check(lab: labs.Lab, before: dict[str, int]) -> None:
    """Report a finding if a handshake was rejected since `before`, or if writes have stopped."""
    words = f"{NAME} has stopped writing"
    lab.expect(words, lambda: counts(lab)["written"] > before["written"] + 50, 60)
    refused = counts(lab)["refused"] - before["refused"]
    if refused:
        last = _read_counts(lab)["refusal"]
        lab.complain(f"{NAME} had {refused} rejected handshakes during the CA rotation: {last}")
