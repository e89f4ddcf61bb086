"""The planner's rules, each tested on a small view."""

from __future__ import annotations

import re
from typing import Any

import pytest

from cluster import plan as planner
from cluster.analysis import queries, quorum_loss, unit_report
from cluster.model import generation as generation_model
from cluster.model import steps, unit_record
from cluster.model import view as view_model
from cluster.model.generation import Generation, LocalFile, SourceDetail, Survivor
from cluster.model.unit_record import DiskFacts, Failure, RestartLock, Unit
from cluster.model.view import Alarm, Disk, Fenced, KnownVoters, Policy, Service, View
from cluster.rules import bootstrap
from support.any_record import replace
from support.unit_records import change_unit
from unit.cluster.views import (
    RUNNING,
    STOPPED,
    blank,
    changed,
    do,
    emptied,
    etcd,
    fresh,
    initial_members,
    joiner,
    member,
    record,
    silent,
    unit,
    url,
    view,
)


def test_healthy_cluster_needs_no_steps() -> None:
    plan = planner.plan(view())
    assert plan.steps == ()
    assert plan.message == "Healthy with 3 known peers"
    assert plan.status == "active"


@pytest.mark.parametrize(
    ("members", "expected"),
    [
        ((0, 1), "etcd/2 has not joined"),
        ((0,), "etcd/1 and etcd/2 have not joined"),
        ((0, "etcd-1 is dead", 2), "machine of etcd/1"),
        ((0, 1, 2, "gone"), "will remove the member"),
        ((0, "etcd-1 is dead", "spared"), "would cost quorum"),
        ((0, 1, 2, "by-hand"), "`juju run etcd/leader member-remove member=6d`"),
        ((0, 1, 2, "learner"), "learner"),
    ],
)
def test_degraded_status_names_the_problem(members: tuple[Any, ...], expected: str) -> None:
    kinds = {
        "etcd-1 is dead": member(1, healthy=False),
        "gone": member(3, healthy=False),
        "spared": member(3),
        "by-hand": member(9, name="by-hand"),
        "learner": member(3, learner=True, healthy=False),
    }
    listed = etcd(0, *(kinds.get(each, each) for each in members))
    plan = planner.plan(view(etcd=listed))
    assert plan.state is planner.State.DEGRADED
    assert expected in plan.message
    assert "etcd-3 is not responding" not in plan.message, (
        "a member without a unit is expected not to respond"
    )


def test_status_notes_mixed_versions() -> None:
    old, new = {"version": "3.5.37"}, {"version": "3.6.18"}
    listed = etcd(0, member(0, **old), member(1, **old), member(2, **new), installed="3.6.18")
    plan = planner.plan(view(etcd=listed))
    assert plan.state is planner.State.HEALTHY
    assert re.search(
        r"etcd-0 and etcd-1 .*3\.5\.37.*etcd/0 .*3\.6\.18", plan.advisories[0].message
    )


def test_status_notes_outdated_version() -> None:
    listed = [member(0, version="3.5.16"), member(1, version="3.5.37"), member(2)]
    plan = planner.plan(view(etcd=etcd(0, *listed)))
    assert plan.state is planner.State.HEALTHY
    assert plan.status == "active"
    assert re.search(r"3\.5\.16.*3\.5\.37", plan.advisories[0].message)


@pytest.mark.parametrize("installed", ["3.6.18", ""])
def test_status_omits_matching_versions(installed: str) -> None:
    listed = [member(n, version="3.6.18") for n in range(2)]
    plan = planner.plan(view(etcd=etcd(0, *listed, member(2), installed=installed)))
    assert (plan.message, plan.advisories) == ("Healthy with 3 known peers", ())


class TestBootstrap:
    def test_leader_commits_generation_with_all_ready_units(self) -> None:
        (commit,) = planner.plan(fresh()).steps
        assert isinstance(commit, steps.Commit)
        assert commit.generation == record(0, 1, 2, token="fresh", confirmed=False)

    def test_follower_does_not_commit(self) -> None:
        assert do(fresh(1)) == []

    def test_leader_waits_for_missing_unit(self) -> None:
        v = changed(fresh(), 2, peer_url=None)
        assert do(v) == []
        assert planner.plan(v).timers == ("founding",)
        assert "2 of 3" in planner.plan(v).message

    def test_cluster_bootstraps_without_late_unit(self) -> None:
        v = changed(fresh(timers=(("founding", 10_000.0 - 91),)), 2, peer_url=None)
        (commit,) = planner.plan(v).steps
        assert isinstance(commit, steps.Commit)
        assert commit.generation.initial_members == initial_members(0, 1)

    def test_initial_member_bootstraps(self) -> None:
        v = fresh(1, generation=record(0, 1, 2, confirmed=False))
        assert do(v) == ["Bootstrap"]

    def test_non_initial_member_never_bootstraps(self) -> None:
        assert do(fresh(2, generation=record(0, 1, confirmed=False))) == []

    def test_wiped_initial_member_never_bootstraps(self) -> None:
        v = changed(fresh(1, generation=record(0, 1, 2)), 1, last_started=1)
        assert do(v) == []
        listed = etcd(1, 0, member(1, healthy=False), 2, service=STOPPED)
        assert do(replace(v, etcd=listed)) == ["RemoveMember"]

    def test_bootstrap_retry_waits_for_unit_that_has_not_reported(self) -> None:
        v = fresh(generation=record(0, 1, 2, confirmed=False))
        v = replace(v, units=(v.units[0], Unit("etcd/3")))
        assert "Commit" not in do(v)
        assert "Commit" in do(changed(v, 3, known_token="one"))

    def test_bootstrap_is_repeated_without_removed_initial_members(self) -> None:
        v = fresh(generation=record(0, 1, 2, confirmed=False))
        v = replace(v, units=v.units[:1], planned=1)
        (commit,) = planner.plan(v).steps
        assert isinstance(commit, steps.Commit)
        assert (commit.generation.number, commit.generation.token) == (2, "fresh")
        assert commit.generation.initial_members == initial_members(0)

    def test_cluster_bootstraps_from_newest_backup(self) -> None:
        policy = Policy(recover_total_loss=True)
        (propose,) = planner.plan(fresh(policy=policy, newest_backup=LocalFile(path="b"))).steps
        assert isinstance(propose, steps.Propose)
        assert propose.proposal is not None
        assert propose.proposal.source is generation_model.Source.BACKUP

    def test_failed_backup_is_retried_later(self) -> None:
        policy = Policy(recover_total_loss=True)
        v = fresh(policy=policy, newest_backup=LocalFile(path="b"))
        v = changed(v, 1, failure=Failure("two", "its disk is too small"))
        assert do(v) == []
        for waited, planned in ((200, []), (301, ["Propose"])):
            assert do(replace(v, timers=((bootstrap.RETRY_TIMER, v.now - waited),))) == planned

    def test_existing_backups_block_bootstrap(self) -> None:
        plan = planner.plan(fresh(bootstrap_blocker="the remote has backups: run restore"))
        assert do(fresh(bootstrap_blocker="the remote has backups: run restore")) == []
        assert plan.status == "blocked"
        assert plan.message.endswith("the remote has backups: run restore")

    def test_newest_attached_disk_is_used(self) -> None:
        low, high = DiskFacts(1, 5, 5), DiskFacts(1, 9, 9)
        v = fresh(disk=Disk(token="old", facts=low))
        v = changed(v, 1, token="old", facts=high)
        (propose,) = planner.plan(v).steps
        assert isinstance(propose, steps.Propose)
        assert propose.proposal is not None
        assert propose.proposal.initial_members == initial_members(1)

    def test_disks_from_two_different_clusters_block_bootstrap(self) -> None:
        v = fresh(disk=Disk(token="old", facts=DiskFacts(1, 5, 5)))
        v = changed(v, 1, token="other", facts=DiskFacts(1, 9, 9))
        assert do(v) == []
        plan = planner.plan(v)
        assert plan.status == "blocked"
        assert "juju run etcd/leader recover" in plan.message


class TestJoining:
    def test_new_unit_joins_as_learner(self) -> None:
        add, join, catch_up = planner.plan(joiner()).steps
        assert (add, catch_up) == (steps.AddLearner(url(3)), steps.CatchUp(url(3)))
        assert isinstance(join, steps.Join)
        assert join.initial_cluster == ",".join(f"etcd-{n}={url(n)}" for n in range(4))

    def test_no_promotion_during_restart(self) -> None:
        v = joiner(restart_lock=RestartLock("etcd/1", 1))
        assert do(v) == ["AddLearner", "Join"]

    def test_no_join_during_restore(self) -> None:
        proposal = record(0, 1, 2, number=2, token="two", source=generation_model.Source.BACKUP)
        assert do(joiner(proposal=proposal)) == []
        learner = replace(member(3), learner=True, raft_index=50)
        v = joiner(disk=Disk(token="one"), etcd=etcd(3, 0, 1, 2, learner))
        v = changed(v, 3, token="one", started=True)
        assert do(v) == ["Promote"]
        assert do(replace(v, proposal=proposal)) == []

    def test_join_waits_for_quorum(self) -> None:
        assert do(joiner(etcd=silent(STOPPED))) == []

    def test_join_resumes_after_crash(self) -> None:
        join, catch_up = planner.plan(joiner(0, 1, 2, blank(3))).steps
        assert catch_up == steps.CatchUp(url(3))
        assert isinstance(join, steps.Join)
        assert join.initial_cluster == ",".join(f"etcd-{n}={url(n)}" for n in range(4))

    def test_join_waits_for_other_learner(self) -> None:
        assert do(joiner(0, 1, 2, blank(4))) == []

    def test_lowest_numbered_unit_joins_first(self) -> None:
        v = joiner()
        v = replace(v, me="etcd/4", units=(*v.units, unit(4, token=None, last_started=0)))
        assert do(v) == []
        patient = replace(v, timers=(("queue:etcd/3", 10_000.0 - 31),))
        assert do(patient)[0] == "AddLearner"

    def test_too_many_join_attempts_block_the_unit(self) -> None:
        v = changed(joiner(), 3, joins=3)
        assert do(v) == []
        assert planner.plan(v).state is planner.State.STUCK
        assert "juju remove-unit etcd/3" in planner.plan(v).message

    def test_unstarted_initial_member_bootstraps(self) -> None:
        v = joiner(0, 1, 2, member(3, client_urls=()))
        v = replace(v, generation=record(0, 1, 2, 3))
        assert do(v) == ["Bootstrap"]

    def test_join_waits_until_quorum_is_reported(self) -> None:
        said = joiner(published_no_quorum=True)
        assert do(said) == []
        assert planner.plan(said).steps == (steps.ScheduleReconcile(2.0),)
        assert "AddLearner" in do(replace(said, published_no_quorum=False))

    def test_member_is_not_removed_if_its_storage_moved_to_another_unit(self) -> None:
        v = joiner(0, 1, 2, member(3))
        assert do(v) == ["RemoveMember"]
        moved = replace(v, units=(*v.units, unit(4, member="etcd-3", started=False)))
        assert do(moved) == []

    def test_late_initial_member_joins_as_learner(self) -> None:
        v = joiner(0, 1, 4, member(3, client_urls=(), healthy=False))
        v = replace(v, generation=record(0, 1, 2, 3))
        assert do(v) == ["RemoveMember"]

    @pytest.mark.parametrize(("index", "steps"), [(50, ["Promote"]), (45, ["Promote"]), (44, [])])
    def test_learner_in_sync_is_promoted(self, index: int, steps: list[str]) -> None:
        mine = member(3, learner=True, raft_index=index)
        v = joiner(disk=Disk(token="one"), etcd=etcd(3, 0, 1, 2, mine))
        assert do(v) == steps

    def test_stuck_learner_is_removed(self) -> None:
        listed = etcd(0, 0, 1, 2, blank(3))
        v = view(etcd=listed)
        assert do(v) == []
        assert "learner:103:0" in planner.plan(v).timers
        v = replace(v, timers=(("learner:103:0", 10_000.0 - 901),))
        assert do(v) == ["RemoveMember"]


