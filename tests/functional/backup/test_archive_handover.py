"""Only one of two keepers archives, with a real cluster and real archivers."""

import contextlib

import backup_parts
import pytest
from archive_site import wait_until
from keeper_unit import Unit, write

from backup.pitr.archive import Archive
from cluster.model.view import Alarm
from keeper.backups import election
from support import keeper_config
from support.any_record import replace

pytestmark = pytest.mark.slow


class Pair:
    """The keepers of a cluster's two followers. The first is elected."""

    def __init__(self, members, remote, folder) -> None:
        keeper_config.write_secrets(folder, remote=remote.settings)
        with members[0].client() as client:
            statuses = [client.status(each.endpoint) for each in members]
        first, second, leader = sorted(
            range(3), key=lambda n: statuses[n].member_id == statuses[n].leader
        )
        self.member, self.leader, self.archive = (
            members[first],
            members[leader],
            Archive(remote, "here"),
        )
        options = {
            "endpoints": tuple(each.endpoint for each in members),
            "interval": 3600.0,
            "archive_interval": 1.0,
            "verify_every": 0,
        }
        self.first, self.second = (Unit(members[n], folder, n, **options) for n in (first, second))

    def expire_lease(self) -> None:
        with self.leader.client() as client:
            if found := client.get(election.KEY):
                client.revoke(found.lease)

    def write_and_await_archive(self) -> None:
        revision = write(self.leader)
        wait_until(lambda: any(each.last >= revision for each in self.archive.list_segments()))


def archives(unit: Unit) -> bool:
    process = unit.keeper._archive.archiver._process
    return process is not None and not process.has_exited


@pytest.fixture
def pair(authority, local, tmp_path):
    (tmp_path / "etcd").mkdir()
    members = backup_parts.cluster(tmp_path / "etcd", authority, members=3)
    with contextlib.ExitStack() as stack:
        for each in members:
            stack.callback(each.stop)
        made = Pair(members, local, tmp_path)
        for unit in (made.first, made.second):
            stack.callback(unit.keeper.close)
        made.first.until(lambda _: archives(made.first))
        made.write_and_await_archive()
        yield made


@pytest.mark.parametrize("cause", ["member stops", "scheduler is busy"])
def test_archiver_gives_way_to_its_successor_without_a_gap(pair, cause):
    if cause == "member stops":
        pair.member.stop()
        assert pair.first.step().scheduler.error
    pair.expire_lease()
    pair.write_and_await_archive()
    pair.second.until(lambda _: write(pair.leader) and archives(pair.second))
    with pair.second.keeper._election.keep_alive():  # Its scheduler takes no more steps.
        wait_until(lambda: not archives(pair.first))
        pair.write_and_await_archive()
        segments = pair.archive.list_segments()
        found = {r for each in segments for r in range(each.first, each.last + 1)}
        assert found == set(range(min(found), max(found) + 1))
        if cause == "scheduler is busy":
            assert pair.first.step().scheduler.role == "candidate"
            assert "exited" not in (pair.first.folder / "archive.json").read_text()


def test_unit_that_cannot_reach_the_remote_displaces_no_archiver(pair):
    pair.second.write(replace(pair.second.config, secrets=str(pair.second.folder / "absent")))
    pair.expire_lease()
    assert pair.second.step().scheduler.error and not pair.second.keeper._election.elected_member()
    pair.write_and_await_archive()


def test_fallback_order_decides_during_an_alarm(pair):
    pair.expire_lease()
    with pair.leader.client() as client:
        client.arm(Alarm(client.leader(), "NOSPACE"))
        assert not election.is_other_elected(
            client, pair.first.config.identity, pair.first.config.lineage
        )
        assert election.is_other_elected(
            client, pair.second.config.identity, pair.second.config.lineage
        )
