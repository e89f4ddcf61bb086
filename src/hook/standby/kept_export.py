"""Knows whether the export that the operator keeps would still bring this cluster back.

`export-credentials` stores an `ExportContents` in the peer relation. The leader compares it with
the present in each hook, and publishes the difference for every unit's advisory.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import msgspec

from backup import keeper_files
from cluster.analysis import wording
from cluster.model.advisory import Advisory, Topic
from cluster.model.mode import Stage
from hook.backups.manager import EXPORT_KEY
from hook.context import inheritance
from values import juju_run

if TYPE_CHECKING:
    from hook.backups.remotes import Remotes
    from hook.context.unit import Node
    from hook.standby.export import Export
    from relations.peer.relation import Peers

CONTENTS_KEY = "exported"
LACKING_KEY = "export-lacks"


class ExportContents(msgspec.Struct, frozen=True):
    """What an export holds, in a form that reveals nothing. This is a stored record.

    Attributes:
        passphrases: their keys; see `backup.remote.encryption`.
        places: a hash of the remotes' paths and of the folder.
        access: a hash of the remotes' addresses, credentials and CAs.
        ca_keys: see `Export.ca_keys`.
        options: the names of the options that a new application inherits. Its operator can give
            one another value, as the preview of `promote` suggests, but not its default.
    """

    passphrases: tuple[str, ...]
    places: str
    access: str
    ca_keys: tuple[str, ...]
    options: tuple[str, ...] = ()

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


def record(peers: Peers, contents: ExportContents) -> None:
    """On the leader, record the contents of a new export."""
    peers.set_state(CONTENTS_KEY, msgspec.json.encode(contents).decode())
    peers.set_state(LACKING_KEY, "")


def compare(peers: Peers, now: ExportContents) -> None:
    """On the leader, publish what the last export lacks."""
    with contextlib.suppress(msgspec.DecodeError):  # No export has the remotes yet.
        kept = msgspec.json.decode(peers.state().get(CONTENTS_KEY, ""), type=ExportContents)
        lacking = kept.list_lacking(now)
        peers.set_state(LACKING_KEY, wording.join_names(lacking) if lacking else "")


def advise(node: Node) -> Advisory:
    """Return the advisory on an export that is missing or out of date. Its message may be ""."""
    problem = _describe_problem(node)
    command = juju_run.quoted(node.application, "export-credentials")
    return Advisory(
        Topic.EXPORT,
        problem and f"{problem}. Run {command}",
        "Save the file with the command in its result, and keep it outside Juju",
    )


def _describe_problem(node: Node) -> str:
    remote = keeper_files.SECRETS.read().remote
    if remote is None or node.mode.stage is not Stage.OWN_CLUSTER:
        return ""
    state = node.peers.state()
    if lacking := state.get(LACKING_KEY):
        return f"the export lacks the new {lacking}"
    if CONTENTS_KEY in state or not node.settings.backup_interval:
        return ""
    if EXPORT_KEY in state:  # Nothing is known of its contents, so no later change would show.
        return "the export is from an earlier release, and lacks the remote"
    if node.peers.role_record().primary:
        return "this cluster needs an export of its own"
    return "no export has the passphrase of the backups" if remote.is_encrypted else ""
