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
from backup import operations as backups
from cluster import queries
from commands import operations
from commands.operations import Answer
from etcd import data, report, service
from hook import launcher
from machine import juju_exec, outside
from tls import store

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

_START_WAIT = 20.0  # seconds for etcd to be ready again
_RESTORE = 600.0  # seconds that the charm may take to propose a restore, beside reading a file
_PASSES = 6  # how often it reads or writes that: it verifies a copy
_INTERRUPTED = 130  # the exit code of what a person ends, as shells have it


def _health(place: launcher.Place) -> Answer:
    """With the certificates as the charm last told."""
    ends = dict[str, float]()
    with contextlib.suppress(ValueError):  # the charm has told the keeper nothing yet
        ends = dict(keeper_files.Config.read().certificates)
    with place.client() as online:
        return operations.health(online, place.quota, ends)


def _member_remove(place: launcher.Place, wanted: str) -> Answer:
    with place.client() as online:
        return operations.member_remove(online, wanted, place.units)


def _defrag(place: launcher.Place, wanted: str) -> Answer:
    with place.client() as online:
        return operations.defrag(online, wanted, place.member, _progress)


def _certificates(_: launcher.Place) -> Answer:
    return operations.certificates(store.Store())


def _backup_create(own: backups.Operations, take_over: bool) -> Answer:
    return operations.backup_create(own, _progress, take_over)


def _backup_pin(own: backups.Operations, wanted: str, label: str) -> Answer:
    unit, person = _told().unit, os.environ.get("SUDO_USER", "")
    by = f"{person} on {unit}" if person.isprintable() and person else unit
    return operations.backup_pin(own, wanted, label, by)


def _undelete(own: backups.Operations, prefix: str, confirm: bool, **moment: Any) -> Answer:
    """Without `--confirm`, it names the command that does it, for the same moment."""
    found = operations.undelete(own, prefix=prefix, confirm=confirm, **moment)
    if confirm:
        return found
    words = ("undelete", prefix, "--revision", found.results["revision"], "--confirm")
    command = shlex.join(("sudo", "etcd-admin", *words))
    return Answer(f"{found.words}, by `{command}`", {**found.data, "run": command})


def _backups() -> backups.Operations:
    """The backups of this cluster, on the remote that the actions use."""
    config = _told()
    if config.refusal:
        raise backups.BackupError(config.refusal)
    if keeper_files.CHOSEN.exists():
        config = dataclasses.replace(config, remote=str(keeper_files.CHOSEN))
    return backups.Operations(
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
        cluster=dataclasses.replace(worker.reach(config), tls=launcher.admin_tls()),
    )


def _told() -> keeper_files.Config:
    try:
        return keeper_files.Config.read()
    except ValueError as error:
        raise backups.BackupError(str(error)) from error


def _open(_: launcher.Place) -> Answer:
    """What the charm does once the restored cluster is confirmed, on this unit alone."""
    root = service.unit_root()
    opened = root is not None and service.open_to_clients(data.Root(root), _START_WAIT)
    words = "clients reach the etcd of this unit" + (" again" if opened else " already")
    return Answer(words, {"opened": opened})


def _restore(_: launcher.Place, path: str | None, named: str | None, **given: Any) -> Answer:
    """The charm does it, since a new generation is Juju's leader's to propose."""
    params = {name.replace("_", "-"): value for name, value in given.items()}
    params |= {"path": path, "time": named}
    config, timeout = _told(), _RESTORE
    with contextlib.suppress(OSError):  # the charm says what is wrong with it
        size = pathlib.Path(path).stat().st_size if path else 0
        timeout += _PASSES * size / queries.READ
    typed = {name: value for name, value in params.items() if value is not None}
    order = {launcher.RESTORE: json.dumps(typed)}
    printed = juju_exec.ask(config.unit, pathlib.Path(config.charm_dir), order, timeout)
    results = _results(printed)
    words = f"generation {results['generation']} from revision {results['revision']}"
    return Answer(f"{words}, {results['message']}", results)


