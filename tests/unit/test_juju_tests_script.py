"""`make juju-tests`: what it records of a controller, and which models it destroys."""

from __future__ import annotations

import json
import pathlib

import juju_tests
import pytest
import pytest_models
import suite

CLIENT = """#!/bin/sh
cd "$(dirname "$0")"
[ "$1" != destroy-model ] || { echo "$2" >>destroyed; exit; }
cat "$1.json"
"""


class FakeJuju:
    """A client that prints the contents of a file for each command."""

    def __init__(self, folder: pathlib.Path) -> None:
        folder.mkdir()
        self.folder, self.path = folder, str(folder / "juju")
        (folder / "juju").write_text(CLIENT)
        (folder / "juju").chmod(0o755)
        self.reply("version", {"version": "3.6.31-genericlinux-amd64", "git-commit": "abc"})
        self.select("3.6.30")

    def reply(self, command: str, output: object) -> None:
        (self.folder / f"{command}.json").write_text(json.dumps(output))

    def select(self, version: str) -> None:
        known = {"other": {"agent-version": "2.9.1"}}
        known["mine"] = {"agent-version": version, "cloud": "localhost"}
        self.reply("controllers", {"controllers": known, "current-controller": "mine"})


@pytest.fixture
def juju(tmp_path: pathlib.Path, monkeypatch) -> FakeJuju:
    fake = FakeJuju(tmp_path / "bin")
    monkeypatch.setenv("JUJU_BINARY", fake.path)
    monkeypatch.delenv("ETCD_CHARM", raising=False)
    return fake


@pytest.fixture
def charm(tmp_path: pathlib.Path) -> pathlib.Path:
    (tmp_path / "etcd_amd64.charm").write_text("first")
    return tmp_path / "etcd_amd64.charm"


@pytest.mark.parametrize(("version", "line"), [("3.6.30", "3.6"), ("4.1-beta2.1", "4.1")])
def test_each_minor_version_has_its_own_results(juju, charm, tmp_path, version: str, line: str):
    juju.select(version)
    plan = juju_tests.make_plan(tmp_path, juju.path, charm)
    assert plan.results == f"tests/test-juju-{line}.txt"
    assert plan.subject[:2] == [f"juju {version} on localhost", "client 3.6.31-genericlinux-amd64"]


def test_results_of_minijuju_cannot_pass_for_jujus(juju, charm, tmp_path):
    juju.reply("version", {"version": "3.6.30", "git-commit": "minijuju"})
    plan = juju_tests.make_plan(tmp_path, juju.path, charm)
    assert plan.results == "build/test-minijuju-3.6.txt"


def test_another_charm_is_another_subject(juju, charm, tmp_path):
    before = juju_tests.make_plan(tmp_path, juju.path, charm).subject
    charm.write_text("second")
    assert juju_tests.make_plan(tmp_path, juju.path, charm).subject != before


@pytest.mark.parametrize("missing", ["client", "controller", "charm", "choice of charm"])
def test_incomplete_setup_starts_nothing(juju, charm, tmp_path, capsys, missing: str):
    {
        "client": pathlib.Path(juju.path).unlink,
        "controller": lambda: juju.reply("controllers", {"controllers": {}}),
        "charm": charm.unlink,
        "choice of charm": (tmp_path / "etcd_arm64.charm").touch,
    }[missing]()
    assert juju_tests.main(tmp_path) == 1
    assert capsys.readouterr().err.startswith("ERROR")
    assert not (tmp_path / "build").exists()


def test_only_the_models_of_stopped_tests_are_destroyed(juju, charm, tmp_path):
    names = ("controller", "production", "jubilant-of-another-run", "jubilant-left")
    juju.reply("models", {"models": [{"short-name": name} for name in names]})
    assert juju_tests.remove_models(tmp_path, juju.path)
    assert not (juju.folder / "destroyed").exists()

    plan = juju_tests.make_plan(tmp_path, juju.path, charm)
    (tmp_path / "build").mkdir()
    pathlib.Path(plan.env[pytest_models.VARIABLE]).write_text("jubilant-gone\njubilant-left\n")
    assert juju_tests.remove_models(tmp_path, juju.path)
    assert (juju.folder / "destroyed").read_text() == "jubilant-left\n"


def test_name_of_the_client_is_not_taken_for_minijuju(juju, monkeypatch):
    monkeypatch.setenv("JUJU_BINARY", "juju")
    monkeypatch.setenv("PATH", str(juju.folder))
    assert suite._environment(suite.SUITES["core"])["JUJU_BINARY"] == juju.path


def test_suites_cover_the_integration_tests_once():
    paths = [path for name in juju_tests.SUITES for path in suite.SUITES[name].paths]
    assert sorted(paths) == sorted(suite.SUITES["integration"].paths)
