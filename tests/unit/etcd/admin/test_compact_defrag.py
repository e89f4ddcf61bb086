"""Safety checks of manual defragmentation and alarm disarming."""

from __future__ import annotations

import dataclasses
import types

import pytest

import errors
from cluster.model.view import Alarm, Member
from etcd.admin import compact_defrag, membership
from etcd.client import responses

MiB = 1 << 20


@dataclasses.dataclass
class Online:
    """Three members of which the first may have another database.

    Attributes:
        size: bytes of its database's file.
        in_use: bytes of it in use.
        quota: as it runs with, bytes.
        armed: what alarms are.
        answers: it does.
        defragmented: who was.
    """

    size: int = 60 * MiB
    in_use: int = 20 * MiB
    quota: int = 100 * MiB
    armed: tuple[str, ...] = ()
    answers: bool = True
    defragmented: list[str] = dataclasses.field(default_factory=list[str])

    def observe(self) -> responses.Membership:
        found = (
            Member(
                number, f"etcd-{number}", (), (f"https://{number}:2379",),
                healthy=True, size=MiB if number else self.size,
            )
            for number in range(3)
        )  # fmt: skip
        return responses.Membership(tuple(found), 7, 2)

    def grant(self, ttl: int, lease: int) -> int:
        return lease

    def revoke(self, lease: int) -> None:
        pass

    def leader(self) -> int:
        return 2

    def status(self, endpoint: str) -> types.SimpleNamespace:
        first = endpoint == "https://0:2379"
        size, in_use = (self.size, self.in_use) if first else (MiB, MiB)
        return types.SimpleNamespace(db_size=size, db_in_use=in_use)

    def metrics(self, endpoint: str) -> str:
        if not self.answers:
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


@pytest.mark.parametrize("size", [99 * MiB, 100 * MiB])
def test_disarm_rejects_a_full_database(size):
    """Else it succeeds, and the next write arms the alarm again."""
    online = Online(size, armed=("NOSPACE",))
    with pytest.raises(membership.OperatorError) as refused:
        compact_defrag.disarm(online)  # pyright: ignore[reportArgumentType]
    assert all(part in str(refused.value) for part in ("etcd-0", "`compact`", "`defrag`"))
    assert online.armed == ("NOSPACE",)


@pytest.mark.parametrize(
    "online",
    [
        Online(armed=("NOSPACE",)),
        Online(100 * MiB, quota=200 * MiB, armed=("NOSPACE",)),
        Online(100 * MiB, armed=("CORRUPT",)),
        Online(100 * MiB, armed=("NOSPACE",), answers=False),
    ],
    ids=["room", "raised", "corrupt", "silent"],
)
def test_disarm_succeeds_unless_known_full(online: Online):
    assert compact_defrag.disarm(online) == 1  # pyright: ignore[reportArgumentType]
    assert not online.armed


@pytest.mark.parametrize(
    ("free", "room"),
    [({"etcd-0": 83 * MiB}, False), ({"etcd-0": 84 * MiB}, True), ({"etcd-9": 0}, True)],
)
def test_defrag_needs_space_for_a_copy(free: dict[str, int], room: bool):
    """A disk that becomes full ends etcd."""
    online = Online()
    if room:
        assert len(compact_defrag.defragment(online, free=free)) == 3  # pyright: ignore[reportArgumentType]
        return
    with pytest.raises(membership.OperatorError) as refused:
        compact_defrag.defragment(online, free=free)  # pyright: ignore[reportArgumentType]
    assert all(part in str(refused.value) for part in ("etcd-0", "85 MiB", "83 MiB"))
    assert not online.defragmented
    assert compact_defrag.defragment(online, "etcd-1", free=free)  # pyright: ignore[reportArgumentType]