def _results(printed: str) -> dict[str, str]:
    """What the charm answers in the last line that it prints.

    Raises:
        backups.BackupError: it refused, or did not answer.
    """
    try:
        told: dict[str, Any] = json.loads(printed.splitlines()[-1])
    except (IndexError, ValueError) as error:
        raise backups.BackupError(
            "the charm did not answer: whether it restores, juju status and juju debug-log tell"
        ) from error
    if "refused" in told:
        raise backups.BackupError(str(told["refused"]))
    return told["results"]


def _progress(words: str) -> None:
    sys.stderr.write(f"{outside.printable(words)}\n")


def _etcd(call: Callable[..., Answer]) -> Callable[..., Answer]:
    """A verb that asks the cluster, and wants nothing else of this unit."""

    def ask(place: launcher.Place, **given: Any) -> Answer:
        with place.client() as online:
            return call(online, **given)

    return ask


def _remote(call: Callable[..., Answer]) -> Callable[..., Answer]:
    """A verb that asks the remote."""

    def ask(_: launcher.Place, **given: Any) -> Answer:
        return call(_backups(), **given)

    return ask


def parser() -> argparse.ArgumentParser:
    """The command line; what is typed has the names of the parameters of what it calls."""
    top = argparse.ArgumentParser(prog="etcd-admin", description=__doc__)
    levels: dict[str, Any] = {"": top.add_subparsers(required=True, metavar="VERB")}

    def verb(typed: str, words: str, call: Callable[..., Answer]) -> argparse.ArgumentParser:
        above, _, name = typed.rpartition(" ")
        if above not in levels:
            group = levels[""].add_parser(above, help=f"{above}s")
            levels[above] = group.add_subparsers(required=True, metavar="VERB")
        made = levels[above].add_parser(name, help=words, description=words)
        made.add_argument("-o", "--output", choices=("table", "json"), default="table")
        made.set_defaults(call=call)
        return made

    _add_cluster(verb)
    _add_backups(verb)
    _add_moments(verb)
    return top


def _add_cluster(verb: Callable[..., argparse.ArgumentParser]) -> None:
    which = "name or hexadecimal ID"
    healthy = "how the cluster is, in words; exit code 1 while it is not healthy"
    verb("health", healthy, _health)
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
    made = verb("compact", "forget the history before a revision", _etcd(operations.compact))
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
    made = verb("backup list", "the backups on the remote", _remote(operations.backup_list))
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


def _add_moments(verb: Callable[..., argparse.ArgumentParser]) -> None:
    made = verb("restore", "restore a backup or a file on every member", _restore)
    made.add_argument("backup_id", metavar="backup-id", nargs="?", help="as backup list names it")
    made.add_argument("--path", type=_absolute, help="a file on this unit instead")
    _of_moment(made)
    made.set_defaults(named=None, revision=None)  # "" is what somebody typed
    _of_folder(made)
    made.add_argument("--target", default="", help="where the replaced data is kept")
    made.add_argument("--skip-backup", action="store_true", help="do not keep it")
    made.add_argument("--allow-missing-hash", action="store_true", help="for a member/snap/db")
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
    made = verb("backup diff", "what differs from a moment", _remote(operations.backup_diff))
    made.add_argument("prefix", nargs="?", type=text, default="", help="of the keys")
    _of_moment(made)
    made.add_argument("--count", type=_whole(0, 1000), default=100, help="so many keys are shown")
    made.add_argument(
        "--path", type=_absolute, default="", help="a new file for all, with their values"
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
        sys.stderr.write(f"etcd-admin: {outside.printable(str(error))}\n")
        return 1
    except KeyboardInterrupt:
        sys.stderr.write("etcd-admin: interrupted, and what had begun may still go on\n")
        return _INTERRUPTED
    words = report.to_json(answer.data) if asked.output == "json" else answer.words
    try:
        sys.stdout.write(outside.printable(words, len(words), lines=True) + "\n")
        sys.stdout.flush()
    except BrokenPipeError:  # `head` has read enough; Python would try once more at its end
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return 0 if answer.well else 1


def _answer(asked: argparse.Namespace) -> Answer:
    given = {name: value for name, value in vars(asked).items() if name not in ("call", "output")}
    return asked.call(launcher.Place.read(), **given)


if __name__ == "__main__":
    sys.exit(main())
