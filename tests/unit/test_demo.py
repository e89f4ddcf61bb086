"""The demo on a host that has a different etcd version."""

from __future__ import annotations

import importlib.util
import pathlib
from typing import Any

import pytest

ROOT = pathlib.Path(__file__).parents[2]


@pytest.fixture
def demo(monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path) -> Any:
    """The demo's module, with its paths redirected to a temporary folder."""
    spec = importlib.util.spec_from_file_location("demo", ROOT / "tests" / "demo" / "demo.py")
    assert spec
    assert spec.loader
    made = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(made)
    for name, path in {"ROOT": "", "CLIENT": "client", "LOG": "demo.log"}.items():
        monkeypatch.setattr(made, name, tmp_path / path)
    (tmp_path / "client").mkdir()
    (tmp_path / "client" / "env").touch()
    monkeypatch.setenv("PATH", "/usr/bin:/bin")
    return made


def test_demo_falls_back_to_etcdctl_3_4(demo: Any, tmp_path: pathlib.Path):
    program = tmp_path / "build" / "etcd-3.4" / "etcdctl"
    program.parent.mkdir(parents=True)
    program.write_text("#!/bin/sh\necho 3.4\n")
    program.chmod(0o755)
    assert demo.Demo().etcdctl("version") == "3.4\n"
