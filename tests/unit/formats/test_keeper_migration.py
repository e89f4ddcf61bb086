"""`upgrade-charm` merges the files that each release wrote for the keeper, and loses nothing."""

from __future__ import annotations

import errno
import json
import pathlib
import shutil

import msgspec
import pytest

from backup import keeper_files
from backup.keeper_files import INPUTS, SECRETS
from hook.lifecycle import removal
from hook.migration import keeper_inputs
from machine import files, processes
from support import state_files
from support.any_record import replace
from unit.formats.stored_samples import SAMPLES, assert_kept, load, migrate, rewrite, samples

SAMPLE_OF = {
    "maintenance.json": "maintenance-instructions.json",
    "remote-chosen.json": "remote.json",
    "remote-copy.json": "remote.json",
    "scrapers.pem": "cert.pem",
    "standby.json": "standby-primary.json",
    "standby-update.bin": "update.bin",
}
RENAMED = {
    "believed": "ca_fingerprint",
    "continues": "restored_from",
    "high": "highest_revision",
    "leads": "is_leader",
    "prove_every": "verify_every",
    "refusal": "unavailable_reason",
}


def install(release: pathlib.Path, folder: pathlib.Path) -> dict[str, pathlib.Path]:
    """Copy a release's samples to `folder`, and return them by their names on a machine."""
    names = ["keeper.json", *(path.name for path in keeper_files.list_old_paths())]
    found = {name: release / SAMPLE_OF.get(name, name) for name in names}
    found = {name: path for name, path in found.items() if path.exists()}
    for name, path in found.items():
        shutil.copy(path, folder / name)
    return found


@pytest.fixture
def machine(tmp_path, monkeypatch) -> list[list[str]]:
    """Install every kind of old file, and return the commands that the migration runs."""
    commands = []
    state_files.redirect(monkeypatch, tmp_path, INPUTS, SECRETS)
    monkeypatch.setattr(processes, "run_tool", commands.append)
    assert len(install(SAMPLES / "68350faf", tmp_path)) == 12
    return commands


def read_folder() -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in INPUTS.path.parent.iterdir()}


@samples("keeper.json")
def test_every_stored_value_is_migrated(path, tmp_path, monkeypatch):
    old = install(path.parent, tmp_path)
    inputs = msgspec.to_builtins(migrate(monkeypatch, tmp_path))
    secrets = msgspec.to_builtins(SECRETS.load(), builtin_types=[bytes])

    config = {RENAMED.get(key, key): value for key, value in load(old.pop("keeper.json")).items()}
    config.pop("mark", None)  # It only said that another file had changed.
    assert_kept(config, load(INPUTS.path)["config"])
    if "maintenance.json" in old:
        stored = load(old.pop("maintenance.json"))
        paused = stored.pop("paused", False)
        assert_kept(stored, {"options": inputs["maintenance"], "hold": inputs["hold"]})
        assert "mode.json" in old or inputs["mode"]["paused"] is paused
    if "mode.json" in old:
        stored = load(old.pop("mode.json"))
        operations = {*stored["mode"].pop("operations"), *stored.pop("operations", ())}
        assert set(inputs["mode"]["operations"]) == operations
        assert_kept(stored, {"mode": inputs["mode"], "record": inputs["role"]})
    if "standby-update.bin" in old:
        assert secrets["standby_update"] == old.pop("standby-update.bin").read_bytes()
    new = {
        "backup-keys.json": json.dumps(secrets["keys"]["keys"]),
        "deadlines.json": json.dumps(secrets["deadlines"]),
        "fence.json": json.dumps(inputs["peers"]),
        "remote.json": json.dumps(secrets["remote"]),
        "remote-chosen.json": json.dumps(secrets["chosen"]),
        "remote-copy.json": json.dumps(secrets["copy"]),
        "scrapers.pem": inputs["scrapers"],
        "standby.json": secrets["primary"],
    }
    for name, sample in old.items():
        assert_kept(sample.read_text(), new[name], name)
    assert read_folder().keys() == {"keeper.json", "keeper-secrets.json"}


@samples("keeper.json")
def test_keeper_waits_until_an_old_file_is_migrated(path):
    assert INPUTS.at(path).read().optional_config is None


def test_secrets_stay_in_the_file_that_only_root_reads(machine):
    keeper_inputs.merge_keeper_files()
    stored = SECRETS.load()
    assert SECRETS.path.stat().st_mode & 0o777 == 0o600
    for secret in (stored.keys.keys[0].value, json.dumps(stored.remote.config)):
        assert secret in SECRETS.path.read_text()
        assert secret not in INPUTS.path.read_text() + repr(stored)


def test_second_migration_does_nothing(machine):
    keeper_inputs.merge_keeper_files()
    migrated = read_folder()
    keeper_inputs.merge_keeper_files()
    assert read_folder() == migrated
    assert machine == [["systemctl", "try-restart", "etcd-keeper.service"]]


@pytest.mark.parametrize("steps", range(14))
def test_killed_migration_is_completed(machine, tmp_path, monkeypatch, steps):
    """The steps are two writes, the keeper's restart and eleven deletions."""
    keeper_inputs.merge_keeper_files()
    expected = read_folder()
    SECRETS.remove()
    install(SAMPLES / "68350faf", tmp_path)
    left = iter(range(steps))

    def limit(step):
        def run(*args, **named):
            if next(left, None) is None:
                raise SystemExit
            return step(*args, **named)

        return run

    with monkeypatch.context() as patch, pytest.raises(SystemExit):
        for owner, name in ((files, "write"), (processes, "run_tool"), (pathlib.Path, "unlink")):
            patch.setattr(owner, name, limit(getattr(owner, name)))
        keeper_inputs.merge_keeper_files()
    keeper_inputs.merge_keeper_files()
    assert read_folder() == expected


def test_unreadable_file_is_not_given_up(machine, monkeypatch):
    before, read = read_folder(), pathlib.Path.read_bytes

    def fail(path: pathlib.Path) -> bytes:
        if path.name == "fence.json":
            raise OSError(errno.EIO, "Input/output error")
        return read(path)

    with monkeypatch.context() as patch, pytest.raises(OSError):
        patch.setattr(pathlib.Path, "read_bytes", fail)
        keeper_inputs.merge_keeper_files()
    assert read_folder() == before
    assert {INPUTS.path.with_name(name) for name in before} <= set(removal.paths_to_remove())


def test_damaged_keys_never_allow_unsigned_backups(machine, tmp_path):
    (tmp_path / "backup-keys.json").write_text("[{")
    keeper_inputs.merge_keeper_files()
    assert SECRETS.load().remote
    config = replace(INPUTS.load().config, secrets=str(SECRETS))
    with pytest.raises(keeper_files.RemoteError):
        config.storage.signing_keys()


def test_damaged_inputs_do_not_cost_the_secrets(machine):
    keeper_inputs.merge_keeper_files()
    before = SECRETS.load()
    INPUTS.path.write_text("{")
    keeper_inputs.merge_keeper_files()
    assert SECRETS.load() == before


@samples("keeper-inputs.json", "keeper-secrets.json")
def test_merged_files_are_read_back(path):
    file = INPUTS if path.name == "keeper-inputs.json" else SECRETS
    assert_kept(load(path), json.loads(rewrite(file, path)))
