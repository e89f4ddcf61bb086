"""Reads the remotes and their passphrases from the options, their secrets and an inherited export.

The operator's own secrets come first, because a key may have been replaced since the export.
"""

from __future__ import annotations

import contextlib
import shlex
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

import records
from backup import keeper_files
from backup.remote import encryption, paths, selection
from backup.remote.encryption import Passphrases
from backup.remote.error_map import RemoteError
from backup.remote.selection import Choice, RemoteState
from backup.remote.settings import RemoteSettings
from cluster.model.mode import Stage
from hook.context.settings import REMOTE
from machine import processes
from relations import option_secrets
from relations.peer.schema import PeerError

if TYPE_CHECKING:
    from collections.abc import Mapping

    import ops

    from hook.context.unit import Node
    from relations.peer.relation import Peers

INHERITED = "inherited-remotes"
"""The label of the secret with a `Remotes`, and the key of its fingerprint in the state."""
ENCRYPTION_KEY = "encryption"
"""Key in the application's state: `on` or `off`, as the operator's secret last said."""
_ON, _OFF = "on", "off"
_EMPTIED = Choice(
    RemoteState.INVALID,
    message=f"{encryption.OPTION} became empty, and nothing is stored in clear text. Set it to "
    "its secret again. To stop encrypting, put passphrase=off into that secret",
)


class Remotes(records.Redacted, frozen=True):
    """An application's remotes, as its export has them. The field names are storage keys.

    Attributes:
        settings: the primary remote, and then any second one. They have no passphrases.
    """

    settings: tuple[RemoteSettings, ...] = ()
    passphrases: Passphrases = encryption.NONE

    @classmethod
    def from_settings(cls, primary: RemoteSettings, copy: RemoteSettings | None) -> Remotes:
        """Return the remotes in use, without what belongs to the model or to an option."""
        local = {"passphrases": encryption.NONE, "proxies": (), "bandwidth": "", "warnings": ()}
        found = tuple(structs.replace(each, **local) for each in (primary, copy) if each)
        return cls(found, primary.passphrases)


def read_inherited(peers: Peers) -> Remotes:
    """Return the remotes of the export that this application was deployed with, if any.

    Raises:
        PeerError: Juju cannot provide their secret now.
    """
    if not peers.state().get(INHERITED):
        return Remotes()
    try:
        return msgspec.json.decode((peers.secret(INHERITED) or {})["remotes"], type=Remotes)
    except (KeyError, msgspec.DecodeError, RemoteError):
        raise PeerError(f"The secret {INHERITED!r} is missing or damaged") from None


def choose(model: ops.Model, node: Node, related: Choice) -> tuple[Choice, Choice]:
    """Return the primary and the secondary remote. `related` is that of the S3 relation."""
    settings = node.settings
    inherited = read_inherited(node.peers)
    given = option_secrets.read(model, node.options, "rclone-config")
    first = _choose_one(node, related, settings.backup_remote, given, inherited)
    path = settings.backup_copy_remote
    # A secret with a new key for the primary remote need not repeat an inherited second one.
    is_omitted = given and f"[{paths.remote_name(path)}]" not in given.get("rclone-conf", "")
    is_inherited = is_omitted and any(each.path == path for each in inherited.settings)
    second = _choose_one(node, selection.OFF, path, None if is_inherited else given, inherited)

    secret = option_secrets.read(model, node.options, encryption.OPTION)
    wanted = node.peers.state().get(ENCRYPTION_KEY)
    if secret is None and wanted == _ON:
        first, second = (_EMPTIED if each.settings else each for each in (first, second))
    fallback = inherited.passphrases
    if wanted == _OFF:
        fallback = encryption.NONE.with_previous(fallback)
    stored = keeper_files.SECRETS.read().remote if secret else None
    first, second = selection.encrypt((first, second), secret, stored, fallback)

    for failure, option, fields in (
        (selection.NO_CONFIG, "rclone-config", given),
        (selection.NO_PASSPHRASE, encryption.OPTION, secret),
    ):
        if fields == {}:  # The option is set, but Juju does not provide its secret.
            grant = option_secrets.grant_command(node.options, option, node.application)
            advised = structs.replace(failure, message=f"{failure.message}. Run `{grant}`")
            first, second = (advised if each == failure else each for each in (first, second))

    refused = settings.list_problems(*REMOTE.names)
    if refused and (first != selection.OFF or node.options.get("backup-remote")):
        first = Choice(RemoteState.INVALID, message=refused[0].cause)
    return first, selection.choose_copy(first, second)


def _choose_one(
    node: Node, related: Choice, path: str, given: Mapping[str, str] | None, inherited: Remotes
) -> Choice:
    """Return the remote at `path`. `given` has the fields of `rclone-config`, if that is set."""
    bandwidth, proxies = node.settings.backup_bandwidth, processes.proxies()
    same = next((each for each in inherited.settings if each.path == path), None)
    if given is None and same and related == selection.OFF:
        return selection.choose(Choice(RemoteState.READY, same), "", None, bandwidth, "", proxies)
    fields: dict[str, str] = {}
    if kept := same or next(reversed(inherited.settings), None):
        fields["ca-cert"] = kept.extra_ca or kept.ca  # A new key does not change the store's CA.
        if given is None:
            variables = (f"{name}={shlex.quote(value)}" for name, value in kept.environment)
            fields |= {"rclone-conf": kept.config, "environment": "\n".join(variables)}
    fields |= given or {}
    config = fields.get("rclone-conf", None if given is None else "")
    environment, ca = fields.get("environment", ""), fields.get("ca-cert", "")
    return selection.choose(related, path, config, bandwidth, environment, proxies, ca)


def record_encryption(model: ops.Model, node: Node) -> None:
    """On the leader, record whether the operator wants encryption, even without a remote.

    A failed command in a script leaves an option empty. That must not turn encryption off.
    """
    if not node.peers.is_leader():
        return
    state = node.peers.state()
    secret = option_secrets.read(model, node.options, encryption.OPTION)
    if secret is None:
        # A standby has written nothing yet, so it can return to the passphrase of its export.
        if node.mode.stage is Stage.STANDBY and read_inherited(node.peers).passphrases.current:
            node.peers.set_state(ENCRYPTION_KEY, "")
    elif secret or ENCRYPTION_KEY not in state:  # It may be unreadable for a time.
        node.peers.set_state(ENCRYPTION_KEY, _OFF if encryption.is_off(secret) else _ON)


def read_passphrases(model: ops.Model, node: Node) -> Passphrases:
    """Return every passphrase that may decrypt a file, even while there is no usable remote."""
    stored = keeper_files.SECRETS.read().remote
    found = read_inherited(node.peers).passphrases
    found = stored.passphrases.with_previous(found) if stored else found
    if fields := option_secrets.read(model, node.options, encryption.OPTION):
        with contextlib.suppress(RemoteError):
            return encryption.read_secret(fields, found).with_previous(found)
    return found
