"""`make test-all`, with real make and pytest processes on tiny suites."""

from __future__ import annotations

import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import time

import all_suites
import checkout
import evidence
import juju_tests
import pytest
import sampling
import suite
from journal import Journal

DRIVER = """
import os, pathlib, sys
import all_suites, suite

def remove_machines():
    pathlib.Path("build/machine").unlink(missing_ok=True)
    return True

suite.ROOT = pathlib.Path.cwd()
suite.REPORTS = suite.ROOT / "build"
singly = "SINGLY" in os.environ
suite.SUITES = {
    "first": suite.Suite(["test_a.py", "test_b.py"], workers=0, independent=singly),
    "third": suite.Suite(["test_c.py"], workers=0, awkward=True),
    "second": suite.Suite(["."], workers=0, covered_by="first", duplicates=("test_d.py",)),
}
if sys.argv[1:]:
    sys.exit(suite.run(sys.argv[1], sys.argv[2:]))
all_suites.SAMPLED = ("second",)
plan = all_suites.Plan(os.environ.get("PLAN", "lint first second").split())
sys.exit(all_suites.main(suite.ROOT, plan, remove_machines))
"""
CONFTEST = """
import os, pathlib, time
import pytest

def obey(name):
    order = pathlib.Path("build", name)
    if order.exists():
        code = order.read_text()
        order.unlink()
        exec(code)

def pytest_runtest_call(item):
    with open("build/ran", "a") as file:
        print(item.name[5:], file=file)
    obey(item.name[5:])

@pytest.fixture(scope="module", autouse=True)
def cluster(request):
    assert not os.path.exists("build/machine")
    yield
    obey(request.path.stem + "-teardown")
"""
FILES = {
    ".gitignore": "build\n__pycache__\n",
    "Makefile": "lint:\n\techo lint >>build/ran; ! cat build/lint\n"
    f"first second third:\n\t{sys.executable} driver.py $@ $(PYTEST)\n",
    "pytest.ini": "[pytest]\naddopts = --disable-plugin-autoload -p xdist -p timeout\n",
    "driver.py": DRIVER,
    "conftest.py": CONFTEST,
    "test_a.py": "def test_a(): pass\n",
    "test_b.py": "def test_b1(): pass\ndef test_b2(): pass\n",
    "test_c.py": "def test_c(): pass\n",
    "test_d.py": "def test_d(): pass\n",
}
HANG = "pathlib.Path('build/machine').touch(); time.sleep(200)"


class Project:
    """A git checkout with tiny suites."""

    def __init__(self, root: pathlib.Path) -> None:
        self.root, self.state, self.output = root, root / "build/test-all", ""
        (root / "build").mkdir(parents=True)
        for name, text in FILES.items():
            (root / name).write_text(text)
        commit = "git init -q && git add . && git -c user.name=a -c user.email=a@b commit -qm a"
        subprocess.run(["sh", "-c", commit], cwd=root, check=True, timeout=60)

    def order(self, test: str, code: str) -> None:
        """Make a test execute this code the next time that it runs."""
        (self.root / "build" / test).write_text(code)

    def start(self, **variables: str) -> subprocess.Popen[str]:
        (self.root / "build/ran").write_text("")
        env = {"PATH": os.environ["PATH"], "PYTHONPATH": str(suite.ROOT / "scripts"), **variables}
        command = [sys.executable, "driver.py"]
        return subprocess.Popen(command, cwd=self.root, env=env, stdout=subprocess.PIPE, text=True)

    def run(self, **variables: str) -> tuple[int, str]:
        """Return the exit code of a run, and the names of the tests that it ran."""
        with self.start(**variables) as process:
            try:
                self.output = process.communicate(timeout=180)[0]
            finally:
                process.kill()
        print(self.output)
        return process.returncode, " ".join((self.root / "build/ran").read_text().split())

    def row(self, name: str) -> str:
        """Return a row of the table without its name and time."""
        *counts, _, verdict = re.findall(rf"^{name} (.*)", self.output, re.M)[-1].split()[:6]
        return " ".join([*counts, verdict])


@pytest.fixture
def project(tmp_path: pathlib.Path) -> Project:
    return Project(tmp_path / "project")