class TestStarting:
    def test_etcd_is_started_on_current_data(self) -> None:
        assert do(view(etcd=silent(STOPPED))) == ["Start"]

    def test_old_data_is_set_aside(self) -> None:
        v = view(1, disk=Disk(token="zero"), etcd=silent())
        assert do(v) == ["Stop", "SetAside"]

    def test_unready_unit_does_not_start(self) -> None:
        assert do(view(etcd=silent(STOPPED), ready=False)) == []

    def test_etcd_without_data_is_stopped(self) -> None:
        assert do(view(1, disk=Disk())) == ["Stop"]

    def test_fenced_data_stays_stopped(self) -> None:
        fenced = Disk(token="one", fenced=Fenced(2, "https://198.18.0.9:2380"))
        v = view(disk=fenced, etcd=silent(STOPPED))
        assert do(v) == []
        found = planner.plan(v)
        assert found.state is planner.State.FENCED
        assert "198.18.0.9:2380" in found.message

    def test_fenced_data_starts_after_rollback(self) -> None:
        fenced = Disk(token="one", fenced=Fenced(2, ""))
        record_ = record(0, 1, 2, number=3, source=generation_model.Source.PREVIOUS)
        assert do(view(generation=record_, disk=fenced, etcd=silent(STOPPED))) == ["Start"]

    def test_fenced_data_is_set_aside(self) -> None:
        fenced = Disk(token="zero", fenced=Fenced(1, ""))
        assert do(view(1, disk=fenced, etcd=silent(STOPPED))) == ["Stop", "SetAside"]


class TestBootstrapAgain:
    def test_status_names_unit_that_has_not_reported(self) -> None:
        """The status must not suggest `recover`, because there is no disk to recover from."""
        left = unit(3, token=None, started=False, last_started=0)
        v = view(
            3,
            leader=True,
            units=(left, Unit("etcd/7")),
            generation=record(0, 1, 2, confirmed=False),
            disk=Disk(),
            etcd=silent(STOPPED),
            timers=(("confirm:1", 10_000.0 - 301),),
        )
        found = planner.plan(v)
        assert do(v) == []
        assert found.state is planner.State.BOOTSTRAPPING
        assert "`juju remove-unit --force etcd/7`" in found.message
        assert "recover" not in found.message
        reported = replace(v, units=(left,))
        assert do(reported) == ["Commit"]
        assert "recover" not in planner.plan(reported).message


