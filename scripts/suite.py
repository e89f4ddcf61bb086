"""Run one test suite, or print the counts of suites that have run.

`suite.py run NAME [PYTEST ARGUMENT...]` runs a suite with pytest.
`suite.py counts NAME...` prints why tests were skipped, a line for each suite, and a total. It
fails if any test failed or any of the suites did not run.
"""

import argparse
import collections
import contextlib
import dataclasses
import json
import os
import pathlib
import shutil
import subprocess
import sys
import time
import xml.etree.ElementTree as ElementTree
from typing import TYPE_CHECKING

import sampling
from journal import VARIABLE, Journal

if TYPE_CHECKING:
    from collections.abc import Generator, Mapping

ROOT = pathlib.Path(__file__).resolve().parent.parent
REPORTS = ROOT / "build" / "reports"
HOME = ROOT / "build" / "home"
"""The home of the minijuju controller for the tests. It is removed after each suite."""
MEMORY = pathlib.Path("/dev/shm")
AUTOGROUP = pathlib.Path("/proc/self/autogroup")
TEST_NICENESS = -10
"""Gives the tests nine times the CPU weight of a normal session; see `raised_priority`."""
CLUSTERS = min(4, os.cpu_count() or 1)
"""How many test files the long suites run at once. Each keeps about one core busy."""


@dataclasses.dataclass(frozen=True)
class Suite:
    """A set of tests, and how to run them.

    Attributes:
        paths: the files and folders to collect. They start in this order, so list slow ones first.
        timeout: seconds that one test may take.
        workers: how many test files run at the same time. A suite that mostly waits can use more.
        uses_juju: the tests deploy models, so the controller is removed afterwards.
        arguments: additional arguments for pytest.
        in_memory: keep temporary files in `MEMORY` if possible, which is faster than a disk.
        env: additional environment variables.
        python: the interpreter that runs pytest.
        coverage: measure and print the branch coverage of src/.
        sampled: the tests choose their faults with `sampling`.
        awkward: minijuju runs in its awkward mode, with the seed from `sampling`.
        duplicates: files that `make test-all` leaves out, because another suite runs them in the
            same way.
        covered_by: `make test-all` leaves out the tests that have the same ID in this suite,
            except those that were skipped there.
        independent: the tests of a file share nothing. So they are spread over the workers one by
            one, and `make test-all` repeats only those that have not passed.
    """

    paths: list[str]
    timeout: int = 900
    workers: int = 2
    uses_juju: bool = False
    arguments: tuple[str, ...] = ()
    in_memory: bool = False
    env: Mapping[str, str] = dataclasses.field(default_factory=dict)
    python: str = sys.executable
    coverage: bool = False
    sampled: bool = False
    awkward: bool = False
    duplicates: tuple[str, ...] = ()
    covered_by: str = ""
    independent: bool = False


def _charm_tests(*names: str) -> list[str]:
    return [f"tests/integration/charm/test_{name}.py" for name in names]


def _integration_tests() -> list[str]:
    found = ROOT.glob("tests/integration/charm/test_*.py")
    return sorted(str(file.relative_to(ROOT)) for file in found)


def _fault_tests() -> list[str]:
    folder = "tests/integration/faults"
    longest = ("upgrade", "restore_killed", "minor_versions", "scheduled_backups", "ca_changes")
    first = [f"{folder}/test_{name}.py" for name in longest]
    found = {str(file.relative_to(ROOT)) for file in ROOT.glob(f"{folder}/test_*.py")}
    return [*first, *sorted(found - set(first)), "tests/fuzzing"]


