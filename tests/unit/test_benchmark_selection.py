"""`make bench` selects benchmarks by name or by group."""

from __future__ import annotations

import importlib
import pathlib

import pytest


@pytest.fixture
def cli(monkeypatch):
    monkeypatch.syspath_prepend(pathlib.Path(__file__).parents[2])
    return importlib.import_module("benchmarks.__main__")


def test_names_select_each_benchmark_once(cli):
    selected = cli.select(["restore", "restore", "add-unit"])
    assert [each.name for each in selected] == ["restore", "add-unit"]


def test_clients_selects_its_parts(cli):
    selected = {each.name for each in cli.select(["clients"])}
    assert selected == {"clients-small", "clients-medium", "defrag", "idle-keepers"}
    assert selected < set(cli.page.PUBLISHED) < {each.name for each in cli.BENCHMARKS}


def test_no_name_selects_every_benchmark_once(cli):
    assert {each.name for each in set(cli.BENCHMARKS) - set(cli.select([]))} == {
        "backup-restore",
        "restore-keys",
        "usage-undelete",
        "verified-backup",
        "verify",
    }
    assert len({each.name for each in cli.BENCHMARKS}) == len(cli.BENCHMARKS)


def test_unknown_name_runs_nothing(cli, capsys):
    assert cli.main(["deploy", "no-such-benchmark"]) == 2
    assert "BENCH=list" in capsys.readouterr().out


def test_list_prints_every_name(cli, capsys):
    assert cli.main(["list"]) == 0
    names = [line.split()[0] for line in capsys.readouterr().out.splitlines()]
    assert names == [each.name for each in cli.BENCHMARKS]
