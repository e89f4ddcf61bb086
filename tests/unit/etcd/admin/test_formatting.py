"""Tables and JSON records."""

from __future__ import annotations

import json

from cluster.model.view import Member
from etcd.admin import formatting
from etcd.admin.formatting import EndpointStatuses
from etcd.client import responses
from support.any_record import replace

MEMBER = Member(10, "etcd-0", ("https://198.18.0.10:2380",), ("https://198.18.0.10:2379",))
STATUS = responses.EndpointStatus(
    MEMBER.client_urls[0], 10, 7, "3.5.16", 20480, 16384, 10, False, 2, 9, 9, (), 0.002
)


def test_endpoint_table_shows_roles_and_errors():
    probes = (responses.Probe(STATUS.endpoint, STATUS), responses.Probe("x", None, "dead"))
    *lines, error = EndpointStatuses(probes).table().splitlines()
    assert len({len(line) for line in lines}) == 1
    assert lines[1].split("|")[1].strip() == "ENDPOINT"
    assert "| 20 kB" in lines[3] and "| leader " in lines[3]
    assert error == "x: dead"
    assert formatting.member_table([MEMBER, MEMBER]).count("started") == 2
    assert formatting.member_table(()).count("\n") == 3


def test_member_tables_fit_a_terminal():
    url, member_id = "https://172.31.100.100:2379", 2**64 - 1
    status = replace(
        STATUS, member_id=member_id, db_size=10**8, db_in_use=10**8, raft_applied=10**7
    )
    probes = (responses.Probe(url, status), responses.Probe(url, None, "a long error " * 20))
    members = [Member(member_id, "etcd-10", (url,), (url,))] * 7
    zoned = formatting.member_table(members, {member_id: "eu-central-1a"})
    assert "etcd-10 in eu-central-1a" in zoned
    assert max(map(len, f"{EndpointStatuses(probes).table()}\n{zoned}".splitlines())) <= 120


def test_endpoint_table_shows_versions():
    new = replace(STATUS, version="3.6.8", storage_version="3.6.0")
    table = EndpointStatuses((responses.Probe(new.endpoint, new),), "3.5.0").table()
    assert "| 3.6.8   | 3.6.0 " in table and table.endswith("\ncluster version 3.5.0")


def test_long_key_widens_only_its_own_row():
    table = formatting.format_table(("REVISION", "KEY"), [("7", "short"), ("8", "k" * 200)])
    (wide,) = (line for line in table.splitlines() if len(line) > formatting.WIDTH)
    assert "k" * 200 in wide


def test_table_cell_cannot_add_rows():
    """Otherwise a key's name could forge a row, such as a revision to restore."""
    rows = [("7", "a |\n| 3 | the last good one"), ("8", "b\tc\x1b[2J")]
    lines = formatting.format_table(("REVISION", "KEY"), rows).splitlines()
    assert len(lines) == 6
    assert len({len(line) for line in lines}) == 1
    assert all(line.isprintable() for line in lines)


def test_records_are_valid_json():
    follower = replace(STATUS, member_id=11)
    probes = tuple(responses.Probe(each.endpoint, each) for each in (STATUS, follower))
    rows = json.loads(formatting.to_json(EndpointStatuses(probes, "3.5.0").records()))
    assert rows[0]["is_leader"] and rows[1]["member_id"] == "b" and not rows[1]["is_leader"]
    assert rows[0]["cluster_version"] == "3.5.0" and rows[0]["storage_version"] == ""
    printed = json.loads(formatting.to_json(formatting.member_records([MEMBER])))
    assert printed[0]["id"] == "a" and printed[0]["peer_urls"] == ["https://198.18.0.10:2380"]


def test_sizes_use_decimal_units():
    assert [formatting.format_size(n) for n in (0, 999, 20480, 1_500_000, 2_300_000_000)] == [
        "0 B", "999 B", "20 kB", "1.5 MB", "2.3 GB",
    ]  # fmt: skip


def test_wide_characters_keep_the_border():
    table = formatting.format_table(("KEY",), [("設定",), ("cafe\u0301",), ("abcd",)])
    assert table.splitlines()[2:] == [
        "+------+",
        "| 設定 |",
        "| cafe\u0301 |",
        "| abcd |",
        "+------+",
    ]


def test_table_has_no_character_that_juju_would_quote():
    assert "| a\\U0001f511 |" in formatting.format_table(("KEY",), [("a\U0001f511",)])
