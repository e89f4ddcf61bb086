"""Random histories of backups keep their invariants.

A sample runs in `make test`, and `make histories` plays 100,000.
"""

from __future__ import annotations

import pytest

from simulation.backups import history, seams

BLOCK = 100


@pytest.mark.parametrize(
    "first",
    [
        pytest.param(seed, marks=() if seed in history.SHORT_RUN else pytest.mark.slow)
        for seed in range(0, 1000, BLOCK)
    ],
)
def test_random_histories_keep_invariants(first):
    with seams.installed() as root:
        found = {seed: history.play(root, seed) for seed in range(first, first + BLOCK)}
    assert not {seed: why for seed, why in found.items() if why}


@pytest.mark.parametrize(
    "script",
    [
        ("drill", "stop_production", "advice", "advice"),
        ("drill", "stop_production", "remove_other"),
        ("twin", "advice", "advice"),
        ("back_up", "wait", "steal_key"),
    ],
    ids="-".join,
)
def test_threats_to_the_folder_keep_invariants(script):
    with seams.installed() as root:
        found = {seed: history.play(root, seed, script) for seed in range(10)}
    assert not {seed: why for seed, why in found.items() if why}


@pytest.mark.parametrize(
    "script",
    [
        ("wait", "standby", "change_passphrase", "write", "change_passphrase", "standby"),
        ("wait", "miss_comparison"),
        ("lose_segment",),
        ("fill_store",),
    ],
    ids="-".join,
)
def test_new_application_restores_what_health_promised(script):
    with seams.installed() as root:
        found = {seed: history.play(root, seed, script) for seed in range(15)}
    assert not {seed: why for seed, why in found.items() if why}


def test_health_keeps_a_revert_that_the_store_refused_to_record():
    with seams.installed() as root:
        script = ("wait_hours", "inherit", "wait_days", "set_retention", "move_leader", "compact")
        later = ("store_read_only", "resume", "wait", "resume")
        assert history.play(root, 3906, (*script, *later)) == ""


def test_expired_backup_on_a_locked_store_is_not_copied_again():
    with seams.installed() as root:
        script = ("back_up", "replace_units", "interrupt", "wait", "wait", "back_up", "wait")
        assert history.play(root, 659, script) == ""


def test_round_of_copies_that_outlasts_a_restore_prunes_nothing():
    with seams.installed() as root:
        script = ("toggle_remote", "wait_hours", "inherit", "wait_hours", "restore_by_id")
        assert history.play(root, 1569, script) == ""


def test_damaged_copy_on_a_locked_store_stops_no_copying():
    with seams.installed() as root:
        script = ("wait_hours", "inherit", "wait_days", "remove_other", "corrupt", "remove_other")
        assert history.play(root, 17082, (*script, "set_retention", "remove_other")) == ""


def test_damaged_manifest_with_an_intact_twin_stops_no_recovery():
    with seams.installed() as root:
        assert history.play(root, 20869, ("wait_hours", "corrupt", "revert")) == ""


def test_new_archiver_may_delete_a_damaged_last_segment():
    with seams.installed() as root:
        assert history.play(root, 24406, ("corrupt", "restart", "store_down", "store_down")) == ""


def test_retention_counts_a_cluster_together_after_it_takes_its_folder_back():
    with seams.installed() as root:
        script = ("toggle_remote", "wait_hours", "twin", "set_retention", "twin", "replace_units")
        assert history.play(root, 38153, (*script, "restart", "wait_hours")) == ""


def test_archive_that_began_after_a_tied_backup_is_joined_to_a_backup():
    with seams.installed() as root:
        script = ("wait", "resume", "restore_slowly", "damage", "damage", "wait")
        assert history.play(root, 40031, script) == ""


def test_replaced_cluster_expires_on_a_secondary_remote_that_got_it_late():
    with seams.installed() as root:
        script = ("recover", "wait", "recover", "compact", "toggle_copy")
        assert history.play(root, 72691, script) == ""


def test_copies_from_before_a_revert_call_for_no_restore_after_starting_over():
    with seams.installed() as root:
        script = ("wait", "restart", "resume", "restart", "empty_store", "wait")
        assert history.play(root, 11749, script) == ""


def test_advice_ends_the_copy_error_of_a_damaged_base_backup():
    with seams.installed() as root:
        assert history.play(root, 47759, ("heal", "corrupt", "heal", "toggle_copy")) == ""
