"""Safety checks of manual defragmentation and alarm disarming."""

from __future__ import annotations

import dataclasses
import types

import pytest

import errors
from cluster.model.view import Alarm, Member
from etcd.admin import compact_defrag, defrag_request, membership
from etcd.client import responses
from etcd.client.comparison import Comparison
from support.any_record import replace

MiB = 1 << 20


@dataclasses.dataclass
class FakeCluster:
    """A client of three members. Only the first has a large database.

    Attributes:
        size: the bytes of that database's file.
        in_use: the bytes in use in that file.
        quota: the members' quota in bytes.
        armed: the kinds of the active alarms.
        serves_metrics: whether the members serve their metrics.
        last_serves: whether the last member serves reads.
        last_is_busy: whether the last member is being defragmented.
        defragmented: the endpoints that were defragmented, in order.
    """

    size: int = 60 * MiB
    in_use: int = 20 * MiB
    quota: int = 100 * MiB
    armed: tuple[str, ...] = ()
    serves_metrics: bool = True
    last_serves: bool = True
    last_is_busy: bool = False
    defragmented: list[str] = dataclasses.field(default_factory=list[str])

    def observe(self) -> responses.Membership:
        found = (
            Member(
                number, f"etcd-{number}", (), (f"https://{number}:2379",),
                healthy=number < 2 or self.last_serves, size=MiB if number else self.size,
            )
            for number in range(3)
        )  # fmt: skip
        return responses.Membership(tuple(found), 7, 1, self.alarms())

    def grant(self, ttl: int, lease: int) -> int:
        return lease

    def avoid(self, endpoint: str) -> None:
        pass

    def revoke(self, lease: int) -> None:
        pass

    def status(self, endpoint: str) -> types.SimpleNamespace:
        first = endpoint == "https://0:2379"
        size, in_use = (self.size, self.in_use) if first else (MiB, MiB)
        return types.SimpleNamespace(db_size=size, db_in_use=in_use)

    def metrics(self, endpoint: str, timeout: float = 0.0) -> str:
        if endpoint == "https://2:2379" and self.last_is_busy:
            return "etcd_disk_defrag_inflight 1\n"
        if not self.serves_metrics:
            raise errors.UnreachableError("connection refused")
        return f"# TYPE x gauge\netcd_server_quota_backend_bytes {self.quota:.9e}\nother 1\n"

    def health(self, endpoint: str) -> float:
        return 0.0

    def defragment(self, endpoint: str, timeout: float) -> None:
        self.defragmented.append(endpoint)

    def alarms(self) -> tuple[Alarm, ...]:
        return tuple(Alarm(0, kind) for kind in self.armed)

    def disarm(self) -> int:
        count, self.armed = len(self.armed), ()
        return count


@pytest.mark.parametrize(("size", "max_request"), [(99 * MiB, MiB), (91 * MiB, 10 * MiB)])
def test_disarm_rejects_a_full_database(size, max_request):
    """Otherwise the next large write would raise the alarm again."""
    cluster = FakeCluster(size, armed=("NOSPACE",))
    with pytest.raises(membership.OperatorError) as refused:
        compact_defrag.disarm(cluster, max_request)  # pyright: ignore[reportArgumentType]
    assert all(part in str(refused.value) for part in ("etcd-0", "`compact`", "`defrag`"))
    assert cluster.armed == ("NOSPACE",)


@pytest.mark.parametrize(
    "cluster",
    [
        FakeCluster(armed=("NOSPACE",)),
        FakeCluster(100 * MiB, quota=200 * MiB, armed=("NOSPACE",)),
        FakeCluster(100 * MiB, armed=("CORRUPT",)),
        FakeCluster(100 * MiB, armed=("NOSPACE",), serves_metrics=False),
    ],
    ids=["room", "raised", "corrupt", "unreachable"],
)
def test_disarm_succeeds_unless_database_is_known_to_be_full(cluster: FakeCluster):
    assert compact_defrag.disarm(cluster, MiB) == 1  # pyright: ignore[reportArgumentType]
    assert not cluster.armed


