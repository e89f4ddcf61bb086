"""etcd-admin: the actions' twin for people who are logged in on a unit."""

from __future__ import annotations

import argparse
import contextlib
import dataclasses
import json
import os
import pathlib
import shlex
import sys
from typing import TYPE_CHECKING, Any

import errors
from backup import create, keeper_files, worker
from backup.admin.operations import BackupError, Operations
from backup.restore import snapshot_file
from cluster.analysis import queries
from cluster.model import generation
from commands import operations, restore_wait
from commands.operations import Answer
from etcd.admin import formatting
from etcd.datadir.root import Root
from etcd.server import service
from hook.backups import restore
from hook.lifecycle import admin_command
from hook.lifecycle.admin_command import Place
from machine import juju_exec, untrusted
from tls import store
from values import durations
from values.invalid import InvalidValueError

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

_START_WAIT = 20.0  # seconds for etcd to be ready again
_RESTORE = 600.0  # seconds that the charm may take to propose a restore, beside reading a file
_PASSES = 6  # how often it reads or writes that: it verifies a copy
_INTERRUPTED = 130  # the exit code of what a person ends, as shells have it
_SNAPSHOTS = "/home/ubuntu/etcd-snapshots"  # the default target of the snapshot action
_GROUP_ALIASES = {
    "backup": ("b", "backups"),
    "member": ("members",),
    "endpoint": ("endpoints",),
    "alarm": ("alarms",),
}


class DeclinedError(errors.Error):
    """The person at the terminal did not confirm."""


def _health(place: Place) -> Answer:
    """With the certificates as the charm last told."""
    ends = dict[str, float]()
    with contextlib.suppress(ValueError):  # the charm has told the keeper nothing yet
        ends = dict(keeper_files.Config.read().certificates)
    with place.client() as online:
        return operations.health(online, place.quota, ends)


def _member_remove(place: Place, wanted: str) -> Answer:
    with place.client() as online:
        return operations.member_remove(online, wanted, place.units)


def _defrag(place: Place, wanted: str) -> Answer:
    with place.client() as online:
        return operations.defrag(online, wanted, place.member, _progress)


def _certificates(_: Place) -> Answer:
    return operations.certificates(store.Store())


def _compact(place: Place, revision: int, physical: bool, yes: bool) -> Answer:
    with place.client() as online:
        if _must_ask(yes):
            revision = revision or online.revision()
            _confirm(
                f"This discards the history of all keys before revision {revision}, in the whole "
                "cluster. It cannot be undone, and watchers that are behind must list again."
            )
        return operations.compact(online, revision, physical)


def _snapshot(place: Place, target: str, file: str = "") -> Answer:
    """Save a snapshot in the directory `target`, or as `file`."""
    name = ""
    if file and pathlib.Path(file).is_dir():
        target = file
    elif file:
        if os.path.lexists(file):
            raise errors.TargetError(f"{file} exists already. Remove it, or choose another name")
        target, name = os.path.split(file)
    previous = os.umask(0o022)  # `juju scp` must enter new directories; the file stays private
    try:
        info = restore.save(place.client, _data_root(), target, name)
    finally:
        os.umask(previous)
    return operations.snapshot_saved(info, generation.unit_name(place.member))


def _data_root() -> Root:
    return Root(service.unit_root() or service.DATA_ROOT)


def _backup_diff(
    place: Place,
    revision: int,
    named: str,
    prefix: str,
    count: int,
    path: str,
    save_to: str,
) -> Answer:
    snapshot, save_to = operations.diff_paths(revision, named, path, save_to)
    if snapshot:  # this needs no remote
        workdir = _data_root().path / "backup"
        return operations.file_diff(place.client, workdir, snapshot, prefix, count, save_to)
    return operations.backup_diff(_backups(), revision, named, prefix, count, save_to)


def _backup_list(own: Operations, cluster_name: str) -> Answer:
    answer = operations.backup_list(own, cluster_name)
    if not answer.data and "problems" in answer.results:  # an empty JSON list cannot carry them
        _progress(answer.results["problems"])
    return answer


def _backup_create(own: Operations, take_over: bool, force: bool) -> Answer:
    del force  # fly-etcd needs it on a follower; here every unit may take a backup
    return operations.backup_create(own, _progress, take_over)


