"""What is said of a version, and the roads between them."""

from __future__ import annotations

import pytest

from cluster.model import versions


@pytest.mark.parametrize(
    ("version", "words"),
    [
        ("3.3.27", "etcd 3.3.27 is out of support"),
        ("3.4.30", "etcd 3.4.30 is out of support since 2026-05-15"),
        ("3.4.45", "etcd 3.4.45 is out of support since 2026-05-15"),
        ("3.5.16", "etcd 3.5.16 lacks fixes that 3.5.34 has"),
        ("3.5.34", ""),
        ("3.6.14", "etcd 3.6.14 lacks fixes that 3.6.15 has"),
        ("3.6.16", ""),
        ("3.7.3", ""),
        ("3.8.0", ""),
        ("3.8.0-alpha.0", ""),
        ("", ""),
        ("unknown", ""),
    ],
)
def test_given_a_version_when_judged_then_what_it_lacks_is_said(version: str, words: str):
    assert versions.outdated(version) == words
    assert versions.advice(version).startswith(words)
    assert bool(versions.advice(version)) is bool(words)


def test_given_the_distributions_version_when_asked_then_the_release_to_attach_is_named():
    assert versions.advice("3.5.16") == (
        "etcd 3.5.16 lacks fixes that 3.5.34 has (a member that caught up from the leader may not "
        "start again after a power cut): attach etcd 3.5.34 or later as the etcd resource"
    )


@pytest.mark.parametrize(
    ("installed", "wanted", "stops"),
    [
        ((3, 5, 16), (3, 6), [(3, 5, 34), (3, 6, 15)]),
        ((3, 5, 32), (3, 6), [(3, 6, 15)]),
        ((3, 5, 16), (3, 7), [(3, 5, 34), (3, 6, 15), (3, 7, 3)]),
        ((3, 4, 30), (3, 5), [(3, 4, 45), (3, 5, 34)]),
        ((3, 6, 10), (3, 7), [(3, 6, 15), (3, 7, 3)]),
        ((3, 7, 3), (3, 9), [(3, 8), (3, 9)]),
        ((3, 5, 33), (3, 5), [(3, 5, 34)]),
        ((3, 5, 34), (3, 5), []),
    ],
)
def test_given_two_versions_when_asked_for_the_road_then_no_stop_is_left_out(
    installed: versions.Version,
    wanted: versions.MinorVersion,
    stops: list[versions.Version | versions.MinorVersion],
):
    assert versions.stops(installed, wanted) == stops


def test_given_a_road_of_several_stops_when_told_then_each_waits_for_the_one_before():
    assert versions.road((3, 5, 32), (3, 6)) == (
        "attach etcd 3.6.15 or later as the etcd resource"
    )
    assert versions.road((3, 5, 16), (3, 7)) == (
        "attach etcd 3.5.34 or later, then 3.6.15 or later, then 3.7.3 or later as the etcd "
        "resource, each once every unit runs the one before"
    )


def test_given_a_backup_of_a_newer_etcd_when_no_unit_has_data_then_no_stop_is_asked_for():
    direct = "attach etcd 3.7.3 or later as the etcd resource"
    assert versions.road_to_restore((3, 5, 16), (3, 7), empty=True) == direct
    assert versions.road_to_restore((3, 6, 15), (3, 7), empty=False) == direct
    told = versions.road_to_restore((3, 5, 16), (3, 7), empty=False)
    assert told == (
        f"{versions.road((3, 5, 16), (3, 7))}; a new application that is deployed with etcd 3.7.3 "
        "or later can restore it at once"
    )
