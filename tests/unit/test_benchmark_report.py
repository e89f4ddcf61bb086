"""The data file of `make bench`, and the performance page that is generated from it."""

from __future__ import annotations

import importlib
import pathlib
import types
import xml.etree.ElementTree as ET

import pytest


@pytest.fixture
def bench(monkeypatch):
    monkeypatch.syspath_prepend(pathlib.Path(__file__).parents[2])
    importlib.import_module("benchmarks.__main__")  # Import all modules while the path is set.
    modules = ("report.page", "report.results", "support.figures")
    return types.SimpleNamespace(
        **{m.rpartition(".")[2]: importlib.import_module(f"benchmarks.{m}") for m in modules}
    )


def restores(bench, *points: tuple[int, float]) -> list:
    figures = bench.figures
    return [figures.Figure(figures.FILE_RESTORE, s, s / 2, 2, size=size) for size, s in points]


def test_partial_run_keeps_other_figures(bench, tmp_path):
    path = tmp_path / "results.json"
    bench.results.record(path, "restore", "first", restores(bench, (64, 10), (1024, 40)))
    bench.results.record(path, "deploy", "second", [bench.figures.Figure("Deployment", 5)])
    bench.results.record(path, "restore", "third", restores(bench, (64, 8)))
    stored = [(r.command, r.figure.size, r.figure.value) for r in bench.results.load(path)]
    assert stored == [("second", 0, 5), ("third", 64, 8), ("first", 1024, 40)]


def test_figure_of_two_benchmarks_is_stored_once(bench, tmp_path):
    path = tmp_path / "results.json"
    bench.results.record(path, "whole", "first", restores(bench, (64, 10), (1024, 40)))
    bench.results.record(path, "part", "second", restores(bench, (64, 8)))
    assert [result.figure.value for result in bench.results.load(path)] == [8, 40]


@pytest.mark.parametrize(
    ("points", "size", "expected"),
    [
        ([], 1024, "not measured"),
        ([(64, 10)], 1024, "not measured"),
        ([(1024, 40)], 1024, "40 s (measured)"),
        ([(64, 10), (1024, 40)], 4096, "about 140 s (extrapolated)"),
        ([(64, 99), (1024, 40), (8192, 110)], 4096, "about 70 s (interpolated)"),
        ([(64, 5), (1024, 4)], 8192, "about 4 s (extrapolated)"),
    ],
)
def test_estimate_names_its_method(bench, points, size, expected):
    assert bench.page.estimate(restores(bench, *points), size) == expected


@pytest.mark.parametrize(("value", "met"), [(30, True), (30.1, False)])
def test_goal_is_met_only_within_its_ratio_to_baseline(bench, value, met):
    assert bench.figures.Figure("Restore", value, 10, 3).met == met


def test_page_has_only_plots_with_data(bench, tmp_path):
    path, plot = tmp_path / "results.json", tmp_path / "images" / "restore-time.svg"
    for folder in ("images", "reference", "contributing"):
        (tmp_path / folder).mkdir()
    bench.results.record(path, "restore", "the command", restores(bench, (64, 10), (1024, 40)))
    bench.page.write(bench.results.load(path), tmp_path)
    method = (tmp_path / bench.page.METHOD_PAGE).read_text()
    assert "`the command`" in method and "| 40 s | 20 s (by hand) | 2.00 |" in method
    text = (tmp_path / bench.page.PAGE).read_text()
    assert plot.name in text and "restore-downtime.svg" not in text
    assert len(ET.parse(plot).findall("{*}circle")) == 4

    bench.page.write([], tmp_path)
    assert not plot.exists() and ".svg" not in (tmp_path / bench.page.PAGE).read_text()


def test_table_has_only_the_newest_host(bench):
    def backup(hardware: str, date: str, keys: int, seconds: float):
        figure = bench.figures.Figure(bench.figures.BACKUP, seconds, keys=keys)
        return bench.results.Result("many-keys", "the command", hardware, date, figure)

    old = backup("old host", "2027-01-01", 50_000, 11)
    new = backup("new host", "2027-01-02", 500_000, 77)
    text = bench.page.render([old, new])[bench.page.PAGE]
    assert "new host" in text and "| not measured | 77 s (measured) | not measured |" in text
    assert "old host" not in text


def test_performance_page_is_current(bench):
    for name, text in bench.page.render(bench.results.load(bench.results.FILE)).items():
        assert (bench.page.DOCS / name).read_text() == text, "run make bench BENCH=page"