def _backup_pin(own: Operations, wanted: str, label: str) -> Answer:
    unit, person = _told().unit, os.environ.get("SUDO_USER", "")
    by = f"{person} on {unit}" if person.isprintable() and person else unit
    return operations.backup_pin(own, wanted, label, by)


def _undelete(own: Operations, prefix: str, confirm: bool, **moment: Any) -> Answer:
    """Without `--confirm`, it names the command that does it, for the same moment."""
    found = operations.undelete(own, prefix=prefix, confirm=confirm, **moment)
    if confirm:
        return found
    words = ("undelete", prefix, "--revision", found.results["revision"], "--confirm")
    command = shlex.join(("sudo", "etcd-admin", *words))
    return Answer(f"{found.words}, by `{command}`", {**found.data, "run": command})


def _backups() -> Operations:
    """The backups of this cluster, on the remote that the actions use."""
    config = _told()
    if config.refusal:
        raise BackupError(config.refusal)
    if keeper_files.CHOSEN.exists():
        config = dataclasses.replace(config, remote=str(keeper_files.CHOSEN))
    return Operations(
        remote=config.root(),
        folder=config.folder,
        about=create.About(config.unit, config.generation, config.token, config.high)
        if config.token
        else None,
        workdir=pathlib.Path(config.workdir),
        retention=config.retention,
        keys=config.seals(),
        claimant=config.claimant,
        compact=config.compact,
        archive_retention=config.archive_retention,
        copy=config.copy_root(),
        cluster=dataclasses.replace(worker.reach(config), tls=admin_command.admin_tls()),
    )


def _told() -> keeper_files.Config:
    try:
        return keeper_files.Config.read()
    except ValueError as error:
        raise BackupError(str(error)) from error


def _open(_: Place) -> Answer:
    """What the charm does once the restored cluster is confirmed, on this unit alone."""
    root = service.unit_root()
    opened = root is not None and service.open_to_clients(Root(root), _START_WAIT)
    words = "clients reach the etcd of this unit" + (" again" if opened else " already")
    return Answer(words, {"opened": opened})


def _restore(
    place: Place,
    path: str | None,
    named: str | None,
    *,
    yes: bool,
    wait: bool,
    timeout: float,
    dry_run: bool,
    **given: Any,
) -> Answer:
    """Ask the charm to restore, because only the Juju leader can propose a generation."""
    params = {name.replace("_", "-"): value for name, value in given.items()}
    params |= {"path": path, "time": named}
    params = {name: value for name, value in params.items() if value is not None}
    seconds = _RESTORE + _PASSES * _expected_size(path, place) / queries.READ
    if dry_run:
        results = _ask_charm({**params, "dry-run": True}, seconds)
        return Answer(results["message"], results)
    if _must_ask(yes):
        params = _confirm_restore(params, seconds)
    results = _ask_charm(params, seconds)
    words = f"generation {results['generation']} from revision {results['revision']}"
    if not wait:
        return Answer(f"{words}, {results['message']}", results)
    _progress(results["message"])
    restore_wait.wait(int(results["generation"]), timeout)
    return Answer(f"restored {words}", {**results, "outcome": "restored"})


def _expected_size(path: str | None, place: Place) -> int:
    """Return how many bytes the charm may have to verify."""
    with contextlib.suppress(OSError):  # the charm says what is wrong with the file
        if path:
            size = pathlib.Path(path).stat().st_size
            return max(size, place.quota) if snapshot_file.is_packed(pathlib.Path(path)) else size
    return 0


def _confirm_restore(params: dict[str, Any], seconds: float) -> dict[str, Any]:
    """Show what would be restored, and return parameters that restore exactly that.

    `latest` and `10m` may mean something else by the time the person has answered.
    """
    planned = _ask_charm({**params, admin_command.ASKING: True}, seconds)
    kept = "deleted afterwards" if params["skip-backup"] else "kept on each unit"
    _confirm(
        f"This replaces all data on {planned['units']} with revision {planned['revision']}. The "
        f"current data is {kept}.\n- " + planned["message"].replace("; ", "\n- ")
    )
    exact = {**params, admin_command.CONFIRMED: planned["fingerprint"]}
    if params.get("backup-id"):
        exact["backup-id"] = planned["backup-id"]
    if exact.pop("time", ""):
        exact["revision"] = int(planned["revision"])
    return exact