class TestRestore:
    def proposed(self, me: int = 0, **values: Any) -> View:
        proposal = record(
            0, 1, 2, number=2, token="two", source=generation_model.Source.BACKUP, confirmed=False
        )
        return view(me, proposal=proposal, **values)

    def committed(self, me: int = 0, **values: Any) -> View:
        generation = record(
            0,
            1,
            2,
            number=2,
            token="two",
            source=generation_model.Source.BACKUP,
            confirmed=False,
            detail=SourceDetail(previous_token="one", previous_number=1),
        )
        base = view(me, generation=generation, etcd=silent())
        return replace(base, **values)

    @pytest.mark.parametrize("confirmed", [False, True])
    def test_rollback_target_is_the_last_confirmed_generation(self, confirmed: bool) -> None:
        """An unconfirmed restore may never have started, and the older data may still serve."""
        unseen = replace(
            record(0, 1, 2, number=2, token="two", source=generation_model.Source.BACKUP),
            confirmed=confirmed,
            detail=SourceDetail(previous_token="one", previous_number=1),
        )
        third = replace(unseen, number=3, token="three", detail=SourceDetail(), confirmed=False)
        disk = Disk(token="one", prepared=("two", "three"))
        v = view(generation=unseen, proposal=third, etcd=silent(STOPPED), disk=disk)
        v = replace(v, units=tuple(unit(n, prepared="three") for n in range(3)))
        (commit,) = planner.plan(v).steps
        assert isinstance(commit, steps.Commit)
        assert commit.generation.detail == SourceDetail(
            previous_token="two" if confirmed else "one", previous_number=2 if confirmed else 1
        )

    def test_timeout_reason_names_unit_that_has_not_reported(self) -> None:
        v = self.committed(timers=(("confirm:2", 10_000.0 - 301),))
        v = replace(v, units=(*v.units, Unit("etcd/7")))
        (commit,) = (x for x in planner.plan(v).steps if isinstance(x, steps.Commit))
        assert commit.generation.source is generation_model.Source.PREVIOUS
        reason = commit.generation.rollback_reason
        assert "etcd/7" in reason
        assert "etcd/7" in reason and "--force" not in reason

    def test_first_restore_has_no_rollback(self) -> None:
        """An unconfirmed first restore served no clients and replaced nothing."""
        unseen = record(0, 1, 2, number=1, token="one", source=generation_model.Source.BACKUP)
        unseen = replace(unseen, confirmed=False)
        second = replace(unseen, number=2, token="two")
        disk = Disk(token="one", prepared=("two",))
        v = view(generation=unseen, proposal=second, etcd=silent(STOPPED), disk=disk)
        v = replace(v, units=tuple(unit(n, prepared="two") for n in range(3)))
        (commit,) = planner.plan(v).steps
        assert isinstance(commit, steps.Commit)
        assert commit.generation.detail == SourceDetail()

    def test_initial_member_prepares_proposal(self) -> None:
        assert do(self.proposed(1)) == ["Prepare"]

    def test_commit_records_rollback_target(self) -> None:
        v = self.proposed(disk=Disk(token="one", prepared=("two",)))
        assert do(v) == []
        for number in (1, 2):
            v = changed(v, number, prepared="two")
        (commit,) = planner.plan(v).steps
        assert isinstance(commit, steps.Commit)
        assert commit.generation.detail.previous_token == "one"

    def test_failed_preparation_withdraws_proposal(self) -> None:
        v = changed(self.proposed(), 1, failure=Failure("two", "no space left"))
        assert planner.plan(v).steps == (steps.Propose(None, "etcd/1: no space left"),)

    def test_overdue_preparation_withdraws_proposal(self) -> None:
        v = self.proposed(timers=(("proposal:two", 10_000.0 - 3601),))
        assert do(v) == ["Propose"]

    def test_large_snapshot_extends_timeout(self) -> None:
        """At a `backup-bandwidth` of 1024, 6 GB take longer than an hour."""
        v = self.proposed(timers=(("proposal:two", 10_000.0 - 6000),))
        assert v.proposal is not None
        large = replace(v.proposal, detail=SourceDetail(size=6 * 10**9))
        assert do(replace(v, proposal=large)) == ["Prepare"]
        v = changed(replace(v, proposal=large), 1, prepared="two")
        for since, steps_ in ((5900.0, ["Propose"]), (1000.0, ["Prepare"])):
            ready = (*v.timers, ("ready:two", 10_000.0 - since))
            assert do(replace(v, timers=ready)) == steps_

    def lagging(self, **values: Any) -> View:
        """Return a view in which etcd/1 prepared in 10 s, 301 s ago, and etcd/2 has not."""
        since = (("proposal:two", 10_000.0 - 311), ("ready:two", 10_000.0 - 301))
        return changed(self.proposed(timers=since, **values), 1, prepared="two")

    def test_voters_do_not_change_during_restore(self) -> None:
        """The voter lists decide whether the old cluster could serve alongside the new one."""
        restore, learner = self.proposed().proposal, member(3, learner=True)
        units = (*(unit(n, prepared="two") for n in range(2)), unit(2), unit(3))
        listed = etcd(3, 0, 1, 2, learner)
        coming = view(3, leader=False, units=units, etcd=listed)
        assert do(coming) == ["Promote"]
        assert do(replace(coming, proposal=restore)) == []
        new = replace(
            changed(coming, 3, token=None, started=False, last_started=0),
            disk=Disk(),
            etcd=etcd(3, 0, 1, 2, service=STOPPED, local_id=None),
        )
        assert do(new) == ["AddLearner", "Join", "CatchUp"]
        assert do(replace(new, proposal=restore)) == []

    def test_restore_waits_for_slow_but_healthy_initial_member(self) -> None:
        assert do(self.lagging()) != ["Propose"]

    def test_proposal_is_withdrawn_if_initial_member_is_dead(self) -> None:
        listed = etcd(0, 0, 1, member(2, healthy=False))
        disk = Disk(token="one", prepared=("two",))
        (propose,) = planner.plan(self.lagging(etcd=listed, disk=disk)).steps
        assert isinstance(propose, steps.Propose)
        assert propose.proposal is None
        assert "etcd/2" in propose.reason and "--force" not in propose.reason

    def test_dead_initial_member_is_dropped_from_proposal_if_cluster_has_no_data(self) -> None:
        v = self.lagging(etcd=silent(), disk=Disk(prepared=("two",)))
        v = replace(v, units=tuple(change_unit(u, token=None) for u in v.units))
        (propose,) = planner.plan(v).steps
        assert isinstance(propose, steps.Propose)
        assert propose.proposal is not None
        assert propose.proposal.initial_members == initial_members(0, 1)
        assert propose.proposal.token == "fresh"

    def test_old_cluster_may_still_serve_if_an_initial_member_ever_started(self) -> None:
        v = changed(view(2, etcd=silent()), 0, token=None, last_started=0)
        assert quorum_loss.old_cluster_may_serve(v, "one", initial_members(2))
        v = changed(v, 0, last_started=1)  # it lost its data, and may have joined again since
        assert quorum_loss.old_cluster_may_serve(v, "one", initial_members(2))
        assert not quorum_loss.old_cluster_may_serve(
            changed(v, 0, no_quorum=True), "one", initial_members(2)
        )
        all_three = ("etcd/0", "etcd/1", "etcd/2")
        v = changed(v, 1, voters=all_three, voters_of="one")
        later = replace(v, generation=record(2, number=2, token="two"))
        assert quorum_loss.old_cluster_may_serve(later, "one", initial_members(2))
        assert not quorum_loss.old_cluster_may_serve(
            changed(later, 0, known_token="two"), "one", initial_members(2)
        )

    def test_old_cluster_may_still_serve_if_learner_could_complete_quorum(self) -> None:
        v = changed(view(2, etcd=silent()), 0, voters=("etcd/1", "etcd/2"), voters_of="one")
        for number in (1, 2):
            v = changed(v, number, voters=("etcd/1", "etcd/2"), voters_of="one")
        assert quorum_loss.old_cluster_may_serve(v, "one", initial_members(2))
        assert not quorum_loss.old_cluster_may_serve(
            changed(v, 0, token="two"), "one", initial_members(2)
        )

    def test_slow_first_initial_member_gives_other_initial_members_more_time(self) -> None:
        since = (("proposal:two", 10_000.0 - 700), ("ready:two", 10_000.0 - 310))
        v = replace(self.lagging(etcd=silent()), timers=since)
        assert do(v) != ["Propose"]

    def test_proposal_is_withdrawn_if_initial_member_is_removed(self) -> None:
        v = self.proposed()
        v = replace(v, units=v.units[:2])
        (step,) = planner.plan(v).steps
        assert isinstance(step, steps.Propose) and step.proposal is None
        assert "etcd/2" in step.reason

    def test_removed_initial_member_is_dropped_from_proposal_if_quorum_is_lost(self) -> None:
        v = self.proposed(etcd=silent())
        (propose,) = planner.plan(replace(v, units=v.units[:2])).steps
        assert isinstance(propose, steps.Propose)
        assert propose.proposal is not None
        assert propose.proposal.token == "fresh"
        assert propose.proposal.initial_members == initial_members(0, 1)

    def test_committed_restore_swaps_data_and_starts_etcd(self) -> None:
        v = self.committed(1, disk=Disk(token="one", prepared=("two",)))
        assert do(v) == ["StageStart", "Stop", "SetAside"]
        disk = Disk(prepared=("two",), retained=("one",))
        v = replace(v, disk=disk, etcd=silent(STOPPED))
        assert do(v) == ["Adopt", "Start"]

    def test_preparation_is_repeated_if_prepared_data_is_lost(self) -> None:
        assert do(self.committed(1)) == ["Prepare"]

    def test_initial_member_failure_rolls_back(self) -> None:
        v = changed(self.committed(), 2, failure=Failure("two", "bad disk"))
        (commit,) = planner.plan(v).steps
        assert isinstance(commit, steps.Commit)
        back = commit.generation
        assert (back.number, back.token) == (3, "one")
        assert back.source is generation_model.Source.PREVIOUS
        assert back.rollback_reason == "etcd/2: bad disk"

    def test_confirmation_timeout_rolls_back_restore(self) -> None:
        assert do(self.committed(timers=(("confirm:2", 10_000.0 - 301),))) == ["Commit"]

    def test_hook_that_rolls_back_suggests_no_refused_command(self) -> None:
        timers = (("confirm:2", 10_000.0 - 301), ("silent:2", 10_000.0 - 301))
        late = self.committed(timers=timers, disk=Disk("two", retained=("one",)), etcd=silent())
        found = planner.plan(late)
        assert do(late) == ["Commit"]
        assert found.state is planner.State.ROLLED_BACK
        assert "`" not in found.message

    def test_large_backup_delays_rollback(self) -> None:
        """Otherwise a large backup could never be restored."""
        late = self.committed(timers=(("confirm:2", 10_000.0 - 600),))
        assert late.generation is not None
        detail = replace(late.generation.detail, size=8 * 10**9)
        large = replace(late.generation, detail=detail)
        assert do(late) == ["Commit"]
        assert "Commit" not in do(replace(late, generation=large))

    def test_restore_is_confirmed_when_peer_reports_quorum(self) -> None:
        early = self.committed(timers=(("confirm:2", 10_000.0 - 299),))
        early = changed(early, 1, token="two", voters=("etcd/1", "etcd/2"), voters_of="two")
        assert "Commit" not in do(early)
        v = replace(early, timers=(("confirm:2", 10_000.0 - 301),))
        (commit,) = planner.plan(v).steps
        assert isinstance(commit, steps.Commit)
        assert commit.generation.confirmed
        (back,) = planner.plan(changed(v, 1, started=False)).steps
        assert isinstance(back, steps.Commit)
        assert back.generation.source is generation_model.Source.PREVIOUS

    def test_rollback_puts_old_data_back(self) -> None:
        generation = record(
            0, 1, 2, number=3, source=generation_model.Source.PREVIOUS, confirmed=False
        )
        v = view(1, generation=generation, etcd=silent(STOPPED))
        v = replace(v, disk=Disk(retained=("one", "two")))
        assert do(changed(v, 1, last_started=2)) == ["PutBack", "Start"]
        assert do(changed(v, 1, last_started=3)) == []

    def test_healthy_restore_is_confirmed(self) -> None:
        v = self.committed(disk=Disk(token="two"), etcd=etcd(0, 0, 1, 2))
        (commit,) = planner.plan(v).steps
        assert isinstance(commit, steps.Commit)
        assert commit.generation.confirmed
        v = replace(v, generation=commit.generation)
        assert do(v) == ["Finish"]

    def test_cleanup_after_restore_does_not_block_member_removal(self) -> None:
        """The target disk may stay full for days, so nothing else may wait for the move."""
        restored = record(0, 1, 2, number=2, token="two", source=generation_model.Source.BACKUP)
        v = self.committed(generation=restored, disk=Disk(token="two"))
        v = replace(v, etcd=etcd(0, 0, 1, 2), units=v.units[:2], planned=2)
        assert do(v) == ["RemoveMember"]

    def test_running_member_of_old_cluster_delays_confirmation(self) -> None:
        v = self.committed(disk=Disk(token="two"), etcd=etcd(0, 0, 1, 2))
        v = replace(v, old_members_serving=("etcd/7 at 198.18.0.7:2380",))
        assert do(v) == []
        assert "etcd/7 at 198.18.0.7:2380" in planner.plan(v).message
        late = replace(v, timers=(("confirm:2", 10_000.0 - 301),))
        assert do(late) == ["Commit"]

    def test_recovery_names_dead_machines(self) -> None:
        """Only the operator can say that they have stopped. Otherwise the recovery times out."""
        survivor = record(
            0, number=2, token="two", source=generation_model.Source.SURVIVOR, confirmed=False,
            detail=SourceDetail(previous_token="one", previous_number=1),
        )  # fmt: skip
        disk = Disk(prepared=("two",), retained=("one",))
        v = view(generation=survivor, disk=disk, etcd=silent(STOPPED))
        v = changed(v, 0, token=None, started=False)
        assert do(v) == [] and "--force" not in planner.plan(v).message
        late = replace(v, timers=(("confirm:2", v.now - 61),))
        assert "`juju remove-unit --force etcd/1 etcd/2`" in planner.plan(late).message
        assert do(replace(late, units=v.units[:1])) == ["Adopt", "Start"]

    def test_recovery_is_confirmed_when_survivor_reports_its_voters(self) -> None:
        generation = record(
            1, number=2, token="two", source=generation_model.Source.SURVIVOR, confirmed=False
        )
        v = view(generation=generation, disk=Disk(), etcd=silent(STOPPED))
        assert do(v) == []
        (commit,) = planner.plan(
            changed(v, 1, token="two", voters=("etcd/1",), voters_of="two")
        ).steps
        assert commit == steps.Commit(replace(generation, confirmed=True))

    def test_confirmed_data_is_opened_to_clients(self) -> None:
        closed = Disk(token="two", blocks_clients=True)
        v = self.committed(1, disk=closed, etcd=etcd(1, 0, 1, member(2, healthy=False)))
        assert do(v) == []
        assert v.generation is not None
        confirmed = replace(v.generation, confirmed=True)
        v = replace(v, generation=confirmed)
        assert do(v) == ["Open"]
        assert planner.plan(v).state is planner.State.RESTORING
        # The unit cannot reach the cluster until it has opened its own member.
        for service in (Service.RUNNING, STOPPED, Service.FAILED):
            assert do(replace(v, etcd=silent(service))) == ["Open"]
        finished = replace(closed, finished=2)
        assert do(replace(v, disk=finished)) == ["Open"], "even after Finish"
        assert "Open" not in do(replace(v, disk=Disk(token="two")))

    def test_data_of_other_generation_is_set_aside_and_not_opened_to_clients(self) -> None:
        v = view(1, disk=Disk(token="two", blocks_clients=True), etcd=silent(STOPPED))
        assert do(v) == ["Stop", "SetAside"]

    @pytest.mark.parametrize("confirmed", [False, True])
    @pytest.mark.parametrize("source", list(generation_model.Source))
    def test_clients_are_blocked_until_confirmed(
        self, source: generation_model.Source, confirmed: bool
    ) -> None:
        replacing = (generation_model.Source.BACKUP, generation_model.Source.SURVIVOR)
        made = record(2, number=2, token="two", source=source, confirmed=confirmed)
        assert made.blocks_clients == (source in replacing and not confirmed)
        v = view(1, generation=made, disk=Disk(token="two", blocks_clients=True), etcd=silent())
        assert ("Open" in do(v)) != made.blocks_clients

    def test_first_start_skips_corruption_check(self) -> None:
        v = self.committed(1, disk=Disk(prepared=("two",)), etcd=silent(STOPPED))
        assert steps.Start(compare=False) in planner.plan(v).steps
        v = replace(v, disk=Disk(token="two"))
        assert steps.Start(compare=True) in planner.plan(v).steps

    def test_missing_initial_member_delays_confirmation(self) -> None:
        listed = etcd(0, 0, 1, member(2, healthy=False))
        v = self.committed(disk=Disk(token="two"), etcd=listed)
        assert do(v) == []
        late = replace(v, timers=(("confirm:2", 10_000.0 - 301),))
        assert do(late) == ["Commit"]

    def test_data_of_withdrawn_proposal_is_discarded(self) -> None:
        v = view(disk=Disk(token="one", prepared=("two",)))
        assert planner.plan(v).steps == (steps.Discard("two"),)


