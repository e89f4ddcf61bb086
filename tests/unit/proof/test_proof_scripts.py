"""Every pair and every case runs to its end on a fake lab, and never uses a removed unit."""

from __future__ import annotations

import ast
import pathlib

import fake_lab
import pytest

from integration.consistency import cases, matrix

PAIRS = [
    matrix.Pair(*parts, seed=seed)
    for seed, parts in enumerate(matrix.everything())
]  # fmt: skip


@pytest.fixture
def lab() -> fake_lab.Lab:
    return fake_lab.Lab()


@pytest.mark.parametrize("pair", PAIRS, ids=str)
def test_action_and_fault_pair_ends_healthy_with_fault_undone(lab, pair):
    matrix.deploy(lab, [pair])
    matrix.play(lab, pair)
    assert lab.complaints == []
    assert lab.settled
    assert lab.began
    assert lab.undo == []
    assert not lab.missed_step
    matrix.ready_again(lab, pair)
    if lab.healthy(matrix.UNITS, 1):
        assert len(lab.units()) == matrix.UNITS


def test_step_that_is_not_reached_is_recorded(lab):
    pair = next(pair for pair in PAIRS if pair.moment != matrix.BEFORE)
    lab.await_held = lambda *_: False
    matrix.deploy(lab, [pair])
    matrix.play(lab, pair)
    assert lab.missed_step


@pytest.mark.parametrize("name", cases.CASES)
def test_case_passes_on_a_healthy_cluster(lab, name: str):
    cases.CASES[name].run(lab)
    assert lab.complaints == []
    assert lab.settled


def test_fake_lab_has_only_methods_of_real_lab(lab):
    source = pathlib.Path(matrix.__file__).with_name("lab.py").read_text()
    classes = [node for node in ast.parse(source).body if isinstance(node, ast.ClassDef)]
    real = next(node for node in classes if node.name == "Lab")
    names = {node.name for node in real.body if isinstance(node, ast.FunctionDef)}
    faked = {name for name in vars(type(lab)) if not name.startswith("_")}
    assert faked <= names
