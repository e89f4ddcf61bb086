"""Identify the source in a git checkout."""

import hashlib
import os
import pathlib
import subprocess

_WITHOUT_RESULTS = (
    "--",
    ".",
    ":!docs/contributing/proof.md",
    ":!docs/contributing/proof.svg",
    ":!tests/test-all.txt",
    ":!tests/test-juju-*.txt",
)
"""Selects all files except the results that tests write."""


def hash_source(root: pathlib.Path) -> str:
    """Return a hash of the files that git does not ignore. Committing them does not change it."""
    listed = _git(root, "ls-files", "-coz", "--exclude-standard", *_WITHOUT_RESULTS)
    digest = hashlib.sha256()
    for name in sorted(set(listed.split("\0"))):
        file = root / name
        if file.is_symlink():
            digest.update(repr((name, os.readlink(file))).encode())
        elif file.is_file():
            content = hashlib.sha256(file.read_bytes()).hexdigest()
            digest.update(repr((name, file.stat().st_mode & 0o100, content)).encode())
    return digest.hexdigest()[:12]


def describe_commit(root: pathlib.Path) -> str:
    """Return the commit's short hash, and say so if the files differ from the commit."""
    commit = _git(root, "rev-parse", "--short=8", "HEAD").strip()
    changed = _git(root, "status", "--porcelain", *_WITHOUT_RESULTS)
    return f"{commit} with uncommitted changes" if changed else commit


def _git(root: pathlib.Path, *arguments: str) -> str:
    command = ["git", "--no-optional-locks", "-c", f"safe.directory={root}", *arguments]
    return subprocess.check_output(command, cwd=root, text=True, timeout=120)
