"""Records which unit owns this machine's etcd. Every hook checks the record first.

A machine has one etcd, with one data root, one service and one keeper, but Juju can place several
applications on it. The first unit records its claim. A unit that finds another unit's record, or
an etcd without any record, changes nothing on the machine.
"""

from __future__ import annotations

import contextlib
import itertools
import logging
import os
import pathlib
import shutil
from collections.abc import Callable, Iterator

import msgspec

import errors
from backup import keeper_files
from etcd.server import config as etcd_config
from etcd.server import service
from hook.context import local_state
from keeper import systemd_unit
from machine import codec, files, state_file, systemd, waiting
from machine.state_file import StateFile
from values import juju_run

log = logging.getLogger(__name__)

STATE_DIR = local_state.STATE_DIR
"""Holds the owner record and the owner's local state. It survives a reboot."""
AGENTS = service.UNIT_DIR.parent
ASIDE = pathlib.Path("/var/lib/etcd-before")
"""Where the status suggests moving an existing etcd's files."""
# Where the status suggests copying an existing etcd's database. The path is on the leader's
# machine, because the `restore` action reads only local files.
_COPY = "/root/found"
_CONFIGS = (etcd_config.CONFIG, etcd_config.CLOSED_CONFIG, keeper_files.INPUTS.path)
_CLEANUP_TIMEOUT = 900.0  # seconds; the clean-up waits for an installation and for etcd to stop
_SKELETON = (".bash_logout", ".bashrc", ".profile")
"""The files that `useradd` puts in the data root if that is the home of an existing etcd user."""
_KEEPER = state_file.KEEPER_DIR


class ForeignEtcdError(errors.EtcdError):
    """This machine's etcd does not belong to this unit."""


class MachineOwner(msgspec.Struct, frozen=True):
    """A unit, identified across models. `model` is the model's name."""

    model_uuid: str
    model: str
    application: str
    unit: str

    @property
    def agent_dir_name(self) -> str:
        """The name of the unit's directory under Juju's agents directory."""
        return f"unit-{self.unit.replace('/', '-')}"

    def same_application(self, other: MachineOwner) -> bool:
        """Return whether both units belong to the same application in the same model."""
        mine = (self.model_uuid, self.application)
        return mine == (other.model_uuid, other.application)

    def to_json(self) -> str:
        """Return the text of the owner record."""
        return _OWNER.to_json(self) + "\n"


_OWNER = codec.Codec(MachineOwner)
_FORMAT = state_file.json_text(_OWNER.read_json, MachineOwner.to_json)
FILE = StateFile(
    STATE_DIR / "owner.json",
    _FORMAT,
    default=None,
    folder_mode=0o755,
    untrusted=True,
)
FORMER_OWNER_FILE = StateFile(
    pathlib.Path("/var/lib/etcd-removed/{name}/owner.json"),
    _FORMAT,
    default=None,
    mode=0o600,
)


def claim(me: MachineOwner, began: Callable[[], bool]) -> bool:
    """Record this unit as the owner. Return whether etcd has yet to be installed for it.

    `began` returns whether this unit has run here before. It decides if there is no record.

    Raises:
        ForeignEtcdError: another unit owns the machine, or it has an etcd that no unit owns.
            Nothing was changed.
    """
    found = FILE.read()
    if found == me:
        return False
    _await_cleanup()
    if (
        found is not None
        and found.agent_dir_name != me.agent_dir_name
        and files.is_folder(AGENTS / found.agent_dir_name)
    ):
        raise ForeignEtcdError(
            f"This machine's etcd belongs to {found.unit}. Nothing was changed. Run `juju "
            f"add-unit {me.application}` to get a new machine, then `juju remove-unit {me.unit}`"
        )
    known = began() if found is None else found.unit == me.unit and found.same_application(me)
    # Take over the files of a force-removed unit of the same application as they are.
    if not known and not (found is not None and found.same_application(me)):
        if existing := find_existing_etcd():
            raise ForeignEtcdError(_existing_etcd_message(me, found, existing))
        _clear_state()
        _reset_config_folder()
    try:
        FILE.write(me)
    except OSError as error:
        if not known:
            raise
        log.warning("Cannot record this unit as the owner of the machine's etcd: %s", error)
    return not known


def _await_cleanup() -> None:
    """Wait up to `_CLEANUP_TIMEOUT` for systemd to finish cleaning up after a removed unit."""
    unit = systemd_unit.ORPHANED_UNIT
    waiting.wait_until(lambda: not systemd.service_active(unit), _CLEANUP_TIMEOUT, interval=0.5)


def check(me: MachineOwner, began: Callable[[], bool]) -> None:
    """Raise `ForeignEtcdError` unless this unit owns the machine's etcd. See `claim`."""
    found = FILE.read()
    if found != me and not (found is None and began()):
        raise ForeignEtcdError(
            f"{me.unit} does not own its machine's etcd. Nothing was changed. See `juju status` "
            "for the reason"
        )