_UNIT = ["tests/simulation/long_term", "tests/unit", "minijuju/tests/unit"]
_NOT_QUICK = (
    "proof",
    "backup/remote/test_rclone_timeouts.py",
    "cluster/test_histories.py",
    "cluster/test_liveness.py",
    "cluster/status/test_reasons.py",
    "commands/test_action_states.py",
    "hook/context/test_config_rollout.py",
    "keeper/backups/test_scheduler.py",
    "machine/test_processes.py",
    "relations/test_keyring.py",
    "relations/test_external_ca_migration.py",
    "relations/test_old_ca.py",
    "test_all_suites.py",
    "test_fuzz_targets.py",
)
"""The parts of tests/unit that `make quick` leaves to `make test`, because they take longest."""
_TOOLS = (
    "commands/test_pasted_commands.py",
    "relations/test_operator_clients.py",
    "test_action_handlers.py",
    "test_benchmark_*.py",
    "test_demo.py",
    "test_doc*.py",
    "test_juju_four_charm.py",
    "test_layers.py",
    "test_*_script.py",
)
"""The parts of tests/unit that import minijuju or a script, and so need the newest Python."""
_CONFORMANCE = "minijuju/tests/conformance"
_ARCHIVE = "tests/functional/backup/test_archive.py"
_CLOUDS = "tests/functional/backup/test_cloud_emulators.py"
_QUICK = Suite(
    ["tests/unit"],
    arguments=(
        *("-m", "not slow and not hypothesis", "-k", "not histories"),
        *(f"--ignore=tests/unit/{path}" for path in _NOT_QUICK),
    ),
    in_memory=True,
)
_CORE = _charm_tests("core", "core_refresh")
# One worker, because nothing is known of the capacity of the controller's cloud.
_ANY_JUJU = Suite(
    [], timeout=3600, workers=1, arguments=("-m", "not minijuju", "-p", "pytest_models")
)
SUITES = {
    "quick": _QUICK,
    "charm-python": dataclasses.replace(
        _QUICK,
        arguments=(*_QUICK.arguments, *(f"--ignore-glob=tests/unit/{path}" for path in _TOOLS)),
        python=str(ROOT / "build/charm-python/bin/python"),
    ),
    "unit": Suite(_UNIT, in_memory=True),
    "coverage": Suite(_UNIT, in_memory=True, coverage=True),
    "functional": Suite(
        ["tests/functional", "minijuju/tests/functional"],
        workers=3,
        duplicates=(_ARCHIVE, _CLOUDS),
    ),
    "clouds": Suite([_CLOUDS], workers=1, env={"CLOUD_EMULATORS": "1"}),
    "releases": Suite(
        [_ARCHIVE, "tests/functional/etcd"],
        env={"ETCD_RELEASES": "1"},
        covered_by="functional",
    ),
    "etcd-tests": Suite(["tests/upstream"], timeout=1800, workers=2 * CLUSTERS, independent=True),
    "core": Suite(_CORE, timeout=2400, uses_juju=True),
    "core-awkward": Suite(_CORE, timeout=3600, uses_juju=True, awkward=True),
    "core-package": Suite(
        _charm_tests("core"),
        timeout=2400,
        workers=1,
        uses_juju=True,
        env={"ETCD_SOURCE": "package"},
    ),
    # One worker, because these tests change the image of the controller's new machines.
    "core-26-04": Suite(
        ["tests/integration/ubuntu_26_04"], timeout=3600, workers=1, uses_juju=True
    ),
    "dist-check": Suite(["tests/integration/publishing"], timeout=2400, workers=1, uses_juju=True),
    "integration": Suite(
        [*_integration_tests(), _CONFORMANCE], timeout=2400, workers=CLUSTERS, uses_juju=True
    ),
    "juju-four": Suite(
        [_CONFORMANCE, *_charm_tests("cluster", "membership")],
        timeout=2400,
        workers=CLUSTERS,
        uses_juju=True,
        env={"JUJU_AGENT_VERSION": "4.0"},
        duplicates=(f"{_CONFORMANCE}/test_installation.py", f"{_CONFORMANCE}/test_versions.py"),
    ),
    "faults": Suite(_fault_tests(), timeout=3600, workers=CLUSTERS, uses_juju=True, sampled=True),
    "juju-conform": dataclasses.replace(_ANY_JUJU, paths=[_CONFORMANCE]),
    "juju-core": dataclasses.replace(_ANY_JUJU, paths=_CORE),
    "juju-charm": dataclasses.replace(
        _ANY_JUJU, paths=[path for path in _integration_tests() if path not in _CORE]
    ),
}


def select_paths(name: str, arguments: list[str]) -> list[str]:
    """Return the suite's paths, or [] if the pytest arguments already name test files."""
    named = [word for word in arguments if os.path.exists(ROOT / word.partition("::")[0])]
    if any(word.startswith(("tests/", "minijuju/")) for word in named):
        return []
    return SUITES[name].paths


