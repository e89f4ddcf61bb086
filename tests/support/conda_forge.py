"""Programs from conda-forge for the slow tests."""

from __future__ import annotations

import fcntl
import pathlib
import shutil
import subprocess

import pytest

_BUILD = pathlib.Path(__file__).parents[2] / "build"


def install(folder: str, *packages: str) -> pathlib.Path:
    """Return the directory with the programs. Install them below `build/`, or skip the test."""
    _BUILD.mkdir(exist_ok=True)
    complete = _BUILD / folder / "installed"
    with (_BUILD / f"{folder}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not complete.exists():
            if not (micromamba := shutil.which("micromamba")):
                pytest.skip(f"micromamba is needed to install conda-forge's {packages[0]}")
            command = [micromamba, "create", "--yes", "--quiet", f"--prefix={complete.parent}"]
            command += ["--override-channels", "-c", "conda-forge", *packages]
            done = subprocess.run(
                command, capture_output=True, text=True, timeout=900, check=False
            )
            if done.returncode:
                pytest.skip(f"cannot install conda-forge's {packages[0]}: {done.stderr[-500:]}")
            complete.touch()
    return complete.parent / "bin"