class TestLeaving:
    def leaving(self, **values: Any) -> View:
        v = changed(view(0, dying=True), 0, alive=False)
        return replace(v, **values)

    def test_raft_leader_transfers_leadership_before_leaving(self) -> None:
        planned = planner.plan(self.leaving()).steps
        assert [type(x) for x in planned] == [steps.MoveLeader, steps.RemoveMember]
        assert planned[-1] == steps.RemoveMember(100)

    def test_leaving_unit_waits_for_lagging_voter(self) -> None:
        members = [member(n, raft_index=90_000) for n in range(3)]
        members[2] = replace(members[2], raft_index=7)
        plan = planner.plan(self.leaving(etcd=etcd(0, *members)))
        assert [type(x) for x in plan.steps] == [steps.ScheduleReconcile]
        assert "etcd-2" in plan.message

    def test_removed_member_stops(self) -> None:
        assert do(self.leaving(etcd=etcd(0, 1, 2))) == ["Stop"]

    def test_leaving_unit_keeps_needed_data_while_quorum_is_lost(self) -> None:
        gave_up = (Service.FAILED, (steps.Start(), steps.ScheduleReconcile(10.0)))
        still = ((RUNNING, (steps.ScheduleReconcile(1.0),)), (STOPPED, (steps.Start(),)), gave_up)
        for service, later in still:
            v = self.leaving(etcd=silent(service))
            plan = planner.plan(v)
            assert plan.steps == (steps.ScheduleReconcile(1.0),)
            assert "Start the machines" in plan.message
            assert planner.plan(replace(v, timers=(("silent:1", 0.0),))).steps == later
        for number in (1, 2):
            v = changed(v, number, no_quorum=True)
        message = planner.plan(replace(v, timers=(("silent:1", 0.0),))).message
        assert "`juju run etcd/leader recover`" in message
        for disk in (Disk(), Disk(token="old"), Disk("one", broken="bad WAL")):
            v = self.leaving(etcd=silent(), disk=disk)
            assert planner.plan(v).steps == (steps.Stop(last=True),)

    @pytest.mark.parametrize("confirmed", [False, True])
    def test_initial_member_can_leave_cluster_that_never_served_clients(
        self, confirmed: bool
    ) -> None:
        """No client knows the cluster, and the remaining units bootstrap once its data is gone."""
        new = unit(3, token=None, started=False, last_started=0)
        v = self.leaving(generation=record(0, 1, confirmed=confirmed), etcd=silent(STOPPED))
        v = replace(v, units=(v.units[0], new), timers=(("silent:1", 0.0),))
        assert bool(planner.plan(v).steps) is confirmed

    def all_leaving(self, **changes) -> View:
        return changed(changed(self.leaving(**changes), 1, alive=False), 2, alive=False)

    def test_last_units_stop_and_keep_data(self) -> None:
        for listed in (silent(), etcd(0, 0), etcd(0, 0, 1, member(2, healthy=False))):
            v = self.all_leaving(etcd=listed)
            assert planner.plan(v).steps == (steps.Stop(last=True),)
        v = replace(v, etcd=silent(STOPPED))
        assert planner.plan(v).steps == ()

    def test_last_member_waits_for_replacement_before_leaving(self) -> None:
        plan = planner.plan(self.leaving(etcd=etcd(0, 0)))
        assert plan.steps == (steps.ScheduleReconcile(1.0),)
        assert "`juju add-unit etcd`" in plan.message

    def test_member_can_leave_two_member_cluster(self) -> None:
        assert do(self.leaving(etcd=etcd(0, 0, 1))) == ["MoveLeader", "RemoveMember"]

    def test_leaving_unit_waits_while_needed_for_quorum(self) -> None:
        listed = etcd(0, 0, 1, member(2, healthy=False))
        plan = planner.plan(self.leaving(etcd=listed))
        assert plan.steps == (steps.ScheduleReconcile(1.0),)
        assert "1 of etcd-2" in plan.message
        joined = etcd(0, 0, 1, member(2, healthy=False), member(3))
        assert do(self.leaving(etcd=joined)) == ["MoveLeader", "RemoveMember"]

    def test_status_for_dead_machine_suggests_forced_removal(self) -> None:
        """Juju waits for the machine forever, and so do the other members' restarts."""
        v = changed(view(etcd=etcd(0, 0, 1, member(2, healthy=False))), 1, stale=True)
        assert "Start the machine" in planner.plan(v).message
        v = changed(v, 2, alive=False)
        assert do(v) == []
        assert "`juju remove-unit --force etcd/2`" in planner.plan(v).message

    def test_member_without_unit_is_removed(self) -> None:
        v = view(etcd=etcd(0, 0, 1, member(2, healthy=False)))
        v = replace(v, units=v.units[:2])
        assert planner.plan(v).steps == (steps.RemoveMember(102),)
        assert do(replace(v, leader=False)) == []

    def test_member_without_unit_stays_until_all_units_have_reported(self) -> None:
        v = view(etcd=etcd(0, 0, 1, member(2, healthy=False)))
        v = replace(v, units=(*v.units[:2], Unit("etcd/3")))
        assert do(v) == []
        assert "`juju show-status-log etcd/3`" in planner.plan(v).message
        both = planner.plan(replace(v, units=(*v.units, Unit("etcd/4"))))
        assert "etcd/3 and etcd/4" in both.message
        reported = changed(v, 3, known_token="one")
        assert planner.plan(reported).steps == (steps.RemoveMember(102),)
        heir = changed(v, 3, token="one", member="etcd-2")
        assert do(heir) == []
        assert "was removed" not in planner.plan(heir).message

    def test_replacing_dead_voter_has_no_deadlock(self) -> None:
        """The new unit publishes, then the dead voter is removed, then the new one is added."""
        listed = etcd(0, 0, 1, member(2, healthy=False))
        new = unit(3, token=None, started=False, last_started=0, known_token="one")
        v = view(units=(*(unit(n) for n in range(2)), Unit("etcd/3")), etcd=listed)
        nowhere = {"service": STOPPED, "local_id": None}
        own = replace(
            v,
            me="etcd/3",
            leader=False,
            disk=Disk(),
            units=(*v.units[:2], new),
            etcd=replace(listed, **nowhere),
        )
        assert do(v) == []
        # etcd rejects AddLearner. That ends the hook, which publishes the unit's state.
        assert do(own) == ["AddLearner", "Join", "CatchUp"]
        reported = replace(v, units=own.units)
        assert planner.plan(reported).steps == (steps.RemoveMember(102),)
        removed = replace(own, etcd=etcd(0, 0, 1, **nowhere))
        assert do(removed) == ["AddLearner", "Join", "CatchUp"]
        # If the new unit is the Juju leader, it removes the dead voter before it joins.
        leads = replace(own, leader=True)
        assert planner.plan(leads).steps == (steps.RemoveMember(102),)

    def test_member_without_unit_stays_if_needed_for_quorum(self) -> None:
        listed = etcd(0, 0, member(1, healthy=False), 2, member(3, healthy=False))
        v = view(etcd=listed)
        v = replace(v, units=v.units[:2])
        assert steps.RemoveMember(102) not in planner.plan(v).steps

    def test_foreign_member_is_only_reported(self) -> None:
        v = view(etcd=etcd(0, 0, 1, 2, member(9, name="by-hand")))
        assert do(v) == []
        assert "member-remove" in planner.plan(v).message


class TestRepair:
    def test_broken_member_rejoins(self) -> None:
        v = view(
            1,
            disk=Disk(token="one", broken="bad WAL"),
            etcd=etcd(1, 0, member(1, healthy=False), 2, service=Service.FAILED),
        )
        assert do(v) == ["RemoveMember", "Stop", "SetAside"]

    def test_failed_etcd_is_retried(self) -> None:
        gave_up = etcd(1, 0, member(1, healthy=False), 2, service=Service.FAILED)
        v = view(1, etcd=replace(gave_up, failure="the disk is full"))
        assert do(v) == ["Start"]
        assert planner.plan(v).state is planner.State.DOWN
        assert "the disk is full" in planner.plan(v).message

    def test_last_copy_of_data_is_kept(self) -> None:
        v = view(disk=Disk(token="one", broken="bad WAL"), etcd=silent(Service.FAILED))
        assert do(v) == []
        assert planner.plan(v).state is planner.State.CORRUPT
        assert "Start the machines" in planner.plan(v).message
        v = replace(v, timers=(("silent:1", 10_000.0 - 61),))
        for number in (1, 2):
            assert "recover" not in planner.plan(v).message, "another unit may have quorum"
            v = changed(v, number, no_quorum=True)
        assert "juju run etcd/leader recover" in planner.plan(v).message

    def test_status_after_too_many_joins_does_not_suggest_restore(self) -> None:
        broken = Disk(token="one", broken="bad WAL")
        left = etcd(1, 0, member(1, healthy=False), 2, service=Service.FAILED)
        plan = planner.plan(changed(view(1, disk=broken, etcd=left), 1, joins=3))
        assert plan.state is planner.State.STUCK
        assert "juju remove-unit etcd/1" in plan.message
        assert "restore" not in plan.message

    def test_corrupt_member_rejoins(self) -> None:
        v = view(1, etcd=etcd(1, 0, member(1, corrupt=True), 2))
        assert do(v) == ["RemoveMember", "Stop", "SetAside"]

    def test_corrupt_member_of_two_member_cluster_is_not_replaced(self) -> None:
        v = view(1, etcd=etcd(1, 0, member(1, corrupt=True)))
        assert do(v) == []
        assert planner.plan(v).status == "blocked"

    def test_alarm_without_member_id_makes_leader_compare_members(self) -> None:
        v = view(etcd=etcd(0, 0, 1, 2, alarms=(view_model.UNATTRIBUTED_CORRUPT,)))
        assert planner.plan(v).steps == (steps.Compare(),)
        assert planner.plan(v).state is planner.State.DIFFERENT
        assert do(replace(v, me="etcd/1", leader=False)) == []

    def test_corrupt_alarm_is_not_mistaken_for_blocked_client_access(self) -> None:
        v = view(
            generation=record(0, 1, 2),
            etcd=etcd(0, 0, 1, 2, alarms=(view_model.UNATTRIBUTED_CORRUPT,)),
        )
        assert "Open" not in do(v)

    def test_member_differing_from_majority_rejoins(self) -> None:
        gave_up = etcd(2, 0, 1, member(2, healthy=False), service=Service.FAILED)
        v = view(2, disk=Disk(token="one", differs=2), etcd=gave_up)
        assert do(v) == ["RemoveMember", "Stop", "SetAside"]

    def test_mismatch_with_one_peer_triggers_comparison_of_all_members(self) -> None:
        gave_up = etcd(2, 0, 1, member(2, healthy=False), service=Service.FAILED)
        v = view(2, disk=Disk(token="one", differs=1), etcd=gave_up)
        assert do(v) == ["Arm", "Start"]
        assert steps.Start(compare=False) in planner.plan(v).steps
        alone = replace(v, etcd=silent(Service.FAILED))
        assert do(alone) == ["Start", "Arm"]

    def test_leftover_alarm_is_disarmed(self) -> None:
        gone, there = Alarm(99, "CORRUPT"), Alarm(101, "NOSPACE")
        v = view(1, etcd=etcd(1, 0, 1, 2, alarms=(there, gone)), leader=False)
        assert planner.plan(v).steps == (steps.Disarm(gone),)

    def test_removed_member_data_is_set_aside(self) -> None:
        assert do(view(1, etcd=etcd(1, 0, 2))) == ["Stop", "SetAside"]


