"""Check the pinned etcd releases. Each command needs the network, and fails on a finding.

    audit.py patches            look for a later patch of each pinned release
    audit.py vulnerabilities    run govulncheck on the bundled releases and their toolchains
    audit.py rebuild            build the default release from an empty cache, and compare it

The workflow audit.yaml runs them. `make test` does not, so that no new release can fail it.
"""

import argparse
import filecmp
import pathlib
import sys
import tempfile

import go_toolchain
import releases
from go_toolchain import BuildError

GOVULNCHECK = "golang.org/x/vuln/cmd/govulncheck@v1.11.0"


def find_later_patches(pinned: list[str], published: list[str]) -> list[str]:
    """Return a message for each pinned release that has a later patch."""
    found: list[str] = []
    for version in pinned:
        minor = version.rpartition(".")[0]
        patches = [each for each in (version, *published) if each.startswith(f"{minor}.")]
        newest = max(patches, key=lambda each: int(each.rpartition(".")[2]))
        if newest != version:
            found.append(f"etcd {version} is outdated. Run `make etcd-version VERSION={newest}`.")
    return found


def find_vulnerabilities(cache: pathlib.Path, database: str | None) -> list[str]:
    """Return govulncheck's output for each bundled release that it rejects or cannot scan."""
    found: list[str] = []
    command = ["run", GOVULNCHECK, *([f"-db={database}"] if database else [])]
    for minor in releases.BUNDLED:
        pins = releases.PINS / minor
        try:
            releases.toolchain(pins, cache).run([*command, *releases.MODULES.values()], pins)
        except BuildError as error:
            found.append(f"etcd {releases.pinned(minor)}: {error}")
    return found


def compare_rebuild(cache: pathlib.Path) -> list[str]:
    """Build the default release from nothing. Return a message for each file that differs."""
    minor, architecture = releases.DEFAULT, go_toolchain.host_architecture()
    first = releases.ensure(minor, architecture, cache)
    names = [str(path.relative_to(first)) for path in first.rglob("*") if path.is_file()]
    with tempfile.TemporaryDirectory() as empty:
        second = releases.ensure(minor, architecture, pathlib.Path(empty))
        same, different, missing = filecmp.cmpfiles(first, second, names, shallow=False)
    print(f"{len(same)} of {len(names)} files are identical.")
    return [f"A second build differs from {first / name}." for name in (*different, *missing)]


def main() -> int:
    """Run one check. Return 1 if it finds something or cannot finish."""
    parser = argparse.ArgumentParser(description="Check the pinned etcd releases.")
    parser.add_argument("check", choices=("patches", "vulnerabilities", "rebuild"))
    parser.add_argument(
        "--cache", type=pathlib.Path, default=releases.user_cache(), help="the cache of builds"
    )
    parser.add_argument("--database", help="the URL of a copy of Go's vulnerability database")
    options = parser.parse_args()
    try:
        if options.check == "patches":
            pinned = [releases.pinned(minor) for minor in releases.pinned_minors()]
            found = find_later_patches(pinned, releases.published())
        elif options.check == "vulnerabilities":
            found = find_vulnerabilities(options.cache.resolve(), options.database)
        else:
            found = compare_rebuild(options.cache.resolve())
    except BuildError as error:
        found = [f"ERROR {error}"]
    print("\n".join(found) or "No findings.")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
