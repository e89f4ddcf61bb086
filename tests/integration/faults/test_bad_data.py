"""A member's data is damaged while clients write, and the member rejoins with new data."""

from typing import TYPE_CHECKING

from cluster_under_test import Cluster, eventually

if TYPE_CHECKING:
    import pathlib

CURRENT = "/var/lib/etcd/current"

FLIP = """python3 - <<'END'
import pathlib
path = sorted(pathlib.Path("{current}/etcd/member/wal").glob("*.wal"))[-1]
with path.open("r+b") as file:
    file.seek({at})
    byte = file.read(1)
    file.seek({at})
    file.write(bytes([byte[0] ^ 255]))
END
"""


def joins(cluster: Cluster, unit: str) -> int:
    """Return how often the unit has rejoined. The limit is three times an hour."""
    return cluster.run("health", unit).results["repairs"].count(f"replaced the data of {unit}:")


def freshest(cluster: Cluster) -> str:
    """Return the unit that has rejoined least often."""
    return min(cluster.units(), key=lambda unit: joins(cluster, unit))


def await_kept(cluster: Cluster, unit: str, reason: str) -> None:
    """Wait until the unit has moved its data aside for this reason."""
    kept = "cat /var/lib/etcd/kept/*/kept.json"
    eventually(lambda: reason in cluster.shell(unit, kept, ok=False), timeout=240)


def check_rejoined(cluster: Cluster, unit: str, before: int, load) -> None:
    """Assert that the unit rejoined once as a new member, with no lost write and no alarm."""
    cluster.wait_healthy(3, timeout=300)
    cluster.check(3, load)
    assert cluster.status(unit)["header"]["member_id"] != before
    assert joins(cluster, unit) == 1


def test_member_rejoins_after_damaged_wal(cluster: Cluster, tmp_path: pathlib.Path):
    victim = freshest(cluster)
    before = cluster.status(victim)["header"]["member_id"]
    with cluster.writing(tmp_path) as load:
        eventually(lambda: len(load.writes) > 500)  # Each write adds at least 100 bytes of WAL.
        spoil = FLIP.format(current=CURRENT, at=16384)
        cluster.shell(victim, f"systemctl kill -s KILL etcd; {spoil}")
        await_kept(cluster, victim, "its write-ahead log is damaged")
    check_rejoined(cluster, victim, before, load)