class TestQuorumLost:
    def lost(self, **values: Any) -> View:
        """Return a view in which two of three units were removed."""
        v = view(etcd=silent(), policy=Policy(recover_quorum_loss=True))
        v = changed(v, 0, voters=("etcd/0", "etcd/1", "etcd/2"), voters_of="one")
        v = replace(v, timers=(("silent:1", 10_000.0 - 61),))
        return replace(v, units=v.units[:1], **values)

    def with_backup(self, revision: int, **values: Any) -> View:
        """Return a view in which the survivor has stopped at revision 8."""
        return self.lost(
            disk=Disk(token="one", facts=DiskFacts(term=2, index=9, revision=8)),
            etcd=silent(STOPPED),
            newest_backup=generation_model.RemoteBackup(revision=revision) if revision else None,
            **values,
        )

    @pytest.mark.parametrize(
        ("revision", "recover", "source"),
        [(8, None, "survivor"), (9, None, "backup"), (9, "etcd/0", "survivor")],
    )
    def test_automatic_recovery_prefers_only_a_newer_backup(self, revision, recover, source):
        (propose,) = planner.plan(self.with_backup(revision, recover=recover)).steps
        assert propose.proposal.source.value == source

    def test_unusable_newer_backup_leaves_the_choice_to_the_operator(self) -> None:
        v = self.with_backup(0, bootstrap_blocker="they cannot be restored")
        assert do(v) == [] and planner.plan(v).state is planner.State.NOT_RECOVERED
        assert do(replace(v, recover="etcd/0")) == ["Propose"]

    def test_failed_newer_backup_is_retried_instead_of_the_disk(self) -> None:
        v = changed(self.with_backup(9), 0, failure=Failure("x", "no route"))
        soon, later = (replace(v, timers=(*v.timers, ("retry", v.now - s))) for s in (61, 301))
        assert do(soon) == [] and planner.plan(soon).state is planner.State.NOT_RECOVERED
        assert planner.plan(later).steps[0].proposal.source is generation_model.Source.BACKUP

    def test_newer_backup_never_replaces_a_quorum_that_returns(self) -> None:
        proposal = planner.plan(self.with_backup(9)).steps[0].proposal
        prepared = Disk(token="one", prepared=(proposal.token,))
        (withdraw,) = planner.plan(view(proposal=proposal, disk=prepared)).steps
        assert isinstance(withdraw, steps.Propose) and withdraw.proposal is None
        assert do(view(0, leader=False, proposal=proposal)) == ["Fail"]
        stopped = self.lost(proposal=proposal, disk=prepared, etcd=silent(STOPPED), leader=False)
        assert do(stopped) == []

    def test_automatic_recovery_stops_etcd_before_proposing(self) -> None:
        assert do(self.lost()) == ["Stop"]
        read = Disk(token="one", facts=DiskFacts(2, 9, 8))
        (propose,) = planner.plan(self.lost(disk=read, etcd=silent(STOPPED))).steps
        assert isinstance(propose, steps.Propose)
        assert propose.proposal is not None
        assert propose.proposal.source is generation_model.Source.SURVIVOR
        assert propose.proposal.initial_members == initial_members(0)

    def test_survivor_stops_etcd_without_waiting_for_clean_shutdown(self) -> None:
        assert steps.Stop(last=True) in planner.plan(self.lost()).steps
        proposal = record(0, number=2, token="two", source=generation_model.Source.SURVIVOR)
        proposed = self.lost(proposal=proposal, leader=False)
        assert planner.plan(proposed).steps[0] == steps.Stop(last=True)

    def test_auto_recovery_waits_for_timeout(self) -> None:
        assert do(self.lost(timers=(("silent:1", 10_000.0 - 59),))) == []

    def test_removed_majority_suggests_recover(self) -> None:
        v = self.lost(policy=Policy())
        assert do(v) == []
        assert planner.plan(v).state is planner.State.QUORUM_LOST
        assert "juju run etcd/leader recover" in planner.plan(v).message

    def test_new_unit_reports_joining(self) -> None:
        v = view(2, etcd=silent(STOPPED), timers=(("silent:1", 1.0),), disk=Disk())
        assert planner.plan(changed(v, 2, last_started=0)).state is planner.State.JOINING
        assert planner.plan(changed(v, 2, last_started=1)).state is planner.State.QUORUM_LOST

    def test_network_partition_never_triggers_recovery(self) -> None:
        v = replace(self.lost(), units=tuple(unit(n) for n in range(3)))
        assert do(v) == []
        assert not quorum_loss.majority_removed(v)

    def test_new_addresses_are_reported(self) -> None:
        v = view(1, leader=False, etcd=silent(), timers=(("silent:1", 1.0),))
        units = tuple(
            unit(n, registered_peer_url=url(n), started=False, peer_url=url(90 + n))
            for n in range(3)
        )
        v = replace(v, units=units)
        assert planner.plan(v).state is planner.State.QUORUM_LOST
        assert f"{url(0)}, {url(1)}, {url(2)}" in planner.plan(v).message
        assert "`juju run etcd/leader recover`" in planner.plan(v).message
        one_stays = changed(v, 2, peer_url=url(2))
        assert "new addresses" not in planner.plan(one_stays).message

    def test_moved_disks_suggest_recover(self) -> None:
        v = view(3, etcd=silent(), timers=(("silent:1", 1.0),))
        v = replace(v, disk=Disk(token="one", member="etcd-0"))
        units = tuple(unit(n + 3, member=f"etcd-{n}") for n in range(3))
        moved = replace(v, units=units)
        assert "`juju run etcd/leader recover`" in planner.plan(moved).message

    def test_no_recovery_if_any_voter_list_still_has_quorum(self) -> None:
        v = self.lost()
        other = unit(1, voters=("etcd/0", "etcd/1"), voters_of="one")
        assert not quorum_loss.majority_removed(replace(v, units=(*v.units, other)))

    def test_no_recovery_if_newer_voter_list_still_has_quorum(self) -> None:
        old = ("etcd/0", "etcd/1", "etcd/2")
        left = [unit(1, voters=old, voters_of="one")]
        left += [unit(n, voters=tuple(f"etcd/{v}" for v in range(n + 1))) for n in (3, 4)]
        left = [change_unit(u, voters_of="one") for u in left]
        v = view(1, units=tuple(left), etcd=silent())
        assert not quorum_loss.majority_removed(v)

    def two(self, **other: Any) -> View:
        """Return a view of two stopped survivors of five. The other unit has newer data."""
        voters = tuple(f"etcd/{n}" for n in range(5))
        v = self.lost(disk=Disk(token="one", facts=DiskFacts(2, 9, 8)))
        v = replace(v, etcd=silent(STOPPED), units=(v.units[0], unit(1)))
        other = {"started": False, "facts": DiskFacts(2, 10, 8), **other}
        return changed(changed(v, 0, voters=voters), 1, **other)

    def test_survivor_with_newest_data_is_chosen(self) -> None:
        (propose,) = planner.plan(self.two()).steps
        assert isinstance(propose, steps.Propose)
        assert propose.proposal is not None
        assert propose.proposal.initial_members == initial_members(1)

    @pytest.mark.parametrize(
        ("other", "expected"),
        [
            ({"started": True, "facts": None}, "etcd/1 to report"),
            (
                {"started": True},
                "etcd/1 to report",
            ),  # its disk facts were read before etcd started
            ({"peer_url": None, "token": None}, "etcd/1 to be installed"),
            ({"alive": False}, "etcd/1 to leave"),
        ],
    )
    def test_recovery_status_names_what_it_waits_for(
        self, other: dict[str, Any], expected: str
    ) -> None:
        v = self.two(**other)
        assert do(v) == []
        assert planner.plan(v).state is planner.State.RECOVERING
        assert expected in planner.plan(v).message
        assert "`juju run etcd/leader recover`" in planner.plan(v).message

    def test_status_suggests_checking_network_first_if_disks_are_intact(self) -> None:
        """A recovery uses one disk, and may lose writes that the others still have."""
        v = view(etcd=silent(), timers=(("silent:1", 10_000.0 - 61),))
        v = replace(v, units=tuple(unit(n, no_quorum=True) for n in range(3)))
        assert re.search("network.*`juju run etcd/leader recover`", planner.plan(v).message)
        for lost in ({"token": None, "known_token": "one"}, {"broken": True}):
            left = changed(changed(v, 1, **lost), 2, **lost)
            assert "network" not in planner.plan(left).message

    def test_restore_is_suggested_only_if_needed(self) -> None:
        v = view(disk=Disk(token="one", broken="bad WAL"))
        assert planner.plan(v).state is planner.State.CORRUPT
        assert "restore" not in planner.plan(v).message
        ill = replace(v, etcd=etcd(0, 0, 1, member(2, healthy=False)))
        assert re.search("etcd-2.*restore time=latest", planner.plan(ill).message)
        pair = view(units=(unit(0), unit(1)), etcd=etcd(0, member(0, corrupt=True), 1), planned=2)
        assert do(pair) == [], "there is no majority to show which is wrong"
        assert "restore time=latest" in planner.plan(pair).message

    def test_survivor_with_large_database_is_not_reported_lost_too_early(self) -> None:
        since = (("proposal:two", 10_000.0 - 600),)
        detail = Survivor(unit="etcd/0")
        v = view(proposal=self.survivor(detail=detail), etcd=silent(STOPPED), timers=since)
        assert "`juju remove-unit --force etcd/0`" in planner.plan(v).message
        large = self.survivor(detail=replace(detail, size=8 * 10**9))
        assert "--force" not in planner.plan(replace(v, proposal=large)).message

    @pytest.mark.parametrize("usable", [True, False])
    def test_damaged_data_suggests_usable_source(self, usable: bool) -> None:
        """`recover` cannot start etcd from damaged data."""
        disk = Disk(token="one", broken="its database is corrupt")
        v = view(disk=disk, etcd=silent(STOPPED), timers=(("silent:1", 1.0),))
        v = replace(v, units=(unit(0), unit(1, broken=not usable, no_quorum=True)))
        order = "recover" if usable else "restore time=latest dry-run=true --wait=1h"
        assert planner.plan(v).state is planner.State.CORRUPT
        assert planner.plan(v).message.endswith(f"`juju run etcd/leader {order}`")

    @pytest.mark.parametrize(("revision", "action"), [(8, "recover"), (0, "restore")])
    def test_status_for_damaged_wal_suggests_recover(self, revision: int, action: str) -> None:
        """Revision 0 means that the database file is unreadable too."""
        facts = unit_record.DiskFacts(2, 9, revision)
        disk = Disk(token="one", facts=facts, broken="bad WAL", wal_damaged=True)
        failed = silent(view_model.Service.FAILED)
        v = view(disk=disk, etcd=failed, units=(unit(0),), planned=1, timers=(("silent:1", 1.0),))
        assert f"juju run etcd/leader {action}" in planner.plan(v).message
        (step,) = planner.plan(replace(v, recover="etcd/0")).steps[:1]
        assert isinstance(step, steps.Propose) and step.proposal is not None
        assert step.proposal.detail.by_operator

    def test_status_suggests_restore_if_the_only_disk_fails(self) -> None:
        failure = Failure("x", "the log is damaged")
        disk = Disk(token="old", facts=DiskFacts(2, 9, 8))
        own = unit(0, token="old", started=False, last_started=0, failure=failure)
        v = fresh(units=(own,), planned=1, disk=disk)
        assert planner.plan(v).state is planner.State.NOT_RECOVERED
        assert planner.plan(v).message.endswith(
            "etcd/leader restore time=latest dry-run=true --wait=1h`"
        )
        proposal = record(0, token="two", source=generation_model.Source.BACKUP, confirmed=False)
        assert do(replace(v, proposal=proposal)) == ["Prepare"]
        disk = replace(disk, prepared=("two",))
        assert do(replace(v, proposal=proposal, disk=disk)) == ["Commit"]
        v = replace(v, generation=proposal, disk=disk)
        assert do(v) == ["StageStart", "Stop", "SetAside"]
        v = replace(v, disk=Disk(prepared=("two",), retained=("old",)))
        assert do(v) == ["Adopt", "Start"]

    def test_older_disk_is_never_used_for_recovery_automatically(self) -> None:
        v = self.two(failure=Failure("old", "no space left"))
        assert do(v) == []
        plan = planner.plan(v)
        assert "retry" in plan.timers
        assert plan.state is planner.State.NOT_RECOVERED
        assert "no space left" in plan.message
        assert "`juju run etcd/leader recover unit=UNIT`" in plan.message
        (again,) = planner.plan(replace(v, timers=(*v.timers, ("retry", 10_000.0 - 61)))).steps
        assert isinstance(again, steps.Propose)
        assert again.proposal is not None
        assert again.proposal.initial_members == initial_members(1)
        (ordered,) = planner.plan(replace(v, recover="etcd/0")).steps
        assert isinstance(ordered, steps.Propose)
        assert ordered.proposal is not None
        assert ordered.proposal.initial_members == initial_members(0)

    def survivor(self, **values: Any) -> Generation:
        return record(
            0,
            number=2,
            token="two",
            source=generation_model.Source.SURVIVOR,
            confirmed=False,
            **values,
        )

    def test_disk_attached_during_recovery_does_not_start_etcd(self) -> None:
        v = view(3, etcd=silent(STOPPED), units=(unit(0), unit(3, started=False)))
        assert do(v) == ["Start"]
        assert "Start" not in do(replace(v, proposal=self.survivor()))

    def test_survivor_waits_for_unknown_voters(self) -> None:
        generation = self.survivor(detail=SourceDetail(previous_token="one"))
        v = view(generation=generation, etcd=silent(STOPPED), disk=Disk(prepared=("two",)))
        v = replace(v, units=(unit(0, token=None, started=False), unit(3)))
        assert do(v) == []
        assert do(changed(v, 3, token=None)) == ["Adopt", "Start"]

    def test_returning_quorum_cancels_recovery(self) -> None:
        (withdraw,) = planner.plan(view(proposal=self.survivor())).steps
        assert isinstance(withdraw, steps.Propose) and withdraw.proposal is None
        prepared = view(proposal=self.survivor(), disk=Disk(token="one", prepared=("two",)))
        assert planner.plan(prepared).steps == (withdraw,)
        cut_off = view(0, leader=False, proposal=self.survivor())
        (fail,) = planner.plan(cut_off).steps
        assert isinstance(fail, steps.Fail) and fail.token == "two"
        assert do(replace(cut_off, etcd=silent())) == ["Stop", "Prepare"]

    def test_recover_uses_the_chosen_unit(self) -> None:
        v = view(etcd=silent(), recover="etcd/2")
        (propose,) = planner.plan(v).steps
        assert isinstance(propose, steps.Propose)
        assert propose.proposal is not None
        assert propose.proposal.initial_members == initial_members(2)

    def test_hook_that_proposes_a_recovery_reports_it(self) -> None:
        lost = view(etcd=silent(), timers=(("silent:1", 10_000.0 - 61),))
        assert "etcd/leader recover" in planner.plan(lost).message
        found = planner.plan(replace(lost, recover="etcd/2"))
        assert found.state is planner.State.RECOVERING
        assert found.message == "Preparing the recovery from etcd/2"

    def test_recover_is_ignored_with_quorum(self) -> None:
        assert do(view(recover="etcd/2")) == []

    def test_total_loss_suggests_restore(self) -> None:
        v = view(etcd=silent(STOPPED), disk=Disk())
        v = replace(v, units=tuple(emptied(n) for n in range(3)))
        v = replace(v, timers=(("silent:1", 10_000.0 - 61),))
        assert do(v) == []
        assert planner.plan(v).state is planner.State.DATA_LOST
        assert "juju run etcd/leader restore" in planner.plan(v).message
        unheard = changed(v, 1, known_token="older")
        assert planner.plan(unheard).state is not planner.State.DATA_LOST
        ready = changed(v, 1, prepared="one", last_started=0)
        assert planner.plan(ready).state is not planner.State.DATA_LOST

    def test_total_loss_reports_backup_problem(self) -> None:
        """The status must not suggest a new deployment while the backups cannot be checked."""
        v = view(etcd=silent(STOPPED), disk=Disk(), timers=(("silent:1", 10_000.0 - 61),))
        v = replace(v, units=tuple(emptied(n) for n in range(3)))
        held = "whether prod/etcd has backups cannot be seen: the store cannot be reached"
        assert planner.plan(replace(v, bootstrap_blocker=held)).message.endswith(held)

    def test_no_total_loss_while_a_unit_is_joining(self) -> None:
        v = view(etcd=silent(STOPPED), disk=Disk())
        v = replace(v, units=tuple(emptied(n) for n in range(3)))
        asked = (("silent:1", 10_000.0 - 61),)
        lost = replace(v, timers=asked)
        for reported in (changed(lost, 2, no_quorum=False), v):
            assert planner.plan(reported).state is not planner.State.DATA_LOST
            assert "recover" not in planner.plan(reported).message.partition("lost for good")[0]
            assert "restore" not in planner.plan(reported).message
        assert planner.plan(lost).state is planner.State.DATA_LOST

    def test_no_total_loss_while_retained_data_exists(self) -> None:
        back = record(0, 1, 2, number=3, source=generation_model.Source.PREVIOUS)
        v = view(etcd=silent(STOPPED), disk=Disk(), generation=back)
        v = replace(v, units=tuple(emptied(n, last_started=2) for n in range(3)))
        v = replace(v, timers=(("silent:3", 10_000.0 - 61),))
        assert planner.plan(v).state is planner.State.DATA_LOST
        assert planner.plan(changed(v, 1, prepared="one")).state is not planner.State.DATA_LOST
        own = replace(v, disk=Disk(retained=("one",)))
        assert planner.plan(own).state is not planner.State.DATA_LOST

    def test_no_total_loss_while_an_initial_member_is_pending(self) -> None:
        late = record(0, 1, 2, confirmed=False)
        v = view(1, etcd=silent(STOPPED), disk=Disk(), generation=late)
        v = replace(v, units=tuple(emptied(n) for n in range(3)))
        since = (("silent:1", 10_000.0 - 301), ("confirm:1", 10_000.0 - 301))
        v = replace(v, timers=since)
        assert planner.plan(v).state is planner.State.DATA_LOST
        assert planner.plan(changed(v, 2, last_started=0)).state is not planner.State.DATA_LOST
        backup = replace(late, source=generation_model.Source.BACKUP)
        again = changed(replace(v, generation=backup), 2, last_started=0)
        assert planner.plan(again).state is not planner.State.DATA_LOST
        failed = changed(again, 2, failure=Failure("one", "no space left"))
        assert planner.plan(failed).state is planner.State.DATA_LOST

    def test_recovery_waits_for_unit_that_has_not_reported(self) -> None:
        v = view(etcd=silent(STOPPED), units=(unit(0, started=False),))
        assert "juju run etcd/leader recover" in planner.plan(v).message
        coming = replace(v, units=(*v.units, Unit("etcd/3")))
        assert "juju run etcd/leader recover" not in planner.plan(coming).message
        assert "`juju remove-unit --force etcd/3`" in planner.plan(coming).message

    def test_total_loss_status_names_unit_that_has_not_reported(self) -> None:
        v = view(etcd=silent(STOPPED), disk=Disk())
        units = (*(emptied(n) for n in range(3)), Unit("etcd/3"))
        v = replace(v, units=units, timers=(("silent:1", 10_000.0 - 61),))
        message = planner.plan(v).message
        assert "etcd/1, etcd/2" in message
        assert "`juju remove-unit --force etcd/3`" in message
        assert planner.plan(replace(v, units=units[:3])).state is planner.State.DATA_LOST


