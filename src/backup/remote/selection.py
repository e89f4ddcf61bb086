"""Choose the remote for backups from the charm's options and the s3 relation. This does no I/O."""

from __future__ import annotations

import enum
from collections.abc import Mapping

import msgspec
from msgspec import structs

from backup.remote import encryption
from backup.remote import settings as remote_settings
from backup.remote.error_map import RemoteError
from backup.remote.settings import RemoteSettings


class RemoteState(enum.Enum):
    """Whether a remote is configured and its settings are usable."""

    OFF = "off"  # neither related nor configured
    WAITING = "waiting"
    READY = "ready"  # the settings are valid; `Remote.check` tests whether they work
    UNREADABLE = "unread"  # the configuration cannot be read at the moment
    INVALID = "wrong"


class Choice(msgspec.Struct, frozen=True):
    """The selected remote, or the reason why there is none.

    `settings` is set if the state is READY. `message` is for `juju status`, if the state is
    WAITING, UNREADABLE or INVALID.
    """

    state: RemoteState
    settings: RemoteSettings | None = None
    message: str = ""


OFF = Choice(RemoteState.OFF)
NO_CONFIG = Choice(
    RemoteState.UNREADABLE,
    message="The secret in rclone-config cannot be read, or has no field rclone-conf",
)
NO_PASSPHRASE = Choice(
    RemoteState.UNREADABLE, message=f"The secret in {encryption.OPTION} cannot be read"
)
NOT_COPIED = "Backups are not copied: "


def choose(
    related: Choice,
    path: str,
    config: str | None,
    bandwidth: int = 0,
    environment: str = "",
    proxies: tuple[tuple[str, str], ...] = (),
    ca: str = "",
) -> Choice:
    """Return the remote that the relation or the options define. Defining both is an error.

    Args:
        related: the remote from the `s3-credentials` relation.
        path: the `backup-remote` option, or "".
        config: the content of the `rclone-config` secret. None if the option is not set, and "" if
            the secret cannot be read.
        bandwidth: KiB per second, or 0 for no limit.
        environment: the secret's `environment` field, as lines of `NAME=value`.
        proxies: the model's proxies, as in `RemoteSettings.proxies`.
        ca: the secret's `ca-cert` field.
    """
    chosen = _select(related, path, config, environment, ca) if path.strip() else related
    if chosen.settings is None:
        return chosen
    limit = f"{bandwidth}K" if bandwidth > 0 else ""
    settings = structs.replace(chosen.settings, bandwidth=limit, proxies=proxies)
    return structs.replace(chosen, settings=settings)


def encrypt(
    choices: tuple[Choice, Choice],
    secret: Mapping[str, str] | None,
    stored: RemoteSettings | None = None,
    inherited: encryption.Passphrases = encryption.NONE,
) -> list[Choice]:
    """Return both remotes with their passphrases. Without those, neither remote is usable.

    `secret` has the fields of `backup-passphrase`. It is None if the option is not set, and empty
    if the secret cannot be read. `stored` are any earlier settings, whose keys save time.
    `inherited` are the passphrases of an export. With a secret, they are previous ones.
    """
    if secret is None or not any(each.settings for each in choices):
        return [_with_passphrases(each, inherited) for each in choices]
    if secret:
        try:
            known = stored.passphrases if stored else encryption.NONE
            passphrases = encryption.read_secret(secret, known).with_previous(inherited)
        except RemoteError as error:
            failure = _to_invalid(error)
        else:
            return [_with_passphrases(each, passphrases) for each in choices]
    else:
        failure = NO_PASSPHRASE
    return [failure if each.settings else each for each in choices]


def _with_passphrases(choice: Choice, passphrases: encryption.Passphrases) -> Choice:
    settings = choice.settings and structs.replace(choice.settings, passphrases=passphrases)
    return structs.replace(choice, settings=settings)


def match_encryption(
    primary: RemoteSettings | None, copy: RemoteSettings | None
) -> RemoteSettings | None:
    """Return the keeper's secondary remote, with the passphrases of its primary remote.

    The keeper stays on its previous primary remote if new settings fail. So the result is None if
    the copies would be in clear text, although the settings of either remote ask for encryption.
    """
    if primary is None or copy is None:
        return copy
    matched = structs.replace(copy, passphrases=primary.passphrases)
    is_wanted = primary.is_encrypted or copy.is_encrypted
    return None if is_wanted and not matched.is_encrypted else matched


def choose_copy(first: Choice, second: Choice) -> Choice:
    """Return the secondary remote, which receives copies of backups.

    `first` is the primary remote, and `second` the result of `choose` for `backup-copy-remote`.
    """
    if second.state is RemoteState.OFF:
        return OFF
    sentence = f"{second.message[:1].lower()}{second.message[1:]}"
    sentence = sentence.replace("backup-remote", "backup-copy-remote")
    if second.settings and first.settings == second.settings:
        sentence = (
            "backup-copy-remote is the same as the primary remote. Set it to a different remote"
        )
    if second.settings and not match_encryption(first.settings, second.settings):
        sentence = (
            "backup-copy-remote would hold them in clear text, unlike the primary remote. Set "
            f"{encryption.OPTION}, which encrypts both"
        )
    if first.state is RemoteState.OFF:
        sentence = (
            "no primary remote is configured. Set backup-remote, or integrate s3-credentials"
        )
    if not sentence:
        return second
    unread = second.state is RemoteState.UNREADABLE and first.state is not RemoteState.OFF
    state = RemoteState.UNREADABLE if unread else RemoteState.INVALID
    return Choice(state, message=f"{NOT_COPIED}{sentence}")


def _select(related: Choice, path: str, config: str | None, environment: str, ca: str) -> Choice:
    if related.state is not RemoteState.OFF:
        return Choice(
            RemoteState.INVALID,
            message="Backups have two conflicting destinations: reset backup-remote, or remove "
            "the s3-credentials relation",
        )
    if config == "":
        return NO_CONFIG
    try:
        settings = remote_settings.from_config(path, config or "", environment, ca)
    except RemoteError as error:
        return _to_invalid(error)
    return Choice(RemoteState.READY, settings)


def _to_invalid(error: RemoteError) -> Choice:
    return Choice(RemoteState.INVALID, message=f"{str(error)[:1].upper()}{str(error)[1:]}")