def run(name: str, arguments: list[str]) -> int:
    """Run a suite, write its JUnit report, and return pytest's exit code."""
    suite = SUITES[name]
    REPORTS.mkdir(parents=True, exist_ok=True)
    report = REPORTS / f"{name}.xml"
    report.unlink(missing_ok=True)
    tracer = ["-m", "coverage", "run"] if suite.coverage else []
    command = [suite.python, *tracer, "-m", "pytest", *select_paths(name, arguments)]
    command += [f"--junit-xml={report}", f"--timeout={suite.timeout}", "-q", "--durations=5"]
    command += [f"--numprocesses={suite.workers}"]
    if suite.independent:
        command += ["--dist=load", "--maxschedchunk=1"]
    else:
        command += ["--dist=loadfile", "--no-loadscope-reorder"]
    # xdist can hang after it replaces a crashed worker, so a crash ends the suite.
    command += ["--max-worker-restart=0"]
    command += [*suite.arguments, *_resume_arguments(suite)]
    env = _environment(suite)
    print(f"== {name} tests", flush=True)
    if suite.sampled:
        seed = sampling.read_seed()
        env["SEED"] = str(seed)
        print(f"== {sampling.describe(seed)}", flush=True)
    if suite.awkward:
        env["MINIJUJU_AWKWARD"] = str(sampling.read_seed())
        print(f"== awkward minijuju (SEED={env['MINIJUJU_AWKWARD']})", flush=True)
    started = time.monotonic()
    try:
        with raised_priority() if suite.uses_juju else contextlib.nullcontext():
            code = _call([*command, *arguments], env)
    finally:
        if suite.uses_juju and env["MINIJUJU_HOME"] == str(HOME):
            remove_machines()
    print(f"== {name} tests: {time.monotonic() - started:.0f} s", flush=True)
    if suite.coverage and not code:
        _print_coverage(env)
    return code


def _call(command: list[str], env: Mapping[str, str]) -> int:
    """Run pytest. After Ctrl-C, let it tear down its fixtures; `subprocess.call` would kill it."""
    process = subprocess.Popen(command, cwd=ROOT, env=env)
    try:
        return process.wait()
    except KeyboardInterrupt:
        return process.wait()


def remove_machines() -> bool:
    """Remove the tests' controller and its machines, if any. Return whether they are gone."""
    if not HOME.exists():
        return True
    down = [str(pathlib.Path(sys.executable).with_name("minijuju")), "down"]
    env = {**os.environ, "MINIJUJU_HOME": str(HOME)}
    done = subprocess.run(down, env=env, check=False, timeout=600, capture_output=True, text=True)
    if done.returncode:
        print(f"ERROR Cannot remove the machines in {HOME}:\n{done.stderr}", file=sys.stderr)
    return not done.returncode


def _resume_arguments(suite: Suite) -> list[str]:
    """Return the additional pytest arguments for a suite that `make test-all` runs."""
    journal = Journal.from_environment()
    if journal is None:
        return []
    arguments = ["-p", "pytest_resume", f"--journal={journal.path}"]
    if suite.covered_by:
        arguments.append(f"--covered-by={journal.path.with_stem(suite.covered_by)}")
    if suite.independent:
        arguments.append("--independent")
    return arguments + [f"--ignore={file}" for file in suite.duplicates]


def _environment(suite: Suite) -> dict[str, str]:
    env = {"MINIJUJU_HOME": str(HOME), **os.environ, **suite.env}
    env.pop(VARIABLE, None)  # The code under test must not write to the journal.
    env.pop("PYTHONDONTWRITEBYTECODE", None)  # Tests start thousands of Python processes.
    if juju := env.get("JUJU_BINARY"):  # On the new PATH, the name `juju` would mean minijuju.
        env["JUJU_BINARY"] = shutil.which(juju) or os.path.abspath(juju)
    venv = pathlib.Path(sys.executable).parent
    env["PATH"] = f"{ROOT / 'build/bin'}:{venv}:{ROOT / 'build/etcd-bundled'}:{env['PATH']}"
    env["COVERAGE_FILE"] = str(REPORTS / "coverage")
    if suite.in_memory and _can_hold_test_files(MEMORY):
        env.setdefault("TMPDIR", str(MEMORY))
    return env | proxy_exceptions(env)


def _can_hold_test_files(folder: pathlib.Path) -> bool:
    """Return whether a folder has space and allows programs. A container's /dev/shm does not."""
    if not os.access(folder, os.W_OK):
        return False
    found = os.statvfs(folder)
    return found.f_bavail * found.f_frsize >= 4 << 30 and not found.f_flag & os.ST_NOEXEC


@contextlib.contextmanager
def raised_priority() -> Generator[None]:
    """Raise the tests' CPU priority, so that test clients do not stall for lack of CPU time.

    A pause in a client's writes can then be attributed to etcd.

    Linux may share the CPU equally between process sessions (autogroup in sched(7)). Each etcd and
    each hook has its own session, while all tests share one session. At normal priority, a test
    client that competes with thirty other sessions could wait for seconds.
    """
    try:
        before = AUTOGROUP.read_text().rpartition(" ")[2]
        AUTOGROUP.write_text(str(TEST_NICENESS))
    except OSError:  # The kernel has no autogroups, or this process is not root.
        before = ""
    try:
        yield
    finally:
        if before:
            AUTOGROUP.write_text(before)