class TestRestartLock:
    def test_lock_is_granted_to_one_unit(self) -> None:
        v = changed(changed(view(), 1, stale=True), 2, stale=True)
        assert planner.plan(v).steps == (steps.Grant("etcd/1", 1),)
        v = replace(v, restart_lock=RestartLock("etcd/1", 1))
        assert do(v) == []
        v = changed(v, 1, stale=False, released_lock=1)
        assert planner.plan(v).steps == (steps.Grant("etcd/2", 2),)

    def test_raft_leader_waits_for_the_others_to_report_and_restart(self) -> None:
        v = changed(view(), 0, stale=True)
        assert do(v) == []
        late = replace(v, timers=tuple((key, v.now - 16) for key in planner.plan(v).timers))
        assert planner.plan(late).steps == (steps.Grant("etcd/0", 1),)
        assert planner.plan(changed(late, 2, stale=True)).steps == (steps.Grant("etcd/2", 1),)

    def test_lock_waits_for_lagging_voter(self) -> None:
        """A lagging voter responds, but acknowledges no writes until it has the whole database."""
        members = [member(n, raft_index=90_000) for n in range(3)]
        v = changed(view(), 1, stale=True)
        for index, planned in ((84_999, []), (85_000, ["Grant"])):
            members[2] = replace(members[2], raft_index=index)
            assert do(replace(v, etcd=etcd(0, *members))) == planned

    def test_lock_holder_transfers_leadership_before_restart(self) -> None:
        v = changed(view(etcd=etcd(0, 0, 1, 2, stale=True)), 0, stale=True)
        v = replace(v, restart_lock=RestartLock("etcd/0", 4))
        assert do(v) == ["MoveLeader"]
        assert do(changed(v, 0, released_lock=4)) == []
        handed = replace(v.etcd, leader=member(1).id)
        assert do(replace(v, etcd=handed)) == ["Restart"]
        broken = replace(handed, members=(member(0), member(1), member(2, healthy=False)))
        assert "Restart" not in do(replace(v, etcd=broken))

    def test_lock_holder_releases_lock_for_leaving_unit(self) -> None:
        v = view(1, restart_lock=RestartLock("etcd/1", 4), etcd=etcd(1, 0, 1, 2, stale=True))
        v = changed(changed(v, 1, stale=True), 2, alive=False)
        assert planner.plan(v).steps == (steps.ReleaseLock(),)
        leaver = replace(v, me="etcd/2", dying=True, etcd=etcd(2, 0, 1, 2))
        assert do(leaver) == []
        assert do(changed(leaver, 1, released_lock=4)) == ["RemoveMember"]

    @pytest.mark.parametrize("leader", [0, 1])
    def test_member_with_new_address_restarts_before_another_unit_leaves(
        self, leader: int
    ) -> None:
        """The leaving unit needs the moved member for quorum, and only a restart reconnects it."""
        listed = etcd(leader, 0, member(1, healthy=leader == 1), 2)  # healthy from its own unit
        v = view(leader, leader=True, etcd=listed)
        v = changed(changed(v, 1, peer_url="https://198.18.9.9:2380"), 2, alive=False)
        leaver = replace(v, me="etcd/2", leader=False, dying=True)
        unreached = etcd(2, 0, member(1, healthy=False), 2)
        assert do(replace(leaver, etcd=unreached)) == []
        assert planner.plan(v).steps == (steps.Grant("etcd/1", 1),)
        mine = replace(v, me="etcd/1", leader=False, restart_lock=RestartLock("etcd/1", 1))
        assert do(replace(mine, etcd=etcd(1, 0, 1, 2))) == ["UpdateMember", "Restart"]
        assert do(changed(v, 1, peer_url=url(1), stale=True)) == []

    def test_unused_lock_is_revoked(self) -> None:
        v = changed(view(restart_lock=RestartLock("etcd/1", 4)), 1, stale=True)
        v = changed(v, 2, alive=False)
        assert do(v) == []
        late = replace(v, timers=((queries.lock_timer_key(v), v.now - 901),))
        assert planner.plan(late).steps == (steps.Grant("", 5),)
        assert do(replace(v, restart_lock=RestartLock("", 5))) == []

    def test_lock_is_released_if_no_restart_is_needed(self) -> None:
        v = view(1, restart_lock=RestartLock("etcd/1", 5))
        assert planner.plan(v).steps == (steps.ReleaseLock(),)
        assert do(changed(v, 1, released_lock=5)) == []
        assert do(changed(v, 1, peer_url="https://198.18.9.9:2380")) == ["UpdateMember", "Restart"]

    def test_released_lock_has_no_timer(self) -> None:
        """A running timer would disable the fast path of `update-status`."""
        v = view(restart_lock=RestartLock("etcd/1", 5))
        assert planner.plan(v).timers == (queries.lock_timer_key(v),)
        assert planner.plan(changed(v, 1, released_lock=5)).timers == ()
        gone = replace(v, restart_lock=RestartLock("etcd/7", 5))
        assert planner.plan(gone).timers == ()

    def test_leader_polls_while_lock_is_held(self) -> None:
        v = changed(view(restart_lock=RestartLock("etcd/1", 5)), 2, stale=True)
        assert [type(x) for x in planner.plan(v).steps] == [steps.ScheduleReconcile]
        late = replace(v, timers=((queries.lock_timer_key(v), v.now - 61),))
        assert planner.plan(late).steps == (steps.Grant("etcd/2", 6),)
        other = replace(v, me="etcd/2", leader=False)
        assert planner.plan(other).steps == (), (
            "the unit gets a relation event, so it need not poll"
        )

    def test_unhealthy_voter_blocks_lock(self) -> None:
        v = view(etcd=etcd(0, 0, 1, member(2, healthy=False)))
        assert do(changed(v, 1, stale=True)) == []

    def test_single_member_needs_no_lock(self) -> None:
        v = view(etcd=etcd(0, 0, stale=True))
        v = replace(v, units=v.units[:1], generation=record(0))
        assert do(v) == ["Restart"]

    def test_new_address_is_registered_before_restart(self) -> None:
        v = changed(
            view(1, restart_lock=RestartLock("etcd/1", 1)), 1, peer_url="https://198.18.9.9:2380"
        )
        planned = planner.plan(v).steps
        assert planned == (steps.UpdateMember(101, "https://198.18.9.9:2380"), steps.Restart())

    def test_member_with_new_address_gets_lock_in_two_member_cluster(self) -> None:
        v = view(etcd=etcd(0, 0, member(1, healthy=False)), generation=record(0, 1))
        v = replace(v, units=v.units[:2])
        v = changed(v, 1, peer_url="https://198.18.9.9:2380")
        assert planner.plan(v).steps == (steps.Grant("etcd/1", 1),)
        mine = replace(v, me="etcd/1", leader=False, restart_lock=RestartLock("etcd/1", 1))
        mine = replace(mine, etcd=etcd(1, 0, member(1, healthy=False)))
        assert do(mine) == ["UpdateMember", "Restart"]

    def test_isolated_member_registers_new_address_without_lock(self) -> None:
        """Two moved members dial each other's old address, so the update cannot need the lock."""
        left, led = member(2, healthy=False), member(3, peer_urls=(url(1),))
        heir = unit(4, member="etcd-2", started=False)
        units = (unit(0), unit(3, member="etcd-1", member_id=103), heir)
        v = view(units=units, etcd=replace(etcd(0, 0, left, led), leader=103))
        assert do(v) == [], "one more restart would cost the quorum"
        disk = Disk(token="one", member="etcd-2")
        alone = replace(v.etcd, local_id=None)
        moved = replace(v, me="etcd/4", leader=False, disk=disk, etcd=alone)
        assert planner.plan(moved).steps[:1] == (steps.UpdateMember(102, url(4)),)
        for other in (
            {"local_id": 102},  # the member is in contact with the cluster
            {"service": STOPPED},
            {"stale": True},  # it runs at the old address
            {"members": tuple(replace(m, healthy=True) for m in v.etcd.members or ())},
        ):
            now = replace(moved, etcd=replace(moved.etcd, **other))
            assert "UpdateMember" not in do(now), other

    def test_status_suggests_manual_restart_if_two_members_have_new_addresses(self) -> None:
        """Restarting either member may cost quorum, because the other may be out of contact."""
        v = view(etcd=etcd(0, 0, member(1, healthy=False), member(2, healthy=False)))
        v = changed(changed(v, 1, peer_url=url(91)), 2, peer_url=url(92))
        assert do(v) == []
        assert re.findall("`(.*?)`", planner.plan(v).message) == [
            "juju exec --unit etcd/1 -- systemctl restart etcd"
        ]
        back = etcd(0, 0, 1, member(2, healthy=False))
        assert planner.plan(replace(v, etcd=back)).steps == (steps.Grant("etcd/2", 1),)

    def test_learner_address_is_not_updated(self) -> None:
        mine = member(1, learner=True, raft_index=0)
        v = changed(view(1, etcd=etcd(1, 0, mine, 2)), 1, peer_url="https://198.18.9.9:2380")
        assert "UpdateMember" not in do(v)