@pytest.mark.parametrize(
    ("free", "room"),
    [({"etcd-0": 83 * MiB}, False), ({"etcd-0": 84 * MiB}, True), ({"etcd-9": 0}, True)],
)
def test_defrag_needs_space_for_a_copy(free: dict[str, int], room: bool):
    """etcd exits if its disk becomes full."""
    cluster = FakeCluster()
    if room:
        assert len(compact_defrag.defragment(cluster, free=free)) == 3  # pyright: ignore[reportArgumentType]
        return
    with pytest.raises(membership.OperatorError) as refused:
        compact_defrag.defragment(cluster, free=free)  # pyright: ignore[reportArgumentType]
    assert all(part in str(refused.value) for part in ("etcd-0", "85 MiB", "83 MiB"))
    assert not cluster.defragmented
    assert compact_defrag.defragment(cluster, "etcd-1", free=free)  # pyright: ignore[reportArgumentType]


@pytest.mark.parametrize(
    ("cluster", "stage", "warns"),
    [
        (FakeCluster(), "declined", False),
        (FakeCluster(in_use=40 * MiB), "done", False),
        (FakeCluster(in_use=40 * MiB), "declined", True),
        (FakeCluster(in_use=40 * MiB, armed=("NOSPACE",)), "done", True),
    ],
)
def test_defrag_warns_if_it_blocked_clients(monkeypatch, cluster, stage, warns):
    monkeypatch.setattr(
        defrag_request, "send", lambda *_: (defrag_request.DefragStage(stage), "why")
    )
    warning = compact_defrag.describe_blocking(compact_defrag.defragment(cluster))
    assert ("etcd-0" in warning) == warns and "etcd-1" not in warning


def test_defrag_skips_a_dead_member_under_nospace():
    cluster, said = FakeCluster(armed=("NOSPACE",), last_serves=False), list[str]()
    done = compact_defrag.defragment(cluster, say=said.append)  # pyright: ignore[reportArgumentType]
    assert [each.member.name for each in done] == ["etcd-0", "etcd-1"]
    assert "etcd-2" in said[0]


@pytest.mark.parametrize(
    ("cluster", "which"),
    [
        (FakeCluster(last_serves=False), ""),
        (FakeCluster(armed=("NOSPACE",), last_serves=False, last_is_busy=True), ""),
        (FakeCluster(armed=("NOSPACE",), last_serves=False), "etcd-2"),
    ],
    ids=["no alarm", "being defragmented", "asked for"],
)
def test_defrag_rejects_an_unhealthy_member(cluster: FakeCluster, which: str):
    with pytest.raises(membership.OperatorError, match="etcd-2"):
        compact_defrag.defragment(cluster, which)  # pyright: ignore[reportArgumentType]
    assert not cluster.defragmented


@pytest.mark.parametrize("alarm", [(), ("NOSPACE",)])
@pytest.mark.parametrize("sign", ["diverged", "corrupt", "disputed"])
def test_defrag_rejects_members_with_different_data(monkeypatch, sign, alarm):
    """The clients of a busy member move to the others, and would read the wrong data there."""
    cluster = FakeCluster(armed=alarm)
    found = cluster.observe()
    if sign == "disputed":
        conflicts = frozenset({frozenset({1, 2})})
        found = replace(found, comparison=Comparison(found.members, {}, conflicts))
    else:
        wrong = replace(found.members[2], **{sign: True})
        found = replace(found, members=(*found.members[:2], wrong))
    monkeypatch.setattr(cluster, "observe", lambda: found)
    with pytest.raises(membership.OperatorError, match="differ"):
        compact_defrag.defragment(cluster, "etcd-0")
    assert not cluster.defragmented


@pytest.mark.parametrize("size", [1, 2])
def test_defrag_works_in_a_cluster_that_can_spare_no_member(monkeypatch, size):
    cluster = FakeCluster()
    found = replace(cluster.observe(), members=cluster.observe().members[:size])
    monkeypatch.setattr(cluster, "observe", lambda: found)
    assert len(compact_defrag.defragment(cluster)) == size