def _recover(_: Place, unit: str, confirm: bool) -> Answer:
    """Ask the charm to recover. Without `confirm`, it only says what would be lost."""
    results = _ask_charm({"action": "recover", "unit": unit, "confirm": confirm}, _RESTORE)
    lines = [f"{name}: {held}" for name, held in results["disks"].items()]
    lines.append(results["message"])
    if "run" in results:
        chosen = results["run"].partition(" unit=")[2].split()[0]
        results["run"] = f"sudo etcd-admin recover --unit {chosen} --confirm"
        lines.append(f"Nothing was changed. To recover, run: {results['run']}")
    return Answer("\n".join(lines), results)


def _must_ask(yes: bool) -> bool:
    """Return whether a person is at a terminal and has not passed `--yes`."""
    return not yes and all(stream and stream.isatty() for stream in (sys.stdin, sys.stdout))


def _confirm(consequence: str) -> None:
    """Ask the person at the terminal whether to continue.

    Raises:
        DeclinedError: the answer was not yes.
    """
    shown = untrusted.printable(consequence, len(consequence), lines=True)
    sys.stderr.write(f"{shown}\nContinue? [y/N] ")
    sys.stderr.flush()
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise DeclinedError("not confirmed. Nothing was changed")


def _ask_charm(request: dict[str, Any], seconds: float) -> dict[str, Any]:
    """Run the charm with a request, and return its results."""
    config = _told()
    environment = {admin_command.RESTORE: json.dumps(request)}
    return _results(
        juju_exec.ask(config.unit, pathlib.Path(config.charm_dir), environment, seconds)
    )


def _results(printed: str) -> dict[str, Any]:
    """What the charm answers in the last line that it prints.

    Raises:
        backups.BackupError: it refused, or did not answer.
    """
    try:
        told: dict[str, Any] = json.loads(printed.splitlines()[-1])
    except (IndexError, ValueError) as error:
        raise BackupError(
            "the charm did not answer. Check juju status and juju debug-log before you try again"
        ) from error
    if "refused" in told:
        raise BackupError(str(told["refused"]))
    return told["results"]


def _progress(words: str) -> None:
    sys.stderr.write(f"{untrusted.printable(words)}\n")


def _etcd(call: Callable[..., Answer]) -> Callable[..., Answer]:
    """A verb that asks the cluster, and wants nothing else of this unit."""

    def ask(place: Place, **given: Any) -> Answer:
        with place.client() as online:
            return call(online, **given)

    return ask


def _remote(call: Callable[..., Answer]) -> Callable[..., Answer]:
    """A verb that asks the remote."""

    def ask(_: Place, **given: Any) -> Answer:
        return call(_backups(), **given)

    return ask


def parser() -> argparse.ArgumentParser:
    """The command line; what is typed has the names of the parameters of what it calls."""
    top = argparse.ArgumentParser(prog="etcd-admin", description=__doc__)
    _add_output(top, "table")
    levels: dict[str, Any] = {"": top.add_subparsers(required=True, metavar="VERB")}

    def verb(
        typed: str, words: str, call: Callable[..., Answer], aliases: Sequence[str] = ()
    ) -> argparse.ArgumentParser:
        above, _, name = typed.rpartition(" ")
        if above not in levels:
            others = _GROUP_ALIASES.get(above, ())
            if group := levels[""].choices.get(above):  # a verb that also has verbs below it
                levels[above] = group.add_subparsers(metavar="VERB")
            else:
                group = levels[""].add_parser(above, aliases=others, help=f"{above}s")
                _add_output(group)
                levels[above] = group.add_subparsers(required=True, metavar="VERB")
        made = levels[above].add_parser(name, aliases=aliases, help=words, description=words)
        _add_output(made)
        made.set_defaults(call=call)
        return made

    _add_cluster(verb)
    _add_backups(verb)
    _add_restores(verb)
    _add_moments(verb)
    return top


def _add_output(made: argparse.ArgumentParser, default: str = argparse.SUPPRESS) -> None:
    """Accept `-o` at this level. Only the top level has a default, so any level can set it."""
    made.add_argument("-o", "--output", type=str.lower, choices=("table", "json"), default=default)


