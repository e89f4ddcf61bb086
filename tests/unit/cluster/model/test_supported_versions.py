"""Warnings about etcd versions, and upgrade paths."""

from __future__ import annotations

import re

import pytest

from cluster.model import versions


@pytest.mark.parametrize(
    ("version", "words"),
    [
        ("3.3.27", "etcd 3.3.27 is out of support"),
        ("3.4.30", "etcd 3.4.30 is out of support since 2026-05-15"),
        ("3.4.45", "etcd 3.4.45 is out of support since 2026-05-15"),
        ("3.5.16", "etcd 3.5.16 lacks fixes that 3.5.37 has"),
        ("3.5.37", ""),
        ("3.6.17", "etcd 3.6.17 lacks fixes that 3.6.18 has"),
        ("3.6.18", ""),
        ("3.7.5", ""),
        ("3.8.0", ""),
        ("3.8.0-alpha.0", ""),
        ("", ""),
        ("unknown", ""),
    ],
)
def test_outdated_version_is_reported(version: str, words: str):
    assert versions.outdated_warning(version) == words
    assert versions.upgrade_advice(version).startswith(words)
    assert bool(versions.upgrade_advice(version)) is bool(words)


def test_advice_names_the_safe_release():
    assert "attach etcd 3.5.37 or later" in versions.upgrade_advice("3.5.16")


@pytest.mark.parametrize(
    ("installed", "wanted", "stops"),
    [
        ((3, 5, 16), (3, 6), [(3, 5, 37), (3, 6, 18)]),
        ((3, 5, 32), (3, 6), [(3, 6, 18)]),
        ((3, 5, 16), (3, 7), [(3, 5, 37), (3, 6, 18), (3, 7, 5)]),
        ((3, 4, 30), (3, 5), [(3, 5, 37)]),
        ((3, 6, 10), (3, 7), [(3, 6, 18), (3, 7, 5)]),
        ((3, 7, 5), (3, 9), [(3, 8), (3, 9)]),
        ((3, 5, 33), (3, 5), [(3, 5, 37)]),
        ((3, 5, 37), (3, 5), []),
    ],
)
def test_upgrade_path_includes_every_step(
    installed: versions.Version,
    wanted: versions.MinorVersion,
    stops: list[versions.Version | versions.MinorVersion],
):
    assert versions.upgrade_path(installed, wanted) == stops


def test_instructions_list_releases_in_order():
    assert versions.upgrade_instructions((3, 5, 32), (3, 6)) == (
        "attach etcd 3.6.18 or later as the etcd resource"
    )
    named = re.findall(r"3\.\d+\.\d+", versions.upgrade_instructions((3, 5, 16), (3, 7)))
    assert named == ["3.5.37", "3.6.18", "3.7.5"]


def test_restore_into_empty_cluster_needs_no_upgrade_path():
    direct = "attach etcd 3.7.5 or later as the etcd resource"
    assert versions.restore_instructions((3, 5, 16), (3, 7), empty=True) == direct
    assert "attach" not in versions.restore_instructions((3, 6, 18), (3, 7), empty=False)
    message = versions.restore_instructions((3, 5, 16), (3, 8), empty=False)
    assert message.startswith(versions.upgrade_instructions((3, 5, 16), (3, 8)))
    assert "new application" in message


def test_restore_advises_no_release_during_a_downgrade():
    text = versions.restore_instructions((3, 5, 37), (3, 6), empty=False, awaited="resume it")
    assert text.startswith("resume it") and "attach" not in text
