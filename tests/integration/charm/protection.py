"""Check what `health` and the export say about the backups, as an operator would."""

import json
import re

from cluster_under_test import Cluster, eventually
from stored_backups import read_revision

PROMPT = 30  # seconds of writes at risk, with an `archive-interval` of 2 s on a busy host


def read_risk(cluster: Cluster, unit: str) -> str:
    """Return the line of `health` on the writes at risk."""
    lines = cluster.shell(unit, "etcd-admin health", ok=False).splitlines()
    return next(each for each in lines if each.startswith("at risk"))


def write_and_await_promise(cluster: Cluster, key: str, *units: str) -> int:
    """Write a key, and wait until the remote has it and `health` says so. Return its revision."""
    cluster.put(key, "written")
    revision = read_revision(cluster)

    def is_prompt(unit: str) -> bool:
        print(risk := read_risk(cluster, unit))
        found = re.search(r"at most the last (\d+) s of writes$", risk)
        return bool(found) and int(found[1]) < PROMPT

    def is_stored() -> bool:
        return key in cluster.shell(cluster.leader(), "etcd-admin history /")

    eventually(is_stored, 40, every=3)
    for unit in units or [cluster.leader()]:
        eventually(lambda unit=unit: is_prompt(unit), 20, every=3)
    return revision


def read_advisories(cluster: Cluster) -> str:
    """Return the leader's advisories, even if the cluster is unhealthy."""
    lines = cluster.shell(cluster.leader(), "etcd-admin health", ok=False).splitlines()
    return "\n".join(each for each in lines if each.startswith("attention"))


def await_advisory(cluster: Cluster, words: str, *, is_shown: bool = True) -> None:
    """Wait until `health` on the leader has these words, or no longer has them."""
    try:
        eventually(lambda: (words in read_advisories(cluster)) == is_shown, 30, every=3)
    except AssertionError as error:
        raise AssertionError(f"{words!r} in {read_advisories(cluster)}") from error


def save_export(cluster: Cluster) -> dict[str, str]:
    """Run `export-credentials`, and return the content for a secret in `standby-of`."""
    results = cluster.run("export-credentials").results
    shown = cluster.juju.cli("show-secret", results["secret-id"], "--reveal")
    if "fingerprint" in results:  # Releases up to 2.1 have none.
        cluster.run("export-credentials", saved=results["fingerprint"])
    return {"export": shown}


def list_backups(cluster: Cluster) -> list[dict]:
    """Return the records of `list-backups`."""
    return json.loads(cluster.run("list-backups", format="json").results.get("backups", "[]"))