def _add_yes(made: argparse.ArgumentParser) -> None:
    made.add_argument("-y", "--yes", action="store_true", help="do not ask on a terminal")


def _add_cluster(verb: Callable[..., argparse.ArgumentParser]) -> None:
    which = "name or hexadecimal ID"
    healthy = "how the cluster is, in words; exit code 1 while it is not healthy"
    verb("health", healthy, _health, ("cluster-health",))
    verb("member list", "the members that etcd knows", _etcd(operations.member_list))
    made = verb("member remove", "remove a member, unless it costs the quorum", _member_remove)
    made.add_argument("wanted", metavar="member", help=which)
    verb(
        "open",
        "let clients reach a restored etcd on this unit, where the charm cannot do it",
        _open,
    )
    verb(
        "endpoint status",
        "version, size, leader and raft of every member",
        _etcd(operations.endpoint_status),
    )
    verb("endpoint health", healthy, _health)
    made = verb(
        "move-leader", "hand raft leadership to another voter", _etcd(operations.move_leader)
    )
    made.add_argument("wanted", metavar="member", nargs="?", default="", help=which)
    verb(
        "certificates", "this unit's certificates and the authorities that it knows", _certificates
    )
    verb("alarm list", "armed alarms", _etcd(operations.alarm_list))
    verb("alarm disarm", "disarm all alarms", _etcd(operations.alarm_disarm))
    made = verb("compact", "forget the history before a revision", _compact)
    _add_yes(made)
    made.add_argument("revision", nargs="?", type=_whole(0), default=0, help="0, the newest")
    made.add_argument("--no-physical", dest="physical", action="store_false", help="do not wait")
    made = verb("defrag", "one member after another, the leader last", _defrag)
    made.add_argument("wanted", metavar="member", nargs="?", default="", help=which)


def _add_backups(verb: Callable[..., argparse.ArgumentParser]) -> None:
    listed = "as list names it"
    made = verb("backup create", "take a backup now", _remote(_backup_create))
    made.add_argument(
        "--take-over", action="store_true", help="make another application's folder this one's"
    )
    made.add_argument("--force", action="store_true", help="ignored; accepted as in fly-etcd")
    made = verb("backup list", "the backups on the remote", _remote(_backup_list))
    _of_folder(made)
    made = verb(
        "backup verify",
        "prove a backup in a scratch etcd on this unit",
        _remote(operations.backup_verify),
    )
    made.add_argument("wanted", metavar="backup-id", nargs="?", default="latest", help=listed)
    made = verb("backup delete", "delete a backup", _remote(operations.backup_delete))
    made.add_argument("wanted", metavar="backup-id", help=listed)
    made = verb("backup pin", "keep a backup until it is unpinned", _remote(_backup_pin))
    made.add_argument("wanted", metavar="backup-id", help=listed)
    made.add_argument("label", help="why it stays")
    made = verb("backup unpin", "let a pinned backup go", _remote(operations.backup_unpin))
    made.add_argument("wanted", metavar="backup-id", help=listed)


def _add_restores(verb: Callable[..., argparse.ArgumentParser]) -> None:
    made = verb("snapshot", "save a snapshot on this unit", _snapshot)
    made.add_argument("--target", type=_absolute, default=_SNAPSHOTS, help="the directory")
    made = verb("snapshot save", "save a snapshot under a given name", _snapshot)
    made.add_argument("file", nargs="?", type=_absolute, default="", help="a new file")
    for typed in ("restore", "backup restore"):
        made = verb(typed, "restore a backup, a point in time or a file on every member", _restore)
        made.add_argument(
            "backup_id", metavar="backup-id", nargs="?", help="as backup list names it"
        )
        made.add_argument("--path", type=_absolute, help="a file or folder on this unit instead")
        _of_moment(made)
        made.set_defaults(named=None, revision=None)  # so that an empty --time can be rejected
        _of_folder(made)
        made.add_argument("--target", default="", help="where the replaced data is kept")
        made.add_argument("--skip-backup", action="store_true", help="do not keep it")
        made.add_argument("--allow-missing-hash", action="store_true", help="for a member/snap/db")
        made.add_argument("--dry-run", action="store_true", help="check it, but do not restore")
        made.add_argument(
            "--wait", action="store_true", help="wait for the outcome; exit code 1 if it fails"
        )
        made.add_argument(
            "--timeout", type=_seconds, default="1h", help="how long to wait (default: 1h)"
        )
        _add_yes(made)
    made = verb("recover", "start the cluster again from one disk after quorum is lost", _recover)
    made.add_argument("--unit", default="", help="whose disk; by default the newest")
    made.add_argument("--confirm", action="store_true", help="do it; otherwise only describe it")


