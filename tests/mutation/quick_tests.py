"""Tries mutants on the unit tests of `make test` that can reach the decisions about backups.

Each test runs once without a mutant, which shows the mutants that may change it. It then runs in a
forked process with each of those that no earlier test has caught.
"""

import functools
import os
import warnings
from typing import TYPE_CHECKING

import pytest
from _pytest.runner import runtestprotocol

from mutation import mutants
from mutation.mutants import Mutant

if TYPE_CHECKING:
    from collections.abc import Sequence

PATHS = ("tests/unit/backup", "tests/unit/keeper", "tests/unit/hook/backups")
_IGNORED = (
    "tests/unit/backup/test_backup_histories.py",  # `histories` plays them faster.
    *("tests/unit/backup/remote", "tests/unit/backup/restore"),  # They reach no mutant.
)
_CPU_LIMIT = 10.0  # seconds after which a test counts as hung


class _Plugin:
    """Replaces pytest's loop. `caught` has the ID of a failed test for each caught mutant."""

    def __init__(self, tried: Sequence[Mutant]) -> None:
        self._tried = tried
        self.caught: dict[Mutant, str] = {}

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            pytest.exit("The tests cannot be collected", 1)
        # The tests that run a whole keeper are slower, so they get only the remaining mutants.
        for item in sorted(session.items, key=_uses_files):
            with mutants.watch(m for m in self._tried if m not in self.caught) as affected:
                passed = _passes(item)
            if not passed:
                print(f"Not counting {item.nodeid}, which fails without a mutant")
                continue
            for each in affected:
                with mutants.applied(each):
                    passed = _passes_in_child(item)
                if not passed and _is_repeatable(item):
                    self.caught[each] = item.nodeid
        return True


def _uses_files(item: pytest.Item) -> bool:
    return "tmp_path" in item.fixturenames


def _passes(item: pytest.Item) -> bool:
    return not any(report.failed for report in runtestprotocol(item, log=False))


@functools.cache
def _is_repeatable(item: pytest.Item) -> bool:
    """Return whether a test passes a second time, so that its failure is the mutant's doing."""
    return _passes_in_child(item)


def _passes_in_child(item: pytest.Item) -> bool:
    """Run a test in a forked process, so that a mutant leaves no state behind."""
    with warnings.catch_warnings(action="ignore"):  # Earlier tests may have left idle threads.
        pid = os.fork()
    if pid:
        return os.waitpid(pid, 0)[1] == 0
    passed = False
    try:
        with mutants.time_limit(_CPU_LIMIT):
            passed = _passes(item)
    finally:
        os._exit(0 if passed else 1)


def catch(tried: Sequence[Mutant], paths: Sequence[str] = PATHS) -> dict[Mutant, str]:
    """Return the ID of a test that fails, for each mutant that has one."""
    plugin = _Plugin(tried)
    options = ["-qq", "-m", "not slow", "--tb=no", "--no-summary", "-p", "no:cacheprovider"]
    if pytest.main([*options, *(f"--ignore={path}" for path in _IGNORED), *paths], [plugin]):
        raise SystemExit("The tests did not run")
    return plugin.caught
