"""Pin the Python packages of the charm and of each dependency group in requirements/*.txt.

Each file lists every package with its version and hashes, and names no package index. The first
line is a digest of the requirements in pyproject.toml, so `--check` can detect an outdated file
without a network. Pinned versions change only with `--upgrade`.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import pathlib
import shutil
import subprocess
import sys

if sys.version_info >= (3, 11):
    import tomllib
else:
    import tomli as tomllib  # pyright: ignore[reportMissingImports]

ROOT = pathlib.Path(__file__).resolve().parent.parent
FOLDER = ROOT / "requirements"
GROUPS = ("dev", "charm-reactive", "charm-data", "charm-tls")
"""The dependency groups that have their own file. `charm.txt` has the charm's own dependencies."""


def digest_line() -> str:
    """Return the first line for requirements/*.txt: a digest of the declared requirements.

    The digest covers the Python version, dependencies and dependency groups in pyproject.toml.
    """
    pyproject = tomllib.loads((ROOT / "pyproject.toml").read_text())
    project = pyproject["project"]
    wanted = [project["requires-python"], project["dependencies"], pyproject["dependency-groups"]]
    return f"# pyproject.toml {hashlib.sha256(json.dumps(wanted).encode()).hexdigest()[:16]}\n"


def outdated_files() -> list[str]:
    """Return the requirements files that are missing or no longer match pyproject.toml."""
    files = [FOLDER / f"{name}.txt" for name in ("charm", *GROUPS)]
    line = digest_line()
    return [
        str(file.relative_to(ROOT))
        for file in files
        if not file.exists() or not file.read_text().startswith(line)
    ]


def pin(name: str, *arguments: str | pathlib.Path, upgrade: bool) -> None:
    """Resolve the packages of one file with uv, and write the file.

    Raises:
        subprocess.CalledProcessError: uv failed, and has printed the reason to stderr.
    """
    file = FOLDER / f"{name}.txt"
    uv = shutil.which("uv") or str(ROOT / "build/tools/bin/uv")
    command = [uv, "pip", "compile", "--quiet", "--universal", "--python-version", "3.10"]
    command += ["--generate-hashes", "--no-annotate", "--no-header", "--output-file", str(file)]
    command += ["--upgrade"] if upgrade else []
    subprocess.run([*command, *arguments], cwd=ROOT, check=True, stdout=subprocess.DEVNULL)
    lines = file.read_text().splitlines(keepends=True)
    file.write_text(digest_line() + "".join(line for line in lines if not line.startswith("#")))


def main() -> int:
    """Pin the packages. With `--check`, only report the files that are out of date."""
    parser = argparse.ArgumentParser(description="Pin the Python packages by hash.")
    parser.add_argument("--check", action="store_true", help="only report outdated files")
    parser.add_argument("--upgrade", action="store_true", help="upgrade to the newest versions")
    options = parser.parse_args()
    if options.check:
        found = outdated_files()
        if found:
            print(f"These files do not match pyproject.toml: {', '.join(found)}. Run `make lock`.")
        return 1 if found else 0
    FOLDER.mkdir(exist_ok=True)
    pin("charm", "pyproject.toml", upgrade=options.upgrade)
    pinned = ("--constraint", FOLDER / "charm.txt")
    for group in GROUPS:
        inputs = ("pyproject.toml", *pinned) if group == "dev" else ()
        pin(group, *inputs, "--group", f"pyproject.toml:{group}", upgrade=options.upgrade)
    return 0


if __name__ == "__main__":
    sys.exit(main())
