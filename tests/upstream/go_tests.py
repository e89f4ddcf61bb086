"""List and run the Go tests that `scripts/etcd_tests.py` has built."""

import dataclasses
import os
import pathlib
import re
import subprocess
import tempfile

import etcd_tests
import releases

from support import namespaces

TIMEOUT = 900
"""Seconds after which a Go test prints its goroutines and fails."""
_RELEASES = releases.ROOT / "build" / "etcd-releases"
_RESULT = re.compile(r"^\x16 *--- (PASS|FAIL|SKIP): (\S+) \(", re.MULTILINE)
"""Matches the result of a test or a subtest. `-test.v=test2json` marks such lines with Ctrl-V."""


@dataclasses.dataclass(frozen=True)
class GoTest:
    """A test function in a package of the tests of one minor version."""

    minor: str
    package: str
    name: str

    def __str__(self) -> str:
        return f"{releases.pinned(self.minor)}-{self.package}-{self.name}"


@dataclasses.dataclass(frozen=True)
class Run:
    """The exit code of a test program, and PASS, FAIL or SKIP for the test and each subtest."""

    code: int
    results: dict[str, str]
    output: str

    @property
    def succeeded(self) -> bool:
        """Whether the test program ran to its end without a failure.

        If nothing failed, the program also looks for goroutines of its own, not of etcd. Some
        tests do not wait for a process that they stop, which shows only if no test follows them.
        """
        return self.code == 0 or "Unexpected goroutines running after all test(s)" in self.output

    def select(self, result: str) -> list[str]:
        """Return the names of the test and the subtests that have this result."""
        return [name for name, each in self.results.items() if each == result]

    def has_passed_leaf(self) -> bool:
        """Return whether anything passed. Go also says PASS of a test whose subtests all skip."""
        parents = {name.rpartition("/")[0] for name in self.results}
        return bool(set(self.select("PASS")) - parents)


def list_tests() -> list[GoTest]:
    """Return the tests of all the charm's releases."""
    return [
        GoTest(minor, package, name)
        for minor in releases.BUNDLED
        for package in etcd_tests.list_packages(minor)
        for name in subprocess.check_output(
            [_find_build(minor) / f"{package}.test", "-test.list=^Test"], text=True, timeout=60
        ).split()
    ]


def run(test: GoTest) -> Run:
    """Run a test in a network of its own, because etcd's tests use fixed ports."""
    # The folder's name is short, because the tests create Unix sockets in it.
    with tempfile.TemporaryDirectory(prefix="e2e") as folder:
        return _run_in(test, pathlib.Path(folder))


def _run_in(test: GoTest, folder: pathlib.Path) -> Run:
    _lay_out(test, folder)
    command = [str(_find_build(test.minor) / f"{test.package}.test"), f"-test.run=^{test.name}$"]
    command += ["-test.v=test2json", f"-test.timeout={TIMEOUT}s"]
    done = subprocess.run(
        namespaces.isolate(command),
        cwd=folder / "tests" / test.package,
        # etcd and etcdctl would obey variables such as ETCDCTL_ENDPOINTS and HTTPS_PROXY.
        env={"PATH": os.environ["PATH"], "HOME": str(folder), "TMPDIR": str(folder)},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="backslashreplace",
        timeout=TIMEOUT + 60,
    )
    results = {name: result for result, name in _RESULT.findall(done.stdout)}
    return Run(done.returncode, results, done.stdout.replace("\x16", ""))


def _find_build(minor: str) -> pathlib.Path:
    return etcd_tests.BUILDS / releases.pinned(minor)


def _lay_out(test: GoTest, folder: pathlib.Path) -> None:
    """Put the programs and the certificates where etcd's repository has them."""
    (folder / "tests" / test.package).mkdir(parents=True)
    (folder / "tests/fixtures").symlink_to(_find_build(test.minor) / "fixtures")
    (folder / "bin").mkdir()
    earlier = releases.BUNDLED[: releases.BUNDLED.index(test.minor)]
    for program in releases.MODULES:
        (folder / "bin" / program).symlink_to(_RELEASES / releases.pinned(test.minor) / program)
        if earlier:
            last = _RELEASES / releases.pinned(earlier[-1]) / program
            (folder / "bin" / f"{program}-last-release").symlink_to(last)