def proxy_exceptions(env: Mapping[str, str]) -> dict[str, str]:
    """Return the `NO_PROXY` variables that make tests connect to their machines directly.

    Return {} if `env` sets no proxy.
    """
    if not any(name.lower() in ("http_proxy", "https_proxy", "all_proxy") for name in env):
        return {}
    # Programs differ in which spelling they prefer, so both get all the user's exceptions.
    names = ("NO_PROXY", "no_proxy")
    hosts = [host.strip() for name in names for host in env.get(name, "").split(",")]
    hosts += ["127.0.0.1", "localhost", "::1", "198.18.0.0/15"]
    # Some programs accept `*` only as the whole value.
    direct = "*" if "*" in hosts else ",".join(dict.fromkeys(filter(None, hosts)))
    return dict.fromkeys(names, direct)


def _print_coverage(env: dict[str, str]) -> None:
    """Print the branch coverage of src/ and of each package in it."""
    coverage = [sys.executable, "-m", "coverage"]
    report = REPORTS / "branches.json"
    for arguments in (["combine", "--quiet"], ["json", "--quiet", "-o", str(report)]):
        subprocess.run([*coverage, *arguments], cwd=ROOT, env=env, check=False)
    packages: dict[str, list[int]] = {}
    for file, found in json.loads(report.read_text())["files"].items():
        package = file.removeprefix("src/").partition("/")[0].removesuffix(".py")
        taken = packages.setdefault(package, [0, 0])
        taken[0] += found["summary"]["covered_branches"]
        taken[1] += found["summary"]["num_branches"]
    taken = [sum(each) for each in zip(*packages.values(), strict=True)]
    percentages = [
        f"{package} {_percent(*packages[package])}"
        for package in sorted(packages)
        if packages[package][1]
    ]
    print(f"== branch coverage: {_percent(*taken)} of src ({', '.join(percentages)})", flush=True)


def _percent(part: int, whole: int) -> str:
    return f"{100 * part / whole:.0f} %"


def counts(name: str) -> tuple[int, int, int]:
    """Return how many tests of a suite passed, failed and were skipped.

    Raises:
        FileNotFoundError: the suite did not finish.
    """
    if name == "lint":
        found = json.loads((REPORTS / "lint.json").read_text())
        return found["passed"], found["failed"], 0
    total = failed = skipped = 0
    for suite in ElementTree.parse(REPORTS / f"{name}.xml").getroot().iter("testsuite"):
        total += int(suite.get("tests", 0))
        failed += int(suite.get("failures", 0)) + int(suite.get("errors", 0))
        skipped += int(suite.get("skipped", 0))
    return total - failed - skipped, failed, skipped


def _print_skips(name: str) -> None:
    """Print how many tests of a suite were skipped for each reason, if the suite has a report."""
    with contextlib.suppress(FileNotFoundError, ElementTree.ParseError):
        skips = ElementTree.parse(REPORTS / f"{name}.xml").iter("skipped")
        reasons = collections.Counter(skip.get("message") for skip in skips)
        for reason, count in reasons.most_common():
            print(f"Left out: {count} of the {name} tests: {reason}")


def print_counts(names: list[str]) -> int:
    """Print the counts of some suites and their total. Return 1 if any failed or did not run."""
    for name in names:
        _print_skips(name)
    total = [0, 0, 0]
    complete = True
    for name in names:
        try:
            found = counts(name)
        except FileNotFoundError, ElementTree.ParseError:
            print(f"{name}: did not run")
            complete = False
            continue
        total = [a + b for a, b in zip(total, found, strict=True)]
        print(f"{name}: {_format_counts(*found)}")
    print(_format_counts(*total))
    return 0 if complete and not total[1] else 1


def _format_counts(passed: int, failed: int, skipped: int) -> str:
    return f"{passed} passed, {failed} failed" + (f", {skipped} skipped" if skipped else "")


def main() -> int:
    """Run from the command line."""
    parser = argparse.ArgumentParser(description="Run test suites and count them.")
    verbs = parser.add_subparsers(dest="verb", required=True)
    runner = verbs.add_parser("run", help="run one suite")
    runner.add_argument("suite", choices=sorted(SUITES))
    counter = verbs.add_parser("counts", help="print the counts of suites that ran")
    counter.add_argument("suite", nargs="+")
    options, rest = parser.parse_known_args()
    if options.verb == "run":
        return run(options.suite, rest)
    return print_counts(options.suite)


if __name__ == "__main__":
    sys.exit(main())