def find_existing_etcd() -> tuple[str, ...]:
    """Return the traces of an etcd on this machine: the name of a running service, and paths.

    Installed binaries do not count, because using them destroys nothing.
    """
    existing = [service.UNIT] if systemd.service_active(service.UNIT) else []
    if has_files(service.DATA_ROOT, ignored=_SKELETON):
        existing.append(str(service.DATA_ROOT))
    if has_files(etcd_config.TLS) or any(os.path.lexists(path) for path in _CONFIGS):
        existing.append(str(etcd_config.CONFIG.parent))
    if os.path.lexists(service.UNIT_FILE):
        existing.append(str(service.UNIT_FILE))
    return tuple(existing)


def _existing_etcd_message(
    me: MachineOwner, found: MachineOwner | None, existing: tuple[str, ...]
) -> str:
    """Return a message that describes the existing etcd and what the operator can do."""
    whose = (
        f"from the removed unit {found.unit} in model {found.model}"
        if found
        else "that the charm did not install"
    )
    paths = [
        *(path for path in existing if path.startswith("/")),
        *([str(STATE_DIR)] if found else []),
    ]
    numbered = (ASIDE.with_name(f"{ASIDE.name}-{number}") for number in itertools.count(2))
    aside = next(path for path in itertools.chain([ASIDE], numbered) if not os.path.lexists(path))
    steps = [f"systemctl disable --now {service.UNIT}"] if service.UNIT in existing else []
    if paths:
        steps += [f"mkdir -m 700 {aside}", *_move_commands(paths, aside)]
    database = next((p for p in _files(service.DATA_ROOT) if p.name == "db"), None)
    restore_advice = ""
    if database is not None:
        # The last writes are only in the write-ahead log, which is next to the folder `snap`.
        data = database.parent.parent if database.parent.name == "snap" else database.parent
        moved = aside / data.relative_to(service.DATA_ROOT.parent)
        preview = juju_run.quoted(me.application, f"restore path={_COPY} dry-run=true")
        restore_advice = (
            f". To keep using its data, wait until the new cluster is healthy, copy the folder "
            f"{moved} to {_COPY} on the leader's machine, and preview the restore with {preview}"
        )
    return (
        f"This machine already has an etcd {whose} ({', '.join(existing)}). Nothing was changed. "
        "Use another machine, or move that etcd aside by running `sudo sh -c "
        f"'{' && '.join(steps)}'` on this machine{restore_advice}"
    )


def _move_commands(paths: list[str], aside: pathlib.Path) -> Iterator[str]:
    """Yield the shell commands that move these paths into the folder `aside`."""
    root = service.DATA_ROOT
    config = etcd_config.CONFIG.parent
    plain = list(paths)
    if str(config) in plain:  # It has the same name as the data root.
        plain.remove(str(config))
        yield f"mv {config} {aside}/config"
    if str(root) in plain and files.is_mount(root):  # A mount point cannot be moved.
        plain.remove(str(root))
        yield f"mkdir {aside / root.name}"
        yield f"find {root}/ -mindepth 1 -maxdepth 1 -exec mv -t {aside / root.name} {{}} +"
    if plain:
        yield f"mv {' '.join(plain)} {aside}/"


def has_files(folder: pathlib.Path, ignored: tuple[str, ...] = ()) -> bool:
    """Return whether a directory contains anything but directories, at any depth.

    A directory that cannot be listed counts as containing files, because callers delete empty
    ones. Files with a name in `ignored` do not count.
    """
    unread: list[OSError] = []
    found = next((p for p in _files(folder, unread.append) if p.name not in ignored), None)
    return found is not None or any(not isinstance(e, FileNotFoundError) for e in unread)


def _files(
    folder: pathlib.Path, unread: Callable[[OSError], None] | None = None
) -> Iterator[pathlib.Path]:
    """Yield every entry under a directory that is not itself a directory."""
    for where, folders, names in os.walk(folder, onerror=unread):
        folders.sort()
        links = (name for name in folders if os.path.islink(os.path.join(where, name)))
        yield from (pathlib.Path(where, name) for name in sorted([*names, *links]))


def _reset_config_folder() -> None:
    """Make a configuration folder that came with the machine root's, and let etcd enter it."""
    folder = etcd_config.CONFIG.parent
    if files.is_folder(folder):
        os.chown(folder, os.geteuid(), os.getegid())
        files.ensure_dir(folder)
        shutil.rmtree(etcd_config.TLS, ignore_errors=True)  # It holds no files.


def _clear_state() -> None:
    """Delete the state that another application left on this machine."""
    for folder in (STATE_DIR, _KEEPER):
        shutil.rmtree(folder, ignore_errors=True)
    # Keep the ops databases of hooks that may be running.
    with contextlib.suppress(FileNotFoundError):
        for path in files.MEMORY.iterdir():
            if path.suffix != ".db":
                files.remove(path)
