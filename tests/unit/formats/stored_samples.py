"""Load the samples that releases wrote, and compare them with what the charm writes today."""

from __future__ import annotations

import json
import pathlib
from typing import Any

import ops
import pytest
from ops import testing

from backup import keeper_files
from backup.catalog import signing
from hook.migration import keeper_inputs
from machine import processes
from machine.codec import Codec
from machine.state_file import StateFile
from support import state_files
from support.any_record import replace

SAMPLES = pathlib.Path(__file__).parent / "samples"

META = {
    "name": "etcd",
    "peers": {"cluster": {"interface": "etcd-cluster"}},
    "requires": {
        "certificates": {"interface": "tls-certificates"},
        "haproxy-route-tcp": {"interface": "haproxy-route-tcp"},
    },
    "provides": {"db": {"interface": "etcd"}, "etcd-client": {"interface": "etcd_client"}},
}


def samples(*names: str) -> Any:
    """Run a test with the `path` of each sample that has one of these names."""
    paths = [path for name in names for path in sorted(SAMPLES.glob(f"*/{name}"))]
    assert {path.name for path in paths} == set(names)
    return pytest.mark.parametrize("path", paths, ids=lambda p: f"{p.parent.name}/{p.name}")


def load(path: pathlib.Path) -> Any:
    return json.loads(path.read_text())


def assert_kept(stored: Any, written: Any, where: str = "") -> None:
    """Assert that `written` has every key and value of `stored`, also inside nested JSON text."""
    if isinstance(stored, str) and stored.startswith(("{", "[{")):
        assert_kept(json.loads(stored), json.loads(written), where)
    elif isinstance(stored, dict):
        for key, value in stored.items():
            if key == "bump":  # `test_record_migration.py` shows that it becomes `high`.
                continue
            assert key in written, f"{where}/{key} was lost"
            assert_kept(value, written[key], f"{where}/{key}")
    elif isinstance(stored, list):
        for position, pair in enumerate(zip(stored, written, strict=True)):
            assert_kept(*pair, f"{where}/{position}")
    else:
        assert (written, type(written)) == (stored, type(stored)), where


def recode(module: Any, text: str) -> str:
    """Decode and encode `text` with the module's only codec, for records that are private."""
    (codec,) = (value for value in vars(module).values() if isinstance(value, Codec))
    return codec.to_json(codec.read_json(text))


def rewrite(file: StateFile, sample: pathlib.Path) -> str:
    """Read a sample as a state file, and return the text that would be written back."""
    return file.format.encode(file.at(sample).load()).decode()


def keys_beside(path: pathlib.Path) -> signing.Keys:
    return signing.Keys.from_json(path.with_name("backup-keys.json").read_text())


def run_hook(state: testing.State, act: Any) -> tuple[Any, testing.State]:
    """Call `act(charm)` on the leader; return its result and the state after the hook."""
    context = testing.Context(ops.CharmBase, meta=META, app_name="etcd")
    with context(context.on.update_status(), replace(state, leader=True)) as manager:
        return act(manager.charm), manager.run()


def migrate(monkeypatch: pytest.MonkeyPatch, folder: pathlib.Path) -> keeper_files.Inputs:
    """Return the inputs that `upgrade-charm` derives from the files in `folder`."""
    state_files.redirect(monkeypatch, folder, keeper_files.INPUTS, keeper_files.SECRETS)
    monkeypatch.setattr(processes, "run_tool", lambda _: None)
    keeper_inputs.merge_keeper_files()
    return keeper_files.INPUTS.load()
