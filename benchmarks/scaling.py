"""How the time and the charm's own memory grow from the smallest database size to the largest."""

from typing import TYPE_CHECKING

from benchmarks import add_unit, restore_time
from benchmarks.support.figures import Figure, format_size
from benchmarks.support.shared_cluster import SharedBenchmark
from etcd.client.api import Client

if TYPE_CHECKING:
    from collections.abc import Iterator

    from benchmarks.support.shared_cluster import Cost, SharedCluster

# The time may grow this much faster than the database: 11 times the time for 10 times the size.
_TIME_GOAL = 1.1
_MEMORY_GOAL = 1.2
_DELETED_KEYS = [f"/deleted/{number}" for number in range(100)]


def measure(shared: SharedCluster) -> Iterator[Figure]:
    """Measure five operations at the smallest and the largest database size, and compare them."""
    smallest, largest = shared.sizes[0], shared.sizes[-1]
    if smallest == largest:
        raise ValueError("The benchmark `scaling` needs two sizes, such as --sizes=64,640")
    if shared.size not in (smallest, largest):
        return
    costs = shared.cached("scaling", lambda: _measure_operations(shared))
    if shared.size == smallest:
        return
    against, goal = f"at {format_size(smallest)}", round(_TIME_GOAL * largest / smallest, 1)
    for name, small in shared.results["scaling", smallest].items():
        large = costs[name]
        yield Figure(f"Time of `{name}`", large.seconds, small.seconds, goal, against=against)
        yield Figure(
            f"Memory of `{name}`", large.memory, small.memory, _MEMORY_GOAL, "MiB", against
        )


def _measure_operations(shared: SharedCluster) -> dict[str, Cost]:
    costs: dict[str, Cost] = {}
    with Client(shared.cluster.endpoints(), shared.tls, timeout=60) as client:
        revision = max(client.put(key, "value") for key in _DELETED_KEYS)
        backup_id, costs["create-backup"] = shared.create_backup()
        _, costs["verify-backup"] = shared.run_action("verify-backup", backup_id=backup_id)
        for key in _DELETED_KEYS:
            client.delete(key)
        _, costs["undelete"] = shared.run_action(
            "undelete", revision=revision, prefix="/deleted/", confirm=True
        )
        assert len(client.get_prefix("/deleted/")) == len(_DELETED_KEYS)
    costs["restore"] = restore_time.restore_from_file(shared)
    costs["add-unit"] = add_unit.add_and_remove_unit(shared)
    return costs


BENCHMARKS = (SharedBenchmark("scaling", "five operations on a growing database", measure),)