class TestVoterList:
    """A unit republishes its voter list only when others need that."""

    published = KnownVoters(("etcd/0", "etcd/1"), "one")

    def now(self, *voters: int, token: str = "one", me: int = 0, answered: bool = True) -> bool:
        """Return whether the unit publishes these voters instead of its previous list."""
        seen = KnownVoters(tuple(f"etcd/{n}" for n in voters), token)
        account = queries.voters_to_publish(
            self.published, seen, f"etcd/{me}", needed=not answered
        )
        assert account in (self.published, seen)
        return account == seen

    def test_new_voter_is_not_published(self) -> None:
        assert not self.now(0, 1, 2)

    def test_new_voter_is_published_without_quorum(self) -> None:
        assert self.now(0, 1, 2, answered=False)

    def test_removed_voter_is_published(self) -> None:
        assert self.now(0, 2)

    def test_own_promotion_is_published(self) -> None:
        assert self.now(0, 1, 2, me=2)

    def test_unit_waiting_to_join_keeps_its_voter_list(self) -> None:
        assert not self.now(0, 1, 2, me=3)

    def test_new_generation_is_published(self) -> None:
        assert self.now(0, 1, 2, token="two")

    def test_empty_observation_keeps_voter_list(self) -> None:
        unseen = KnownVoters()
        assert (
            queries.voters_to_publish(self.published, unseen, "etcd/0", needed=True)
            == self.published
        )

    def test_restore_after_scale_out_needs_no_wait(self) -> None:
        """etcd/0 was once the only voter. The others must not wait for it to report its stop."""
        voters = ("etcd/0", "etcd/1", "etcd/2")
        proposal = record(0, 1, 2, number=2, token="two", source=generation_model.Source.BACKUP)
        outdated = unit(0, voters=voters[:1], voters_of="one")
        prepared = unit_report.describe_unit(
            outdated,
            etcd(0, 0, 1, 2),
            Disk(token="one", prepared=("two",)),
            KnownVoters(voters, "one"),
            committed=record(0, 1, 2),
            proposal=proposal,
        )

        def must_wait(first: Unit) -> bool:
            others = (unit(n, voters=voters, voters_of="one") for n in (1, 2))
            v = view(1, units=(first, *others), generation=proposal)
            return quorum_loss.old_cluster_may_serve(v, "one", proposal.initial_members)

        assert must_wait(outdated)
        assert not must_wait(prepared)


