"""The table of `list-backups`."""

from __future__ import annotations

import pytest

from backup.catalog.listing import Listing, Location
from backup.catalog.pins import BackupPin
from commands.backups import list_backups
from etcd.admin import formatting
from support.any_record import replace
from support.memory_store import manifest

NOW = 1_800_000_000.0


def remote(*backups, **fields) -> Listing:
    return Listing(backups, **{"authentic": frozenset(each.id for each in backups), **fields})


def disks(*found) -> Listing:
    named = [(unit, replace(each, id=f"local-{each.id}")) for unit, each in found]
    locations = {each.id: Location(unit, "/file") for unit, each in named}
    return Listing(tuple(each for _, each in named), local=locations)


def read_rows(*listings) -> list[dict[str, str]]:
    lines = list_backups.format_backups(*listings).splitlines()
    head, *rows = ([c.strip() for c in x.split("|")[1:-1]] for x in lines if x.startswith("|"))
    assert head[:4] == ["ID", "TAKEN AT", "REVISION", "DB SIZE"]
    return [dict(zip(head, row, strict=True)) for row in rows]


def test_table_merges_all_places_newest_first():
    at = {revision: manifest(NOW + revision, revision) for revision in range(1, 7)}
    stored = remote(
        at[6],
        at[4],
        at[1],
        copied=frozenset({at[4].id, at[1].id}),
        secondary_only=frozenset({at[1].id}),
    )
    local = disks(("etcd/0", at[3]), ("etcd/1", at[5]), ("etcd/1", at[2]))
    assert [(row["REVISION"], row["WHERE"]) for row in read_rows(stored, local)] == [
        ("6", "remote"),
        ("5", "etcd/1 disk"),
        ("4", "both remotes"),
        ("3", "etcd/0 disk"),
        ("2", "etcd/1 disk"),
        ("1", "2nd remote"),
    ]


def test_table_keeps_latest_first_after_a_clock_went_back():
    rows = read_rows(remote(manifest(NOW - 60, 9), manifest(NOW, 8)))
    assert [row["REVISION"] for row in rows] == ["9", "8"]


@pytest.mark.parametrize(
    ("changes", "signed", "state"),
    [
        ({}, True, "unverified"),
        ({"verified_at": NOW}, True, "verified"),
        ({"verified_at": NOW, "compared": False}, True, "uncompared"),
        ({"verified_at": NOW, "compared": True}, False, "unsigned"),
    ],
)
def test_table_gives_the_state(changes, signed, state):
    backup = manifest(NOW, 5, **changes)
    (row,) = read_rows(remote(backup) if signed else Listing((backup,)))
    assert row["STATE"] == state


def test_table_fits_a_terminal():
    backup = manifest(NOW, 999_999_999, full_size=8_000_000_000)
    pins = {backup.id: BackupPin("a long reason " * 14, "etcd/0", NOW)}
    stored = Listing((backup,), pins=pins, copied=frozenset({backup.id}))
    text = list_backups.format_backups(stored, disks(("etcd/10", backup)))
    assert max(map(len, text.splitlines())) <= formatting.WIDTH + 2


@pytest.mark.parametrize("digits", range(9, 14))
def test_long_revisions_keep_the_border(digits):
    backup = manifest(NOW, 10 ** (digits - 1))
    text = list_backups.format_backups(remote(backup), disks(("etcd/10", backup)))
    assert len({len(line) for line in text.splitlines() if line[0] in "+|"}) == 1