@pytest.mark.slow
@pytest.mark.parametrize("workers", ["-n0", "-n1"])
def test_other_clone_repeats_only_the_failed_file(project: Project, tmp_path, workers: str):
    project.order("b2", "print('cluster status'); 1 / 0")
    project.order("c", "pytest.skip('needs Ubuntu')")
    assert project.run(PYTEST=workers) == (1, "lint a b1 b2 c")
    assert project.row("total") == "3 1 1 0 failed"
    assert "needs Ubuntu" in project.output
    assert checkout.describe_commit(project.root) in project.output
    assert "cluster status" in (project.state / "first.failures.txt").read_text()

    other = Project(tmp_path / "other")
    shutil.move(project.state, other.state)
    assert other.run(PYTEST=workers) == (0, "b1 b2")
    assert other.row("total") == "4 0 1 0 passed"
    assert "earlier failure: test_b.py::test_b2" in other.output
    assert other.run(PYTEST=workers) == (0, "")


@pytest.mark.slow
def test_new_clone_continues_from_the_committed_file(project: Project):
    project.order("a", "pytest.skip('needs Ubuntu')")
    project.order("c", "1 / 0")
    assert project.run()[0] == 1
    first = evidence.read(project.root / "tests/test-all.txt")["first"]
    assert (first.counts, first.notes) == ((2, 0, 1, 0), ("1 skipped: needs Ubuntu",))
    assert first.tested[0].startswith(f"{checkout.describe_commit(project.root)} (")

    shutil.rmtree(project.state)
    assert project.run() == (0, "a b1 b2 c")  # These are the tests of the second suite.
    assert evidence.read(project.root / "tests/test-all.txt")["first"] == first
    assert project.row("total") == "7 0 1 0 passed"

    shutil.rmtree(project.state)
    (project.root / "new.py").touch()
    assert project.run(KEEP="1") == (0, "")
    assert project.run(SUITES="lint") == (0, "lint")


@pytest.mark.slow
@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM", "SIGKILL"])
def test_stopped_run_continues(project: Project, name: str):
    project.order("b1", "1 / 0")
    project.order("b2", HANG)
    project.order("test_b-teardown", "open('build/torn-down', 'w').close()")
    machine, failures = project.root / "build/machine", project.state / "first.failures.txt"
    journal = Journal(project.state / "first.jsonl")
    with project.start(PYTEST="-n1", SUITES="lint first") as process:
        try:
            deadline = time.monotonic() + 120
            while not (machine.exists() and journal.read().select("failed")):
                assert time.monotonic() < deadline
                time.sleep(0.1)
            assert "ZeroDivisionError" in failures.read_text()
        finally:
            process.send_signal(signal.Signals[name])
            project.output = process.communicate(timeout=120)[0]
    assert machine.exists() == (name == "SIGKILL")
    if name != "SIGKILL":
        assert process.returncode == 130
        assert project.row("first") == "1 1 0 1 failed"
        assert (project.root / "build/torn-down").exists()
    assert project.run(PYTEST="-n1", SUITES="lint first") == (0, "b1 b2")
    assert project.row("total") == "4 0 0 0 incomplete"


@pytest.mark.slow
@pytest.mark.parametrize(("test", "code"), [("test_b-teardown", "1 / 0"), ("b2", "os._exit(1)")])
def test_failed_teardown_or_crash_repeats_the_file(project: Project, test: str, code: str):
    project.order(test, code)
    assert project.run(PYTEST="-n1", SUITES="first")[0] == 1
    assert project.row("first") == "2 1 0 0 failed"
    assert project.run(PYTEST="-n1", SUITES="first") == (0, "b1 b2")


@pytest.mark.slow
@pytest.mark.parametrize("workers", ["-n0", "-n1"])
def test_independent_tests_are_repeated_singly(project: Project, workers: str):
    project.order("b2", "1 / 0")
    variables = {"PYTEST": workers, "SUITES": "first", "SINGLY": "1"}
    assert project.run(**variables) == (1, "a b1 b2")
    assert project.run(**variables) == (0, "b2")
    assert project.row("first") == "3 0 0 0 passed"