class TestDependsOnBackups:
    """The remote is listed only when its backups can change the plan."""

    def lost(self, waited: float, **values: Any) -> View:
        timers = ((queries.no_quorum_timer_key(record()), view().now - waited),)
        units = tuple(map(emptied, range(3)))
        return view(units=units, disk=Disk(), etcd=silent(STOPPED), timers=timers, **values)

    def test_leader_lists_backups_before_bootstrap(self) -> None:
        assert bootstrap.depends_on_backups(fresh(0))
        assert not bootstrap.depends_on_backups(fresh(1))

    def test_backups_are_listed_once_loss_is_certain(self) -> None:
        assert not bootstrap.depends_on_backups(view())
        assert not bootstrap.depends_on_backups(self.lost(waited=30))
        assert bootstrap.depends_on_backups(self.lost(waited=61))

    def test_backups_are_not_listed_after_proposal(self) -> None:
        proposal = record(0, 1, 2, number=2, token="two", source=generation_model.Source.BACKUP)
        assert not bootstrap.depends_on_backups(self.lost(waited=61, proposal=proposal))


class TestStates:
    def test_only_leader_polls_for_new_unit(self) -> None:
        v = view(units=(*view().units, unit(3, token=None, started=False, last_started=0)))
        assert planner.plan(v).state is planner.State.DEGRADED
        assert planner.plan(v).steps == (steps.ScheduleReconcile(planner.SLOW),)
        assert (
            planner.plan(replace(v, me="etcd/1", leader=False, etcd=etcd(1, 0, 1, 2))).steps == ()
        )

    def test_restore_preparation_polls_slowly(self) -> None:
        proposal = record(0, 1, 2, number=2, token="two", source=generation_model.Source.BACKUP)
        ready = Disk(token="one", member="etcd-0", prepared=("two",))
        v = replace(view(), proposal=proposal, disk=ready)
        assert planner.plan(v).steps == (steps.ScheduleReconcile(planner.SLOW),)

    def test_unit_with_data_of_old_generation_is_reported(self) -> None:
        v = changed(view(), 2, token="zero")
        assert "etcd/2 to confirm" in planner.plan(v).message
        v = replace(v, etcd=etcd(0, 0, 1, member(2, healthy=False)))
        assert "etcd/2 has not switched" in planner.plan(v).message

    def test_unhealthy_voter_is_polled(self) -> None:
        sick = member(2, healthy=False)
        assert planner.plan(view(1, etcd=etcd(1, 0, 1, sick))).steps == (
            steps.ScheduleReconcile(planner.SLOW),
        )

    @pytest.mark.parametrize("me", [0, 1])
    def test_dead_departing_unit_is_not_polled(self, me: int) -> None:
        """Only an operator can resolve this, so polling would never end."""
        v = changed(view(me, etcd=etcd(me, 0, 1, member(2, healthy=False))), 2, alive=False)
        v = replace(v, planned=2)
        assert "`juju remove-unit --force etcd/2`" in planner.plan(v).message
        assert planner.plan(v).steps == ()
        units = (*v.units, unit(3, token=None, started=False))
        coming = replace(v, units=units, planned=3)
        assert planner.plan(coming).steps == (steps.ScheduleReconcile(planner.SLOW),)

    @pytest.mark.parametrize(
        "broken",
        [
            view(etcd=etcd(0, 0, 1)),
            view(etcd=etcd(0, 0, 1, member(2, healthy=False))),
            view(etcd=etcd(0, 0, 1, member(2, learner=True))),
            view(etcd=etcd(0, 0, 1, 2, alarms=(Alarm(101, "NOSPACE"),))),
            view(etcd=etcd(0, 0, 1, 2, alarms=(view_model.UNATTRIBUTED_CORRUPT,))),
            view(etcd=etcd(0, 0, 1, 2, leader=None)),
            changed(view(), 2, token="zero"),
        ],
    )
    def test_status_is_never_active_while_cluster_has_a_problem(self, broken: View) -> None:
        assert planner.plan(broken).status != "active"


def test_nospace_status_lists_commands_in_order() -> None:
    """If the alarm is only disarmed, the next write arms it again."""
    full = etcd(0, 0, 1, 2, alarms=(Alarm(101, "NOSPACE"),))
    assert "`" not in planner.plan(view(etcd=full)).message, "the charm recovers by itself"
    text = planner.plan(view(etcd=full, policy=view_model.Policy(recover_nospace=False))).message
    named = re.findall(r"`juju run etcd/leader ([a-z-]+)", text)
    assert named == ["compact", "defrag", "alarm-disarm"]


def test_invalid_certificate_dates_are_reported_as_clock_problem() -> None:
    lost = view(etcd=silent(clock_skewed=True), timers=(("silent:1", 10_000.0 - 61),))
    assert planner.plan(lost).state is planner.State.CLOCK
    assert "1970-01-01 02:46 UTC" in planner.plan(lost).message
    brief = replace(lost, timers=())
    assert planner.plan(brief).state is planner.State.DEGRADED


def test_unusable_restored_data_is_reported_once() -> None:
    restored = replace(
        record(0, 1, 2),
        number=2,
        source=generation_model.Source.BACKUP,
        confirmed=False,
        detail=SourceDetail(previous_token="old", previous_number=1),
    )
    disk = Disk(token=restored.token, broken="its database is corrupt")
    broken = view(1, generation=restored, disk=disk, etcd=silent(Service.FAILED))
    broken = changed(broken, 2, retained="old")
    assert planner.plan(broken).steps == (steps.Fail(restored.token, "its database is corrupt"),)
    said = changed(broken, 1, failure=Failure(restored.token, "its database is corrupt"))
    assert not any(isinstance(step, steps.Fail) for step in planner.plan(said).steps)
    leader = replace(said, me="etcd/0", leader=True, disk=Disk(restored.token), etcd=silent())
    (commit,) = planner.plan(leader).steps
    assert isinstance(commit, steps.Commit)
    assert commit.generation.source is generation_model.Source.PREVIOUS
    assert commit.generation.token == "old"


class TestCutOff:
    """A member that cannot dial the others looks healthy while they dial it."""

    def test_cut_off_member_blocks_restarts(self):
        v = changed(changed(view(), 2, stale=True), 1, cut_off=True)
        assert do(v) == []
        assert planner.plan(changed(v, 1, cut_off=False)).steps == (steps.Grant("etcd/2", 1),)

    def test_cut_off_member_may_restart(self):
        v = changed(changed(view(), 2, stale=True), 1, cut_off=True, stale=True)
        assert planner.plan(v).steps == (steps.Grant("etcd/1", 1),)

    def test_cut_off_member_is_degraded(self):
        v = changed(view(1), 1, cut_off=True)
        plan = planner.plan(v)
        assert plan.state is planner.State.DEGRADED
        assert "etcd/1 cannot connect" in plan.message
        assert any(isinstance(step, steps.ScheduleReconcile) for step in plan.steps)


def test_initial_member_prepared_for_any_generation_may_still_start() -> None:
    survivor = replace(
        record(1), source=generation_model.Source.SURVIVOR, number=2, token="two", confirmed=False
    )
    v = replace(view(0, etcd=etcd(0)), generation=survivor)
    reported = {"token": None, "last_started": 1, "known_token": "two"}
    for prepared, may in ((None, False), ("two", True), ("three", True)):
        unit = changed(v, 1, prepared=prepared, **reported).unit("etcd/1")
        assert unit is not None
        assert queries.may_start(v, unit) is may


def test_large_database_extends_join_timeout() -> None:
    """Otherwise a learner of a large cluster is removed before it has the whole database."""
    sizes = (0, 8 * 10**9)
    for size, waited, done in zip(sizes, (1_000, 8_000), (["RemoveMember"], []), strict=True):
        joining = etcd(0, member(0, size=size), member(1, size=size), blank(2))
        units = (unit(0), unit(1), unit(2, token=None, started=False))
        v = view(units=units, etcd=joining)
        assert do(replace(v, timers=(("learner:102:0", v.now - waited),))) == done
        without = replace(v, units=units[:2], timers=(("learner:102:0", 0.0),))
        assert do(without) == ["RemoveMember"], "a learner without a unit gets no extra time"


@pytest.mark.parametrize("started", [False, True])
def test_large_survivor_database_extends_confirmation_timeout(started: bool) -> None:
    """Otherwise the recovery is rolled back while etcd starts, to data that has no quorum."""
    facts = DiskFacts(2, 9, 8, size=8 * 10**9)
    units = (unit(0, started=False), unit(1, started=started, facts=facts))
    v = view(units=units, etcd=silent(), recover="etcd/1", timers=(("silent:1", 1.0),))
    (step,) = planner.plan(v).steps
    assert isinstance(step, steps.Propose) and step.proposal is not None
    committed = replace(step.proposal, detail=replace(step.proposal.detail, previous_token="one"))
    since = ((committed.confirm_timer_key, v.now - 600),)
    starting = view(units=units, generation=committed, etcd=silent(), timers=since)
    assert "Commit" not in do(starting)


@pytest.mark.parametrize(("size", "state"), [(0, "QUORUM_LOST"), (8 * 10**9, "DEGRADED")])
def test_status_does_not_suggest_recover_while_large_database_loads(size: int, state: str) -> None:
    disk = Disk(token="one", facts=DiskFacts(2, 9, 8, size=size))
    units = tuple(unit(n, started=False, no_quorum=True) for n in range(3))
    v = view(units=units, disk=disk, etcd=silent(), timers=(("silent:1", 10_000.0 - 300),))
    found = planner.plan(v)
    assert found.state is planner.State[state]
    assert ("recover" in found.message) is (size == 0)
