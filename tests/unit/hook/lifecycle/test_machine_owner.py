"""Tests for the ownership of a machine's etcd, and for the clean-up after removal."""

from __future__ import annotations

import errno
import json
import os
import pathlib
import re
import shlex
import subprocess
import time
from typing import TYPE_CHECKING

import charm_context
import pytest
from ops import testing

import charm
from commands.framework import action_base
from etcd.release import install
from etcd.server import config as etcd_config
from etcd.server import service
from hook.lifecycle import install as lifecycle_install
from hook.lifecycle import machine_owner, removal
from hook.lifecycle.machine_owner import ForeignEtcdError
from hook.reconcile import fast_path
from keeper import systemd_unit
from machine import files, libraries, processes, systemd
from relations.peer import goal_state
from support.any_record import replace

if TYPE_CHECKING:
    from collections.abc import Iterator

CLAIM, CHECK = machine_owner.claim, machine_owner.check
"""As they are, and not as the other unit tests have them."""
FIRST = machine_owner.MachineOwner("uuid-1", "first", "etcd", "etcd/0")
SECOND = machine_owner.MachineOwner("uuid-1", "first", "other", "other/3")


class Machine:
    """A fake machine in a directory."""

    def __init__(self, at: pathlib.Path) -> None:
        self.at = at
        self.agents = at / "agents"
        self.root = at / "var" / "etcd"
        self.record = at / "local" / "owner.json"
        self.etc = at / "etc" / "etcd"
        self.memory = at / "run"
        self.keeper = at / "keeper"
        self.runs = False
        for folder in (self.agents, self.root, self.etc, self.memory):
            folder.mkdir(parents=True)

    def place(self, who: machine_owner.MachineOwner) -> None:
        (self.agents / who.agent_dir_name / "charm").mkdir(parents=True)

    def take_away(self, who: machine_owner.MachineOwner) -> None:
        """Remove a unit as `remove-unit --force` does."""
        (self.agents / who.agent_dir_name / "charm").rmdir()
        (self.agents / who.agent_dir_name).rmdir()

    def keep(self, name: str, folder: str = "current/etcd/member/snap") -> pathlib.Path:
        path = self.root / folder / name
        path.parent.mkdir(parents=True)
        path.write_text("data")
        return path

    def all(self) -> set[tuple[str, str]]:
        """Every file with its content."""
        return {(str(p), p.read_text()) for p in self.at.rglob("*") if p.is_file()}


