"""Backups continue under a NOSPACE alarm, when etcd accepts no writes and grants no leases."""

import contextlib
import time
from typing import TYPE_CHECKING

import backup_parts as parts
import keeper_unit
import pytest

import errors
from keeper.backups import policy
from support import keeper_config, waiting
from support.any_record import replace

pytestmark = pytest.mark.slow

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator

    from etcd.server.temporary import TemporaryMember
    from functional import signing

QUOTA = 4 << 20  # bytes


@pytest.fixture
def full(
    tmp_path: pathlib.Path, authority: signing.Authority, monkeypatch: pytest.MonkeyPatch
) -> Iterator[list[TemporaryMember]]:
    """Three members under NOSPACE."""
    monkeypatch.setattr(policy, "_MIN_LISTING_INTERVAL", 0.0)
    monkeypatch.setattr(policy, "_MAX_LISTING_INTERVAL", 1.0)
    (tmp_path / "etcd").mkdir()
    started = parts.cluster(tmp_path / "etcd", authority, members=3, quota_bytes=QUOTA)
    with started[0].client() as online, contextlib.suppress(errors.NoSpaceError):
        for number in range(64):
            online.put(f"/fill/{number}", "x" * 250_000)
    with started[0].client() as online:
        deadline = time.monotonic() + waiting.TIMEOUT
        while not any(alarm.kind == "NOSPACE" for alarm in online.alarms()):
            assert time.monotonic() < deadline
        with pytest.raises(errors.NoSpaceError):
            online.grant(15)
    yield started
    for each in started:
        each.stop()


def test_one_keeper_takes_backups_under_nospace(full, local, tmp_path):
    keeper_config.write_secrets(tmp_path, remote=local.settings)
    units = [
        keeper_unit.Unit(each, tmp_path, number, verify_every=0)
        for number, each in enumerate(full)
    ]
    for unit in units:
        unit.write(replace(unit.config, interval=20.0))
    try:
        with full[0].client() as online:
            status = online.status(full[0].endpoint)
            leader = online.members().by_id(status.leader).name
            revision = online.revision()
        deadline = time.monotonic() + waiting.TIMEOUT
        while not (taken := [unit.step() for unit in units])[0].backups.newest:
            assert time.monotonic() < deadline, taken
            time.sleep(0.2)
        for _ in range(3):
            taken = [unit.step() for unit in units]
        followers = sorted({"etcd-0", "etcd-1", "etcd-2"} - {leader})
        fields = {status.unit.replace("/", "-"): status for status in taken}
        first = fields[followers[0]]
        assert (
            first.backups.newest_revision == revision
            and first.scheduler.error == ""
            and first.folder.count == 1
        )
        assert "an alarm blocks writes" in first.summary(time.time())
        with full[0].client() as online:
            online.delete("/fill/0")
        again = keeper_unit.Unit(full[int(followers[1][-1])], tmp_path, 9, verify_every=0)
        again.write(replace(again.config, member=followers[1], interval=1.0, unit="etcd/9"))
        units.append(again)
        second = again.until(lambda s: s.folder.count == 2)
        assert second.backups.newest_revision > revision, (
            "the second unit must take the backups that the first unit misses"
        )
    finally:
        for unit in units:
            unit.keeper.close()
