"""A pytest plugin that writes results to a journal, and leaves out the files that have passed.

The tests of a file may share a cluster and depend on their order. So a file is left out only if
all its tests passed or were skipped in one attempt. Otherwise the whole file runs again, unless
`--independent` says that its tests share nothing.

pytest's `--last-failed` and `--stepwise` cannot do this: they select single tests, and save their
state only when pytest exits.
"""

import pathlib
from collections.abc import Sequence
from typing import Any

import pytest
from journal import Journal


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options that name the journals."""
    parser.addoption("--journal", type=pathlib.Path, help="the journal to continue")
    parser.addoption("--covered-by", type=pathlib.Path, help="leave out the tests of this journal")
    parser.addoption("--independent", action="store_true", help="leave out single tests")


def pytest_configure(config: pytest.Config) -> None:
    """Select tests in every process, and record their results in the main process."""
    if worker := getattr(config, "workerinput", None):
        config.pluginmanager.register(Selector(*worker["resume"]))
        return
    journal, other = Journal(config.option.journal), config.option.covered_by
    done = set(journal.read().select("passed", "skipped"))
    outcomes = Journal(other).read().outcomes if other else {}
    # The other suite may have skipped a test for lack of something that this suite installs.
    covered = {test for test, outcome in outcomes.items() if outcome != "skipped"}
    if config.option.independent:
        covered |= done
    config.pluginmanager.register(Selector(done, covered))
    config.pluginmanager.register(Recorder(journal))


class Selector:
    """Deselects the files whose tests are all `done`, and each test that is `covered`."""

    def __init__(self, done: set[str], covered: set[str]) -> None:
        self._done, self._covered = done, covered

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        """Give all xdist workers the same selection, although the journal keeps changing."""
        node.workerinput["resume"] = (self._done, self._covered)

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        """Keep the tests that must run."""
        own = [item for item in items if item.nodeid not in self._covered]
        unfinished = {item.path for item in own if item.nodeid not in self._done}
        items[:] = [item for item in own if item.path in unfinished]

    def pytest_sessionfinish(self, session: pytest.Session, exitstatus: int) -> None:
        """Succeed if no test was left to run."""
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self._done:
            session.exitstatus = pytest.ExitCode.OK


class Recorder:
    """Records a failure at once, and any other outcome after the test's teardown."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._planned = False
        self._failed: set[str] = set()
        self._outcomes: dict[str, tuple[str, str | None]] = {}

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """Record the tests that will run without xdist."""
        self._plan([item.nodeid for item in session.items])

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids: Sequence[str]) -> None:
        """Record the tests that will run with xdist."""
        self._plan(ids)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        """Record a file that cannot be imported, or that skips itself."""
        if report.failed:
            self._fail(report)
        elif report.skipped:
            self._journal.record(report.nodeid, "skipped", _skip_reason(report))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Handle the result of a test's setup, call or teardown."""
        test = report.nodeid
        if report.failed:
            self._fail(report)
        elif report.when == "teardown":
            if test in self._outcomes and test not in self._failed:
                self._journal.record(test, *self._outcomes[test])
        elif report.skipped:
            self._outcomes[test] = ("skipped", _skip_reason(report))
        elif report.when == "call":
            self._outcomes[test] = ("passed", None)

    def _plan(self, tests: Sequence[str]) -> None:
        if not self._planned:
            self._planned = True
            self._journal.plan(tests)
            for file in self._failed:  # A plan discards the failures before it.
                self._journal.record(file, "failed")

    def _fail(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        self._failed.add(report.nodeid)
        sections = [f"-- {title}\n{text}" for title, text in report.sections]
        self._journal.save_failure(report.nodeid, "\n".join([report.longreprtext, *sections]))
        self._journal.record(report.nodeid, "failed")


def _skip_reason(report: pytest.TestReport | pytest.CollectReport) -> str:
    if isinstance(report.longrepr, tuple):
        return report.longrepr[2].removeprefix("Skipped: ")
    return "expected to fail"
