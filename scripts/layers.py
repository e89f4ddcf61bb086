"""Check that imports in src/ and minijuju follow their layers and form no cycle.

Imports that are needed only for type annotations count too, because a reader has to follow them.
Also check that nothing imports a test file.
"""

import ast
import pathlib
import sys
from collections.abc import Iterator, Mapping

ROOT = pathlib.Path(__file__).resolve().parents[1]

# Maps each package ("" is src/ itself) to its layers, from highest to lowest and separated by `>`.
# A module may import from its own layer and from any lower layer. `*` is every other module.
LAYERS = {
    "": "charm, launch > commands > hook > keeper > relations > backup > etcd > tls > cluster"
    " > machine > progress > background > values > errors, records",
    "commands": "actions, etcd_admin > classic, diagnostics, roles, security"
    " > backups, members, recovery > framework",
    "hook": "run, failures, process > advisories, maintenance, migration > reconcile, unit_status"
    " > standby > access > restore > backups > certificates, lifecycle > context",
    "keeper": "service > exporter > metrics > *",
    "backup": "admin, standby > host > continuity, create > comparison, source > worker"
    " > verify > restore, secondary, stores"
    " > local, pitr, keeper_files, keeper_status, archiver_status > snapshot_files"
    " > catalog > remote, schedule",
    "etcd": "admin, release, usage > faults, offline > server > changelog, datadir"
    " > client, storage > listening, proto, protowire",
    "cluster": "loop > plan, access > pause, status > modes, takeover > rules > upgrade > ca"
    " > analysis, maintenance > model, leadership",
}
# What each package must never import. Policy code does no I/O, and the code that manages etcd
# and the machine does not depend on Juju.
FORBIDDEN = {
    "cluster": ("ops", "subprocess", "socket", "pathlib", "os", "machine", "errors"),
    "keeper": ("ops",),
    "backup": ("ops",),
    "etcd": ("ops",),
    "tls": ("ops",),
    "machine": ("ops",),
    "values": ("ops", "subprocess", "socket", "os"),
}
MINIJUJU_LAYERS = {
    "": "testing > cli > controller > machines > agent > model",
    "machines": "manager > host > juju_files, logs > container > image > image_builder"
    " > build_root > package_sources > image_recipe > system, inside",
    "model": "rules > store, bundle > records, charm, behaviour, formats, paths, times > errors",
}
MINIJUJU_FORBIDDEN = {"model": ("socket", "signal", "jubilant", "pytest")}
RERUNS = {"test_core_on_next_base": "test_core"}
"""The only test file that imports another. It runs the same tests again on other machines."""


def _imports(tree: ast.Module) -> Iterator[str]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def read_imports(sources: pathlib.Path, prefix: str = "") -> dict[str, set[str]]:
    """Map each module in `sources` to the modules that it imports, by dotted name.

    Args:
        sources: the folder that holds the top-level packages.
        prefix: the parent package to strip from imported names, such as `minijuju.`.
    """
    paths = {
        ".".join(path.relative_to(sources).with_suffix("").parts).removesuffix(".__init__"): path
        for path in sources.rglob("*.py")
        if path.parent != sources or path.stem != "__init__"
    }
    graph: dict[str, set[str]] = {}
    for name, path in paths.items():
        imported = {x.removeprefix(prefix) for x in _imports(ast.parse(path.read_text()))}
        graph[name] = {x if x in paths else x.rpartition(".")[0] or x for x in imported} - {name}
    return graph


def violations(
    graph: Mapping[str, set[str]],
    layers: Mapping[str, str] = LAYERS,
    forbidden: Mapping[str, tuple[str, ...]] = FORBIDDEN,
) -> list[str]:
    """Return a message for each import that goes up a layer, is forbidden or forms a cycle."""
    found = [
        message
        for package, order in layers.items()
        for message in _upward_imports(graph, package, order)
    ]
    found += [
        f"{name} must not import {other}"
        for name, imported in sorted(graph.items())
        for other in sorted(imported)
        if other.partition(".")[0] in forbidden.get(name.partition(".")[0], ())
    ]
    if cycle := _find_cycle(graph):
        found.append(f"import cycle: {' -> '.join(cycle)}")
    return found


def _upward_imports(graph: Mapping[str, set[str]], package: str, order: str) -> Iterator[str]:
    """Yield a message for each import within `package` that goes against `order`."""
    prefix = f"{package}." if package else ""
    levels = {
        part.strip(): level
        for level, layer in enumerate(order.split(">"))
        for part in layer.split(",")
    }
    level_of = {
        name: levels.get(name.removeprefix(prefix).partition(".")[0], levels.get("*"))
        for name in sorted(graph)
        if name.startswith(prefix)
    }
    for name, level in level_of.items():
        if level is None:
            yield f"{name} is in no layer: add it to scripts/layers.py"
            continue
        for other in sorted(graph[name]):
            other_level = level_of.get(other)
            if other_level is not None and other_level < level:
                yield f"{name} imports {other}, which is in a higher layer"


def _find_cycle(graph: Mapping[str, set[str]]) -> list[str]:
    """Return the modules of one import cycle, with the first repeated at the end, or []."""
    done: set[str] = set()

    def visit(name: str, path: list[str]) -> list[str]:
        if name in path:
            return [*path[path.index(name) :], name]
        if name in done:
            return []
        for other in sorted(graph[name] & graph.keys()):
            if cycle := visit(other, [*path, name]):
                return cycle
        done.add(name)
        return []

    return next(filter(None, (visit(name, []) for name in sorted(graph))), [])


def imports_of_test_files(*folders: pathlib.Path) -> list[str]:
    """Return a message for each import of a test file by a module in these folders."""
    paths = sorted(path for folder in folders for path in folder.rglob("*.py"))
    tests = {path.stem for path in paths if path.stem.startswith("test_")}
    found = []
    for path in paths:
        parts = {part for x in _imports(ast.parse(path.read_text())) for part in x.split(".")}
        found += [
            f"{path.name} imports {name}: move the shared code to a helper module"
            for name in sorted(parts & tests)
            if RERUNS.get(path.stem) != name
        ]
    return found


def main() -> int:
    """Print the violations, and return 1 if there are any."""
    found = violations(read_imports(ROOT / "src"))
    minijuju = read_imports(ROOT / "minijuju" / "src" / "minijuju", "minijuju.")
    found += violations(minijuju, MINIJUJU_LAYERS, MINIJUJU_FORBIDDEN)
    found += imports_of_test_files(ROOT / "tests", ROOT / "minijuju/tests", ROOT / "benchmarks")
    print("\n".join(found))
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
