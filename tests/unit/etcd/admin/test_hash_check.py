"""Timeouts allow for large databases on slow disks."""

from __future__ import annotations

import types

import errors
from cluster.model import view
from cluster.model.view import Alarm, Member
from etcd.admin import compact_defrag, hash_check
from etcd.client import responses

SPEED = 50e6  # bytes per second that the disks read


class Online:
    """Three members with large databases, one of which has different keys."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.armed: set[Alarm] = {view.UNATTRIBUTED_CORRUPT}

    def members(self) -> responses.Membership:
        found = (
            Member(number, f"etcd-{number}", (), (f"https://{number}:2379",))
            for number in (1, 2, 3)
        )
        return responses.Membership(tuple(found), 7)

    def read_revisions(self, endpoints: dict[int, str], timeout: float) -> dict[int, int]:
        return dict.fromkeys(endpoints, 9)

    def alarms(self) -> tuple[Alarm, ...]:
        return tuple(self.armed)

    def status(self, endpoint: str) -> types.SimpleNamespace:
        return types.SimpleNamespace(db_size=self.size, db_in_use=self.size)

    def hash_kv(self, endpoint: str, timeout: float = 60.0) -> responses.HashKV:
        self.reads_all(timeout)
        return responses.HashKV(int(endpoint == "https://3:2379"), 5, 9)

    def defragment(self, endpoint: str, timeout: float = 600.0) -> None:
        self.reads_all(timeout)

    def reads_all(self, timeout: float) -> None:
        if timeout < self.size / SPEED:
            raise errors.UnreachableError(f"no answer within {timeout:.0f} s", sent=True)

    def metrics(self, endpoint: str) -> str:
        return ""

    def health(self, endpoint: str) -> float:
        return 0.0

    def arm(self, alarm: Alarm) -> None:
        self.armed.add(alarm)

    def disarm(self, alarm: Alarm) -> None:
        self.armed.remove(alarm)


def test_hash_timeout_grows_with_size():
    """No client can write until the corrupt member has been identified."""
    online = Online(8 * 10**9)
    (wrong,) = hash_check.identify_corrupt_members(online)  # pyright: ignore[reportArgumentType]
    assert wrong.name == "etcd-3"
    assert online.armed == {Alarm(3, "CORRUPT")}


def test_defrag_timeout_grows_with_size():
    """Otherwise a defragmentation could still be running when the next one or a backup starts."""
    online = Online(50 * 10**9)
    url = online.members().members[0].client_urls[0]
    before, _, _ = compact_defrag.defragment_endpoint(online, url)  # pyright: ignore[reportArgumentType]
    assert before == 50 * 10**9
