"""The proof suite's table and plot."""

from __future__ import annotations

import dataclasses
import math
import pathlib
import xml.etree.ElementTree as ElementTree

from integration.consistency import page
from integration.consistency.judge import Figures

FINE = page.Row(
    page.Label("restore", "one-way cut", "after Adopt"), (), Figures(900, 3, 4.0, 5.5, 61.0), 80.0
)
BAD = page.Row(
    page.Label("split-brain", "", ""),
    ("split: two clusters", "deaf: a <watcher>", "split: again"),
    Figures(10, 9, 1.0, 66.0, math.inf),
    100.0,
)


def test_table_shows_a_step_that_was_not_reached():
    assert "not reached" not in page.table([FINE])
    missed = dataclasses.replace(FINE, missed_step=True)
    assert "after Adopt (not reached)" in page.table([missed])


def test_table_shows_each_verdict_once():
    lines = page.table([FINE, BAD]).splitlines()
    assert lines[1].split("  ")[0] == "restore"
    assert "clear" in lines[1]
    assert "61 s" in lines[1]
    assert "3 of 900" in lines[1]
    assert "5.5 s" in lines[1]
    assert "split, deaf" in lines[2]
    assert "never" in lines[2]
    assert "healthy after never, 9 of 10 requests failed" in BAD.words
    without_fault = dataclasses.replace(
        BAD, figures=dataclasses.replace(BAD.figures, healthy_after=None)
    )
    assert "never" not in without_fault.cells
    assert without_fault.words.startswith("9 of 10 requests failed")


def test_page_has_every_row_and_the_plot(tmp_path: pathlib.Path):
    page.write(tmp_path, [FINE, BAD], {"split-brain": "A majority returns"})
    text = (tmp_path / "proof.md").read_text()
    assert "2 runs took 3 minutes in total, and 1 of them found an error." in text
    assert "proof.svg" in text
    assert "| A majority returns | split, deaf | never | 9 of 10 | 66.0 s |" in text
    assert "split-brain" not in text + (tmp_path / "proof.svg").read_text()
    assert "| restore | one-way cut | after Adopt | clear | 61 s | 3 of 900 | 5.5 s |" in text


def test_plot_places_each_run_by_its_gap():
    root = ElementTree.fromstring(page.plot([FINE, BAD]))
    dots = [node for node in root.iter() if node.tag.endswith("circle")]
    assert len(dots) == 2
    places = [float(dot.get("cx", "0")) for dot in dots]
    assert places[1] > places[0]


def test_empty_plot_is_valid_svg():
    ElementTree.fromstring(page.plot([]))


def test_label_slug_is_a_plain_file_name():
    assert FINE.label.slug == "restore-one-way-cut-after-adopt"
    assert BAD.label.slug == "split-brain"