@pytest.mark.slow
def test_awkward_suite_gets_the_seed_that_its_row_names(project: Project):
    project.order("c", "assert os.environ['MINIJUJU_AWKWARD'] == '0'")
    assert project.run(PLAN="third", SEED="0") == (0, "c")
    (tested,) = evidence.read(project.root / "tests/test-all.txt")["third"].tested
    assert tested.endswith(", SEED=0")


@pytest.mark.slow
def test_later_suite_runs_what_the_earlier_suite_skipped(project: Project):
    project.order("b2", "pytest.skip('needs a release')")
    assert project.run(SUITES="first second") == (0, "a b1 b2 b2 c")


@pytest.mark.slow
def test_keep_continues_after_fix_of_import_error(project: Project):
    (project.root / "test_b.py").write_text("import absent_module")
    assert project.run(PYTEST="-n1", SUITES="first") == (1, "a")
    assert "absent_module" in (project.state / "first.failures.txt").read_text()
    (seed,) = set(re.findall(r"SEED=\d+", project.output))
    (project.root / "test_b.py").write_text(FILES["test_b.py"])
    assert project.run(PYTEST="-n1", SUITES="first", KEEP="1") == (0, "b1 b2")
    assert "WARNING" in project.output
    assert seed in project.output


@pytest.mark.slow
def test_run_stopped_after_last_test_passes(project: Project):
    project.run(PYTEST="-n1", SUITES="first")
    Journal(project.state / "first.jsonl").record_time(0, None)
    assert project.run(PYTEST="-n1", SUITES="first") == (0, "")


@pytest.mark.slow
def test_other_source_or_variable_starts_again(project: Project):
    assert project.run(SUITES="lint") == (0, "lint")
    assert project.run(SUITES="lint", EXHAUSTIVE="1") == (0, "lint")
    (project.root / "new.py").touch()
    project.order("lint", "line too long")
    assert project.run(SUITES="lint", EXHAUSTIVE="1") == (1, "lint")
    assert "line too long" in (project.state / "lint.failures.txt").read_text()
    assert Journal(project.root / "build/test-all.previous/lint.jsonl").read().passed


@pytest.mark.slow
def test_edit_during_run_is_reported(project: Project):
    project.order("a", "pathlib.Path('new.py').touch()")
    project.run(SUITES="first")
    assert "WARNING" in project.output


@pytest.mark.slow
def test_bad_variable_keeps_the_results(project: Project):
    project.run(SUITES="lint")
    assert project.run(SUITES="lnt") == project.run(SEED="x") == (1, "")
    assert project.run(SUITES="lint") == (0, "")


def test_default_seed_ignores_written_results(project: Project, monkeypatch):
    monkeypatch.delenv("SEED", raising=False)
    before = sampling.read_seed(project.root)
    (project.root / "docs/contributing").mkdir(parents=True)
    (project.root / "docs/contributing/proof.md").touch()
    assert sampling.read_seed(project.root) == before
    (project.root / "test_a.py").write_text("")
    assert sampling.read_seed(project.root) != before


def test_seeds_are_repeatable_and_reach_every_case(monkeypatch):
    def choose(seed: int) -> str:
        monkeypatch.setenv("SEED", str(seed))
        return "".join(sampling.choose("letters", "abc", 2))

    monkeypatch.setenv("EXHAUSTIVE", "0")
    chosen = [choose(seed) for seed in range(30)]
    assert chosen == [choose(seed) for seed in range(30)]
    assert set(chosen) == {"ab", "ac", "bc"}
    monkeypatch.setenv("EXHAUSTIVE", "1")
    assert choose(1) == "abc"


def test_incomplete_journal_line_loses_no_other(tmp_path: pathlib.Path):
    journal = Journal(tmp_path / "suite.jsonl")
    journal.plan(["a", "b"])
    journal.record("a", "passed")
    journal.path.write_text(journal.path.read_text()[:-5])
    journal.record("b", "passed")
    assert journal.read().outcomes == {"a": "pending", "b": "passed"}


def test_every_suite_is_a_row():
    assert set(suite.SUITES) - {*all_suites.TARGETS, *juju_tests.SUITES} == {
        "charm-python",
        "core",
        "coverage",
        "quick",
    }
