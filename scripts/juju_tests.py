"""Run `make juju-tests`: the tests that need no feature of minijuju, on the current controller.

`all_suites` runs them, so a run can be stopped and continued. Each minor version of Juju has its
own results, in tests/test-juju-VERSION.txt. Those of minijuju stay in build/.
"""

import argparse
import functools
import hashlib
import json
import os
import pathlib
import shlex
import shutil
import subprocess
import sys
from typing import Any

import all_suites
import pytest_models
import suite

SUITES = ("juju-conform", "juju-core", "juju-charm")
"""The conformance tests, the core tests, and the charm's other integration tests."""
_MODELS = "build/juju-tests.models"
"""The models that tests have added, relative to the checkout. Their names are random."""
_TIMEOUT = 900  # seconds for one Juju command


class SetupError(Exception):
    """The client, the controller or the charm is missing, or a Juju command failed."""


def find_client() -> str:
    """Return the absolute path of $JUJU_BINARY, or else of `juju`."""
    name = os.environ.get("JUJU_BINARY") or "juju"
    if not (found := shutil.which(name)):
        raise SetupError(f"{name} is not installed. Install Juju, or set JUJU_BINARY to its path.")
    return os.path.abspath(found)


def find_charm(root: pathlib.Path) -> pathlib.Path:
    """Return $ETCD_CHARM, or else the only packed charm in the checkout."""
    if named := os.environ.get("ETCD_CHARM"):
        if not os.path.isfile(named):
            raise SetupError(f"ETCD_CHARM names {named}, which is not a file.")
        return pathlib.Path(named).absolute()
    found = sorted(root.glob("etcd_*.charm"))
    if not found:
        raise SetupError("No charm is packed. Run `charmcraft pack`, or set ETCD_CHARM to a file.")
    if len(found) > 1:
        raise SetupError(f"Set ETCD_CHARM to one of: {' '.join(file.name for file in found)}")
    return found[0]


def make_plan(root: pathlib.Path, client: str, charm: pathlib.Path) -> all_suites.Plan:
    """Return the plan for the client's current controller."""
    build = _read(client, "version", "--all")
    known = _read(client, "controllers", "--refresh")
    if not known.get("current-controller"):
        raise SetupError("No controller is selected. Run `juju bootstrap` or `juju switch`.")
    controller = known["controllers"][known["current-controller"]]
    version = controller["agent-version"]
    product = "minijuju" if build.get("git-commit") == "minijuju" else "juju"
    name = f"test-{product}-{'.'.join(version.partition('-')[0].split('.')[:2])}"
    with charm.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()[:12]
    return all_suites.Plan(
        SUITES,
        target="juju-tests",
        name=name,
        results=f"{'tests' if product == 'juju' else 'build'}/{name}.txt",
        command=[sys.executable, "scripts/suite.py", "run"],
        arguments=shlex.split(os.environ.get("PYTEST", "")),
        subject=[
            f"{product} {version} on {controller['cloud']}",
            f"client {build['version']}",
            f"charm {digest}",
        ],
        env={
            "JUJU_BINARY": client,
            "ETCD_CHARM": str(charm),
            pytest_models.VARIABLE: str(root / _MODELS),
        },
    )


def remove_models(root: pathlib.Path, client: str) -> bool:
    """Destroy the models that stopped tests have left. Return whether they are gone."""
    file = root / _MODELS
    ours = set(file.read_text().split()) if file.exists() else set()
    try:
        existing = {model["short-name"] for model in _read(client, "models")["models"]}
        for name in sorted(ours & existing):
            print(f"Destroying the model {name}, which a stopped test has left.", flush=True)
            _run(client, "destroy-model", name, "--no-prompt", "--destroy-storage", "--force")
    except SetupError as error:
        print(f"ERROR {error}", file=sys.stderr)
        return False
    return True


def _read(client: str, *arguments: str) -> Any:
    return json.loads(_run(client, *arguments, "--format=json"))


def _run(client: str, *arguments: str) -> str:
    command = shlex.join(["juju", *arguments])
    try:
        done = subprocess.run(
            [client, *arguments], capture_output=True, text=True, timeout=_TIMEOUT
        )
    except subprocess.TimeoutExpired as error:
        raise SetupError(f"`{command}` did not finish in {_TIMEOUT} seconds.") from error
    if done.returncode:
        raise SetupError(f"`{command}` failed:\n{done.stderr.strip()}")
    return done.stdout


def main(root: pathlib.Path) -> int:
    """Run the suites that have not passed on this controller. Return 0 if they all have."""
    try:
        client = find_client()
        plan = make_plan(root, client, find_charm(root))
    except SetupError as error:
        print(f"ERROR {error}", file=sys.stderr)
        return 1
    return all_suites.main(root, plan, functools.partial(remove_models, root, client))


if __name__ == "__main__":
    argparse.ArgumentParser(description=__doc__).parse_args()
    sys.exit(main(suite.ROOT))