def _add_moments(verb: Callable[..., argparse.ArgumentParser]) -> None:
    made = verb("preview", "the changes around a moment", _remote(operations.preview))
    _of_moment(made)
    made.add_argument(
        "--count", type=_whole(1, 1000), default=10, help="so many before, and after"
    )
    _of_folder(made)
    made = verb("history", "the last changes of keys", _remote(operations.history))
    made.add_argument("prefix", nargs="?", type=text, default="", help="of the keys")
    made.add_argument("--since", default="1d", help="as --time of preview")
    made.add_argument("--count", type=_whole(1, 1000), default=100, help="so many changes")
    _of_folder(made)
    made = verb("backup diff", "what differs from a point in time or a file", _backup_diff)
    made.add_argument("prefix", nargs="?", type=text, default="", help="of the keys")
    _of_moment(made)
    made.add_argument("--count", type=_whole(0, 1000), default=100, help="so many keys are shown")
    made.add_argument(
        "--path", type=_absolute, default="",
        help="the snapshot to compare; with --time or --revision, the same as --save-to",
    )  # fmt: skip
    made.add_argument(
        "--save-to", type=_absolute, default="", help="a new file for all, with their values"
    )
    made = verb("undelete", "bring deleted keys back", _remote(_undelete))
    made.add_argument("prefix", type=text, help="of the keys")
    _of_moment(made)
    made.add_argument("--confirm", action="store_true", help="do it")


def _of_moment(made: argparse.ArgumentParser) -> None:
    made.add_argument(
        "--time", dest="named", metavar="TIME", default="",
        help="with its zone, or how long ago, as 10m",
    )  # fmt: skip
    made.add_argument("--revision", type=_whole(1), default=0, help="the last one that counts")


def _of_folder(made: argparse.ArgumentParser) -> None:
    made.add_argument("--cluster-name", default="", help="another cluster's folder")


def _absolute(typed: str) -> str:
    """The path that somebody typed; "" names none."""
    return str(pathlib.Path(typed).absolute()) if typed else typed


def _seconds(typed: str) -> float:
    """Parse a duration. A number without a unit means seconds."""
    try:
        return durations.parse(typed, bare_unit=1)
    except InvalidValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def _whole(least: int, most: int = (1 << 63) - 1) -> Callable[[str], int]:
    """How a number is read, within the bounds that the action has."""

    def number(text: str) -> int:
        if not least <= int(text) <= most:
            raise argparse.ArgumentTypeError(f"{text} is not from {least} to {most}")
        return int(text)

    return number


def text(typed: str) -> str:
    """What somebody typed, where it is text.

    Raises:
        UnicodeEncodeError: it is not, which `argparse` says in one sentence.
    """
    typed.encode()
    return typed


def main(argv: Sequence[str] | None = None) -> int:
    """Run one verb; 1 with one sentence on standard error when it cannot be done.

    1 as well where the cluster is not healthy and that was the question, as etcdctl has it.
    """
    asked = parser().parse_args(argv)
    try:
        answer = _answer(asked)
    except (errors.Error, OSError) as error:
        sys.stderr.write(f"etcd-admin: {untrusted.printable(str(error))}\n")
        return 1
    except KeyboardInterrupt:
        sys.stderr.write("etcd-admin: interrupted, and what had begun may still go on\n")
        return _INTERRUPTED
    words = formatting.to_json(answer.data) if asked.output == "json" else answer.words
    try:
        sys.stdout.write(untrusted.printable(words, len(words), lines=True) + "\n")
        sys.stdout.flush()
    except BrokenPipeError:  # `head` has read enough; Python would try once more at its end
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return 0 if answer.well else 1


def _answer(asked: argparse.Namespace) -> Answer:
    given = {name: value for name, value in vars(asked).items() if name not in ("call", "output")}
    return asked.call(Place.read(), **given)


if __name__ == "__main__":
    sys.exit(main())