@pytest.fixture
def machine(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    made = Machine(tmp_path)
    monkeypatch.setattr(machine_owner, "claim", CLAIM)
    monkeypatch.setattr(machine_owner, "check", CHECK)
    monkeypatch.setattr(machine_owner, "AGENTS", made.agents)
    monkeypatch.setattr(machine_owner, "STATE_DIR", made.record.parent)
    monkeypatch.setattr(machine_owner.FILE, "path", made.record)
    monkeypatch.setattr(machine_owner, "ASIDE", tmp_path / "aside")
    monkeypatch.setattr(machine_owner, "_CONFIGS", (made.etc / "etcd.conf.yaml",))
    monkeypatch.setattr(etcd_config, "TLS", made.etc / "tls")
    monkeypatch.setattr(machine_owner, "_KEEPER", made.keeper)
    monkeypatch.setattr(removal, "RETAINED_DIR", tmp_path / "removed")
    monkeypatch.setattr(service, "DATA_ROOT", made.root)
    monkeypatch.setattr(files, "MEMORY", made.memory)
    monkeypatch.setattr(systemd, "service_active", lambda name: name == service.UNIT and made.runs)
    monkeypatch.setattr(etcd_config, "CONFIG", made.etc / "etcd.conf.yaml")
    monkeypatch.setattr(service, "UNIT_FILE", tmp_path / "etcd.service")
    monkeypatch.setattr(fast_path.FILE, "path", made.memory / "idle.json")
    return made


def new() -> bool:
    return False


def refusal(who: machine_owner.MachineOwner, began=new) -> str:
    with pytest.raises(ForeignEtcdError) as caught:
        machine_owner.claim(who, began)
    assert "\n" not in str(caught.value)
    return str(caught.value)


# Claiming a machine


def test_claim_of_empty_machine_is_idempotent(machine: Machine):
    machine.place(FIRST)
    assert machine_owner.claim(FIRST, new)
    assert machine_owner.FILE.read() == FIRST
    assert not machine_owner.claim(FIRST, new)
    machine_owner.check(FIRST, new)


def test_binaries_and_empty_dirs_are_no_etcd(machine: Machine):
    (machine.root / "default").mkdir()
    assert machine_owner.claim(FIRST, new)


@pytest.mark.parametrize("second", [SECOND, replace(FIRST, unit="etcd/1")], ids=["other", "same"])
def test_second_unit_is_rejected(machine: Machine, second: machine_owner.MachineOwner):
    machine.place(FIRST)
    machine_owner.claim(FIRST, new)
    machine.place(second)
    machine.keep("db")
    before = machine.all()
    said = refusal(second, lambda: True)
    assert "belongs to etcd/0" in said
    assert f"`juju add-unit {second.application}`" in said
    assert f"`juju remove-unit {second.unit}`" in said
    with pytest.raises(ForeignEtcdError):
        machine_owner.check(second, lambda: True)
    assert machine.all() == before


def test_claim_waits_for_cleanup(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    """The clean-up checks the owner only at its start, so it would delete the new files."""
    machine.place(FIRST)
    machine_owner.claim(FIRST, new)
    machine.take_away(FIRST)
    now, ends = [0.0], removal._INSTALL_TIMEOUT + service.STOP_SECONDS + 30.0

    def sleep(seconds: float) -> None:
        now[0] += seconds

    monkeypatch.setattr(
        systemd,
        "service_active",
        lambda name: name == systemd_unit.ORPHANED_UNIT and now[0] < ends,
    )
    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    monkeypatch.setattr(time, "sleep", sleep)
    assert machine_owner.claim(replace(FIRST, unit="etcd/1"), new)
    assert now[0] >= ends


def test_claim_succeeds_after_owner_left(machine: Machine):
    machine.place(FIRST)
    machine_owner.claim(FIRST, new)
    machine.place(SECOND)
    refusal(SECOND)
    machine.record.unlink()  # the first unit's last step
    assert machine_owner.claim(SECOND, new)


def test_refreshed_unit_owns_existing_etcd(machine: Machine):
    machine.runs = True
    kept = machine.keep("db")
    assert not machine_owner.claim(FIRST, lambda: True)
    assert machine_owner.FILE.read() == FIRST
    assert kept.exists()


def test_full_disk_does_not_block_refresh(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    machine.runs = True

    def full(*_: object) -> None:
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as context:
        context.setattr(machine_owner.files, "write", full)
        assert not machine_owner.claim(FIRST, lambda: True)
    machine_owner.check(FIRST, lambda: True)
    with pytest.raises(ForeignEtcdError):
        machine_owner.check(FIRST, new)
    machine_owner.claim(FIRST, lambda: True)
    machine_owner.check(FIRST, new)


def test_same_application_takes_over(machine: Machine):
    machine_owner.claim(FIRST, new)
    kept = machine.keep("db")
    note = machine.record.with_name("etcd-0.json")
    note.write_text("{}")
    assert machine_owner.claim(replace(FIRST, unit="etcd/4"), new)
    assert kept.exists()
    assert note.exists()


@pytest.mark.parametrize(
    "second", [SECOND, replace(FIRST, model_uuid="uuid-2")], ids=["other", "same name"]
)
def test_orphaned_data_gets_working_advice(machine: Machine, second: machine_owner.MachineOwner):
    machine_owner.claim(FIRST, new)
    machine.keep("db")
    machine.place(second)  # of the same path, where the units have one name
    before = machine.all()
    said = refusal(second)
    assert "etcd/0 in model first" in said
    assert f"mv {machine.root} {machine.record.parent} {machine.at}/aside/" in said
    moved = f"{machine.at}/aside/etcd/current/etcd/member"
    assert f"copy the folder {moved} to /root/found " in said
    assert "restore path=/root/found dry-run=true --wait=1h`" in said
    assert machine.all() == before
    command = said.partition("`sudo ")[2].partition("`")[0]
    subprocess.run(shlex.split(command), check=True, timeout=20)
    assert pathlib.Path(moved, "snap/db").read_text() == "data"
    assert machine_owner.claim(second, new)


def test_packaged_etcd_is_left_alone(machine: Machine):
    machine.runs = True
    machine.keep("db", "default/member/snap")
    before = machine.all()
    said = refusal(FIRST)
    assert "systemctl disable --now etcd.service && mkdir -m 700" in said
    assert "aside/etcd/default/member to" in said
    assert machine.all() == before
    machine.runs = False
    assert "systemctl" not in refusal(FIRST)


@pytest.mark.parametrize("path", ["etc/etcd/etcd.conf.yaml", "etcd.service"])
def test_foreign_config_is_left_alone(machine: Machine, path: str):
    (machine.at / path).write_text("theirs")
    assert f"mv {machine.at}/{path.rsplit('/', 1)[0]} " in refusal(FIRST)


@pytest.mark.parametrize("mounted", [False, True])
def test_advice_moves_data_and_configuration_aside(machine: Machine, monkeypatch, mounted: bool):
    monkeypatch.setattr(files, "is_mount", lambda _: mounted)
    machine.keep("db", "default")
    (machine.etc / "etcd.conf.yaml").write_text("theirs")
    command = refusal(FIRST).partition("`sudo ")[2].partition("`")[0]
    subprocess.run(shlex.split(command), check=True, timeout=20)
    assert (machine.at / "aside/etcd/default/db").read_text() == "data"
    assert (machine.at / "aside/config/etcd.conf.yaml").read_text() == "theirs"
    assert machine.root.exists() is mounted
    assert machine_owner.claim(FIRST, new)


def test_prepared_folders_are_no_etcd(machine: Machine):
    (machine.root / ".bashrc").touch()
    (machine.etc / "tls" / "peer").mkdir(parents=True)
    (machine.etc / "tls" / "key.pem").touch()
    assert "did not install" in refusal(FIRST)
    (machine.etc / "tls" / "key.pem").unlink()
    assert machine_owner.claim(FIRST, new)


def test_claim_clears_foreign_state(machine: Machine):
    machine_owner.claim(FIRST, new)
    for path in (machine.record.with_name("etcd-0.json"), machine.memory / "since.json"):
        path.write_text("{}")
    (machine.memory / "other-3.db").touch()
    machine_owner.claim(replace(FIRST, model_uuid="uuid-2"), new)
    assert [p.name for p in machine.record.parent.iterdir()] == ["owner.json"]
    assert [p.name for p in machine.memory.iterdir()] == ["other-3.db"]


@pytest.mark.parametrize("text", ["", "[]", "{", '{"unit": "etcd/0"}', "\0"])
def test_unreadable_record_falls_back_on_files(machine: Machine, text: str):
    machine.keep("db")
    machine.record.parent.mkdir()
    machine.record.write_text(text)
    assert "did not install" in refusal(FIRST)
    assert not machine_owner.claim(FIRST, lambda: True)


# Hooks and actions on a foreign machine


@pytest.fixture
def second(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> testing.Context:
    """Set up a unit on another unit's machine, where any change fails the test."""
    context = charm_context.context(app_name="other", unit_id=3)
    machine.place(FIRST)
    machine_owner.claim(FIRST, new)
    machine.place(SECOND)
    (machine.memory / "idle.json").write_text("{}")

    def never(*_: object, **__: object) -> None:
        raise AssertionError("the machine is another's")

    for module, names in (
        (install, ("install", "begin_install", "await_packages")),
        (files, ("write", "ensure_dir")),
        (service, ("stop", "start", "force_stop", "ensure_unit")),
        (etcd_config, ("ensure_config",)),
        (removal, ("clean_up_machine", "ensure_services")),
        (fast_path, ("status_if_unchanged", "invalidate")),
        (lifecycle_install, ("ensure", "uninstall")),
        (goal_state, ("goal_state",)),
    ):
        for name in names:
            monkeypatch.setattr(module, name, never)
    return context


EVENTS = ("install", "start", "config_changed", "update_status", "upgrade_charm", "stop", "remove")


@pytest.mark.parametrize("event", EVENTS)
def test_foreign_machine_blocks_hooks(machine: Machine, second: testing.Context, event: str):
    before = machine.all()
    state = testing.State(relations={testing.PeerRelation("cluster")}, leader=True)
    after = second.run(getattr(second.on, event)(), state)
    assert isinstance(after.unit_status, testing.BlockedStatus)
    assert "belongs to etcd/0" in after.unit_status.message
    assert machine.all() == before


@pytest.mark.parametrize("action", ["health", "snapshot", "generate-client-certificates"])
def test_foreign_machine_rejects_actions(machine: Machine, second: testing.Context, action: str):
    before = machine.all()
    with pytest.raises(testing.ActionFailed) as caught:
        second.run(second.on.action(action), testing.State())
    assert "does not own" in caught.value.message
    assert machine.all() == before


def test_freed_machine_gets_installed(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    asked = []
    monkeypatch.setattr(lifecycle_install, "ensure", lambda *args: asked.append(args[3]))
    monkeypatch.setattr(lifecycle_install, "install_error", lambda: "")
    context = charm_context.context()
    state = testing.State(model=testing.Model(uuid="uuid-1"))
    for _ in range(2):
        context.run(context.on.config_changed(), state)
    assert asked == [True, False]


def test_early_storage_event_installs_nothing(machine: Machine):
    context = charm_context.context()
    storage = testing.Storage("data")
    context.run(context.on.storage_attached(storage), testing.State(storages={storage}))
    assert machine_owner.FILE.read() is None


# Removal


@pytest.fixture
def quiet(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> list[list[str]]:
    """Record the clean-up commands instead of running them."""
    ran: list[list[str]] = []
    monkeypatch.setattr(removal, "_run_logged", ran.append)
    monkeypatch.setattr(service, "force_stop", lambda: None)
    monkeypatch.setattr(install, "await_install", lambda: None)
    return ran


def test_removal_retains_data_for_root(machine: Machine, quiet: list[list[str]]):
    machine_owner.claim(FIRST, new)
    machine.keep("db")
    context = charm_context.context()
    model = testing.Model(name=FIRST.model, uuid=FIRST.model_uuid)
    after = context.run(context.on.remove(), testing.State(model=model))
    (kept,) = (machine.at / "removed").iterdir()
    assert kept.name.endswith("-etcd-0-first")
    assert str(kept) in after.unit_status.message
    assert any(str(kept) in line.message for line in context.juju_log)
    assert (kept / "current/etcd/member/snap/db").read_text() == "data"
    assert machine_owner.MachineOwner(**json.loads((kept / "owner.json").read_text())) == FIRST
    assert [path.stat().st_mode & 0o777 for path in (kept.parent, kept)] == [0o700, 0o700]
    assert not machine.root.exists()
    assert not machine.record.parent.exists()
    assert quiet == list(removal.cleanup_commands())
    assert machine_owner.claim(SECOND, new), "the next one finds an empty machine"


def test_removal_leaves_separate_file_system(
    machine: Machine, quiet: list[list[str]], monkeypatch: pytest.MonkeyPatch
):
    machine_owner.claim(FIRST, new)
    kept = machine.keep("db")

    def busy(*_: object) -> None:
        raise OSError(16, "Device or resource busy")

    monkeypatch.setattr(removal.files, "rename", busy)
    assert str(machine.root) in removal.clean_up_machine(FIRST)
    assert kept.exists()
    assert refusal(SECOND), "the next one does not found itself on it"


def test_removal_succeeds_on_full_disk(
    machine: Machine, quiet: list[list[str]], monkeypatch: pytest.MonkeyPatch
):
    """A full disk is a common reason to remove a unit."""
    machine_owner.claim(FIRST, new)
    kept = machine.keep("db")

    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(removal.files, "ensure_dir", full)
    assert str(machine.root) in removal.clean_up_machine(FIRST)
    assert kept.exists()


def test_removal_keeps_unlistable_data(
    machine: Machine, quiet: list[list[str]], monkeypatch: pytest.MonkeyPatch
):
    machine_owner.claim(FIRST, new)
    machine.keep("db")
    listed = os.scandir

    def stumbles(path: str) -> Iterator[os.DirEntry[str]]:
        if str(path).endswith("member"):
            raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))
        return listed(path)

    monkeypatch.setattr(os, "scandir", stumbles)
    assert "its data is in" in removal.clean_up_machine(FIRST)
    monkeypatch.setattr(os, "scandir", listed)
    (kept,) = (machine.at / "removed").glob("*/current/etcd/member/snap/db")
    assert kept.read_text() == "data"


def test_data_behind_symlink_is_foreign(machine: Machine):
    """Otherwise the next unit would delete the operator's symlink."""
    (machine.at / "faster").mkdir()
    machine.root.mkdir(exist_ok=True)
    (machine.root / "default").symlink_to(machine.at / "faster")
    with pytest.raises(ForeignEtcdError, match="did not install"):
        machine_owner.claim(FIRST, new)


def test_removal_without_data_leaves_nothing(machine: Machine, quiet: list[list[str]]):
    machine_owner.claim(FIRST, new)
    assert removal.clean_up_machine(FIRST) == "nothing is left on the machine"
    assert not machine.root.exists()


def test_removal_reports_a_service_that_still_runs(machine: Machine, quiet, monkeypatch):
    machine_owner.claim(FIRST, new)
    monkeypatch.setattr(removal.systemd, "service_has_cgroup", "etcd.service".__eq__)
    assert "did not stop etcd.service" in removal.clean_up_machine(FIRST)


def test_removal_covers_every_path():
    """Every path outside the data root is either deleted or listed here as an exception."""
    stays = {
        "/etc/systemd/system": "the units in it are named",
        "/usr/local/bin": "etcd-admin in it is named",
        "/home/ubuntu": "a person's",
        "/usr/local/lib": "programs stay",
        "/usr/local/lib/etcd": "programs stay",
        "/usr/local/lib/etcd-{release}": "programs stay",
        "/var/lib/etcd-removed/{name}/owner.json": "the data",
        "/var/lib": "etcd's directories in it are named",
        "/var/lib/etcd": "the data",
        "/var/lib/etcd-before": "an operator's",
        "/var/lib/etcd-removed": "the data",
        "/var/lib/etcd-charm": "the record goes last",
        "/var/lib/dpkg/updates": "dpkg's",
        "/var/lib/dpkg/lock-frontend": "dpkg's",
        "/var/lib/dpkg/lock": "dpkg's",
        "/var/lib/lxd": "LXD's",
        "/var/snap/lxd/common/lxd": "LXD's",
        "/var/lib/apt/lists/lock": "apt's",
        "/var/lib/juju": "Juju's",
        "/var/log/juju": "Juju's",
        "/var/tmp": "only files without a name",
        "/etc/os-release": "only read, for the report",
        "/etc/kubernetes/pki/etcd": "only printed, in the flags of kube-apiserver",
    }
    gone = [str(path) for path in removal.paths_to_remove()] + [str(files.MEMORY)]
    assert str(libraries.NEEDRESTART_CONFIG) in gone  # redirected to a temporary folder here
    redirected = "/etc/needrestart/conf.d/etcd-charm.conf"
    known = (*stays, redirected, "/etc/etcd", "/home/ubuntu/etcd-snapshots")
    found = set()
    for source in (pathlib.Path(charm.__file__).parent).rglob("*.py"):
        for word in source.read_text().split('"')[1::2]:
            if word.startswith(("/etc/", "/var/", "/run/etcd", "/usr/local/", "/home/")):
                found.add(word.rstrip("/"))
    assert {str(etcd_config.CONFIG), str(etcd_config.TLS)} <= found
    left = {
        word
        for word in found
        if word not in known
        and not any(word == path or word.startswith(f"{path}/") for path in gone)
        and not word.startswith("/var/lib/etcd-charm/")
        and not {" ", ":"} & set(word)
    }
    assert left == set()


def test_removal_covers_every_systemd_unit():
    commands = " ".join(" ".join(words) for words in removal.cleanup_commands())
    found = {
        word
        for source in (pathlib.Path(charm.__file__).parent).rglob("*.py")
        if source.parent.name != "migration"  # It names only units that it removes itself.
        for word in source.read_text().split('"')[1::2]
        if re.fullmatch(r"etcd[a-z-]*\.(service|path|timer|socket)", word)
    }
    assert {service.UNIT, systemd_unit.ORPHANED_UNIT} <= found
    assert [unit for unit in sorted(found) if unit not in commands] == []


# Forced removal


def test_cleanup_is_skipped_if_unit_is_back(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(removal, "_REMOVAL_DELAY", 0)
    monkeypatch.setattr(machine_owner.FILE, "path", tmp_path / "owner.json")
    text = removal.unit_text(tmp_path / "unit-etcd-0", "etcd/0")
    lines = text.splitlines()
    assert f"ConditionPathExists=!{tmp_path}/unit-etcd-0" in lines
    (condition,) = (x.partition("=")[2] for x in lines if x.startswith("ExecCondition="))
    records = (None, FIRST, replace(FIRST, unit="etcd/01"), SECOND)
    for record, cleans in zip(records, (True, True, False, False), strict=True):
        if record:
            machine_owner.FILE.path.write_text(record.to_json())
        done = subprocess.run(shlex.split(condition), check=False, timeout=20)
        assert (done.returncode == 0) == cleans, record
    for text, cleans in (('{"unit":"etcd/0","later":1}', True), ('"unit": "etcd/0"}', False)):
        machine_owner.FILE.path.write_text(text)
        done = subprocess.run(shlex.split(condition), check=False, timeout=20)
        assert (done.returncode == 0) == cleans, text
    machine_owner.FILE.remove()
    (tmp_path / "unit-etcd-0").mkdir()
    assert subprocess.run(shlex.split(condition), check=False, timeout=20).returncode
    (tmp_path / "loop").symlink_to("loop")  # an error that says nothing of the unit
    unread = condition.replace(f"{tmp_path}/unit-etcd-0", f"{tmp_path}/loop/unit-etcd-0")
    assert subprocess.run(shlex.split(unread), check=False, timeout=20).returncode
    steps = [shlex.split(x[len("ExecStart=-") :]) for x in lines if x.startswith("ExecStart=-")]
    assert steps == [
        processes.with_clean_environment(words) for words in removal.cleanup_commands()
    ]
    assert not any(str(service.DATA_ROOT) in step for step in steps if step[0] == "rm")


def test_foreign_error_is_an_action_error():
    assert issubclass(ForeignEtcdError, action_base.EXPECTED_ERRORS)


def test_cleanup_service_deletes_its_own_unit_file_in_the_last_step():
    """Any reload after that file is gone makes systemd drop the remaining steps."""
    *earlier, last = (" ".join(words) for words in removal.cleanup_commands())
    unit_file = f"/{systemd_unit.ORPHANED_UNIT}"
    assert [step for step in earlier if unit_file in step] == []
    assert last.index(unit_file) < last.index("daemon-reload") < last.index("reset-failed")
