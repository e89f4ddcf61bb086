"""The checks of imports and unused code that `make lint` runs."""

from __future__ import annotations

import importlib.util
import pathlib
import sys
import types

import pytest

ROOT = pathlib.Path(__file__).parents[2]
sys.path.append(str(ROOT / "scripts"))  # unused.py imports layers.py


def script(name: str) -> types.ModuleType:
    spec = importlib.util.spec_from_file_location(name, ROOT / "scripts" / f"{name}.py")
    assert spec
    assert spec.loader
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def built(folder: pathlib.Path, **files: str) -> pathlib.Path:
    for name, text in files.items():
        path = folder / "src" / f"{name.replace('__', '/')}.py"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    return folder / "src"


@pytest.mark.slow
def test_sources_pass_layer_and_unused_code_checks():
    layers, unused = script("layers"), script("unused")
    assert layers.violations(layers.read_imports(ROOT / "src")) == []
    assert unused.unused(ROOT / "src") == {}


@pytest.mark.parametrize(
    ("files", "message"),
    [
        (
            {"etcd__client": "from hook import run", "hook__run": ""},
            "etcd.client imports hook.run, which is in a higher layer",
        ),
        (
            {
                "backup__restore": "from backup import secondary",
                "backup__secondary": "import backup.restore",
            },
            "import cycle: backup.restore -> backup.secondary -> backup.restore",
        ),
        (
            {
                "launch": "if TYPE_CHECKING:\n    import charm",
                "charm": "def f():\n    import launch",
            },
            "import cycle: charm -> launch -> charm",
        ),
        (
            {"cluster__plan": "import subprocess"},
            "cluster.plan must not import subprocess",
        ),
        (
            {"etcd__client": "from ops import model"},
            "etcd.client must not import ops",
        ),
        (
            {"cluster__model": "from cluster import plan", "cluster__plan": ""},
            "cluster.model imports cluster.plan, which is in a higher layer",
        ),
        ({"attic": ""}, "attic is in no layer: add it to scripts/layers.py"),
    ],
)
def test_layer_violation_is_reported(tmp_path: pathlib.Path, files: dict[str, str], message: str):
    layers = script("layers")
    assert layers.violations(layers.read_imports(built(tmp_path, **files))) == [message]


def test_unused_function_is_reported(tmp_path: pathlib.Path):
    text = "def called(): ...\ndef idle(): ...\nclass Thing:\n    def spare(self): ...\n"
    use = "import a\na.called()\nrun(['-m', 'a.Thing'])\n"
    other = "def f(it):\n    it.spare()\nf(0)\n"  # does not import `a`
    found = script("unused").unused(built(tmp_path, a=text, b=use, c=other))
    assert found == {"src/a.py:2": "idle", "src/a.py:4": "spare"}


def test_benchmarks_have_no_import_cycle():
    layers = script("layers")
    graph = layers.read_imports(ROOT / "benchmarks", "benchmarks.")
    assert layers.violations(graph, {}, {}) == []


@pytest.mark.parametrize(
    "statement", ["import test_a", "from test_a import view", "from unit import test_a as a"]
)
def test_import_of_test_file_is_reported(tmp_path: pathlib.Path, statement: str):
    folder = built(tmp_path, test_a="import views", test_b=statement, views="")
    (message,) = script("layers").imports_of_test_files(folder)
    assert message.startswith("test_b.py imports test_a")
