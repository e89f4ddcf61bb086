"""Knows whether the export that the operator keeps would still bring this cluster back.

`export-credentials` stores an `ExportContents` in the peer relation. The leader compares it with
the present in each hook, and publishes the difference for every unit's advisory.

A *fingerprint* is in the head of each export, and `health` shows the current one. The two are
equal as long as the export lacks nothing. The charm cannot see the operator's file, so an export
counts as saved only once the operator has given its fingerprint back.
"""

from __future__ import annotations

import contextlib
import hashlib
import re
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

from backup import keeper_files
from cluster.analysis import wording
from cluster.model.advisory import Advisory, Topic
from cluster.model.mode import Stage
from hook.backups.manager import EXPORT_KEY
from hook.context import inheritance
from machine import files, state_file
from machine.state_file import StateFile
from values import juju_run

if TYPE_CHECKING:
    from hook.backups.remotes import Remotes
    from hook.context.unit import Node
    from hook.standby.export import Export
    from relations.peer.relation import Peers

CONTENTS_KEY = "exported"
LACKING_KEY = "export-lacks"
FINGERPRINT_KEY = "export-fingerprint"
UNSAVED_KEY = "export-unsaved"
FINGERPRINT = StateFile(
    files.MEMORY / "export-fingerprint", state_file.TEXT, default="", folder_mode=0o755
)
"""This unit's copy of the current fingerprint, for `health`."""


class ExportContents(msgspec.Struct, frozen=True):
    """What an export holds, in a form that reveals nothing. This is a stored record.

    Attributes:
        passphrases: their keys; see `backup.remote.encryption`.
        places: a hash of the remotes' paths and of the folder.
        access: a hash of the remotes' addresses, credentials and CAs.
        ca_keys: see `Export.ca_keys`.
        options: the names of the options that a new application inherits. Its operator can give
            one another value, as the preview of `promote` suggests, but not its default.
        fingerprint: the one in its head. It is "" for an export up to release 2.1, and for the
            contents of the present.
    """

    passphrases: tuple[str, ...]
    places: str
    access: str
    ca_keys: tuple[str, ...]
    options: tuple[str, ...] = ()
    fingerprint: str = ""

    @classmethod
    def from_export(cls, export: Export, remotes: Remotes) -> ExportContents:
        """Return the contents of an export with these remotes."""
        places = (export.folder, *(each.path for each in remotes.settings))
        access = sorted({(s.config, s.environment, s.ca, s.extra_ca) for s in remotes.settings})
        left_out = (*inheritance.NOT_INHERITED, inheritance.REMOTE, inheritance.COPY)
        return cls(
            tuple(remotes.passphrases.keys),
            export.keys.digest(repr(places)),
            export.keys.digest(repr(access)),
            tuple(export.ca_keys),
            tuple(name for name in export.options if name not in left_out),
        )

    def list_lacking(self, now: ExportContents) -> list[str]:
        """Return the names of what has changed, so that this export would not do."""
        changes = {
            "passphrase": not set(now.passphrases) <= set(self.passphrases),
            "remote or folder": now.places != self.places,
            "credentials for the remote": now.access != self.access,
            "client CA": not set(now.ca_keys) <= set(self.ca_keys),
            **{f"value of {name}": name not in now.options for name in self.options},
        }
        return [name for name, has_changed in changes.items() if has_changed]


def _choose_fingerprint(last: ExportContents | None, now: ExportContents) -> str:
    """Return the fingerprint for an export of `now`. `last` is the previous export.

    A hash of `now` alone would also change when nothing is outdated, such as when an old
    passphrase is dropped. So the fingerprint stays until the last export lacks something. The next
    one depends on it, and therefore never repeats that of an outdated export.
    """
    if last and last.fingerprint and not last.list_lacking(now):
        return last.fingerprint
    digits = hashlib.sha256(msgspec.json.encode((last, now))).hexdigest()
    return f"{digits[:4]}-{digits[4:8]}-{digits[8:12]}"


def _read_last(peers: Peers) -> ExportContents | None:
    with contextlib.suppress(msgspec.DecodeError):  # No export has the remotes yet.
        return msgspec.json.decode(peers.state().get(CONTENTS_KEY, ""), type=ExportContents)
    return None


def record(peers: Peers, now: ExportContents) -> str:
    """On the leader, record the contents of a new export. Return its fingerprint."""
    last = _read_last(peers)
    new = structs.replace(now, fingerprint=_choose_fingerprint(last, now))
    if last is None or last.fingerprint != new.fingerprint:
        peers.set_state(UNSAVED_KEY, "true")
    peers.set_state(CONTENTS_KEY, msgspec.json.encode(new).decode())
    compare(peers, now)
    return new.fingerprint


def record_saved(peers: Peers, now: ExportContents, typed: str) -> bool:
    """On the leader, record that the operator keeps the export with the fingerprint `typed`.

    Return False, and record nothing, unless that export is current.
    """
    last = _read_last(peers)
    if last is None or not last.fingerprint or last.list_lacking(now):
        return False
    if re.sub(r"\W", "", typed).lower() != last.fingerprint.replace("-", ""):
        return False
    peers.set_state(UNSAVED_KEY, "")
    return True


def compare(peers: Peers, now: ExportContents) -> None:
    """On the leader, publish what the last export lacks, and the current fingerprint."""
    if last := _read_last(peers):
        lacking = last.list_lacking(now)
        peers.set_state(LACKING_KEY, wording.join_names(lacking) if lacking else "")
        peers.set_state(FINGERPRINT_KEY, last.fingerprint and _choose_fingerprint(last, now))


def store_fingerprint(node: Node) -> None:
    """Copy the current fingerprint to this unit, where `etcd-admin` can read it.

    Raises:
        OSError: the file cannot be written.
    """
    fingerprint = node.peers.state().get(FINGERPRINT_KEY)
    if fingerprint and _needs_export(node):
        FINGERPRINT.write(fingerprint)
    else:
        FINGERPRINT.remove()


def advise(node: Node) -> Advisory:
    """Return the advisory on an export that is missing, outdated or unsaved. It may be empty."""
    problem = _describe_problem(node) if _needs_export(node) else ""
    command = juju_run.quoted(node.application, "export-credentials")
    return Advisory(
        Topic.EXPORT,
        problem and f"{problem}. Run {command}, and save the file",
        "The commands in its result do that. Keep the file outside Juju",
    )


def _needs_export(node: Node) -> bool:
    has_remote = keeper_files.SECRETS.read().remote is not None
    return has_remote and node.mode.stage is Stage.OWN_CLUSTER


def _describe_problem(node: Node) -> str:
    state = node.peers.state()
    if lacking := state.get(LACKING_KEY):
        return f"the export lacks the new {lacking}"
    if UNSAVED_KEY in state:
        return "the new export is not saved yet"
    if CONTENTS_KEY in state or not node.settings.backup_interval:
        return ""
    if EXPORT_KEY in state:  # Nothing is known of its contents, so no later change would show.
        return "the export is from an earlier release, and lacks the remote"
    if node.peers.role_record().primary:
        return "this cluster needs an export of its own"
    remote = keeper_files.SECRETS.read().remote
    return "no export has the passphrase of the backups" if remote and remote.is_encrypted else ""
