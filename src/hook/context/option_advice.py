"""Points out options that have no effect. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterator

import msgspec

from cluster.analysis import wording
from cluster.model import versions
from cluster.model.advisory import Advisory, Topic
from hook.context.settings import OPTIONS, SECRET_OPTIONS, Settings
from values import classic_options, juju_run
from values.options import Raw

_NEED_REMOTE = (
    "archive-interval",
    "archive-retention",
    "rclone-config",
    "backup-passphrase",
    "backup-interval",
    "backup-retention",
    "backup-bandwidth",
    "backup-compact",
    "cluster-name",
    "recover-total-loss",
)
_DEFRAG = ("auto-defrag-window", "auto-defrag-free-percent", "auto-defrag-free-bytes")
type _Idle = tuple[tuple[str, ...], str]
"""Some options, and why they have no effect. In the remedy, OPTIONS stands for their names."""


class Deployment(msgspec.Struct, frozen=True):
    """The facts, other than options, that decide whether an option has an effect.

    Attributes:
        related: the endpoints that have a relation.
        planned: the number of units that are not being removed.
        began_empty: the application has bootstrapped a new, empty cluster, and still runs it.
        can_split_ports: the installed etcd may serve gRPC on a port of its own.
    """

    application: str
    related: Collection[str] = ()
    planned: int = 3
    began_empty: bool = False
    can_split_ports: bool = True


def list_advisories(settings: Settings, given: Raw, deployment: Deployment) -> Iterator[Advisory]:
    """Name each option that is set but has no effect, with the first reason that applies.

    `given` is the output of `config-get`.
    """
    unexplained = _list_set_options(settings, given)
    inactive = (
        *_list_idle_backups(settings, deployment),
        *_list_idle_others(settings, deployment),
    )
    for names, reason in inactive:
        if found := [name for name in names if name in unexplained]:
            unexplained -= set(found)
            verb = "has" if len(found) == 1 else "have"
            message = f"{wording.join_names(found)} {verb} no effect {reason}"
            yield Advisory(Topic.NO_EFFECT, message.replace("OPTIONS", ",".join(found)))


def _list_set_options(settings: Settings, given: Raw) -> set[str]:
    """Return the options that ask for something: they are neither at their default nor off."""
    defaults = Settings()
    found = {
        option.name
        for field, option in OPTIONS.items()
        if getattr(settings, field) and getattr(settings, field) != getattr(defaults, field)
    }
    if str(given.get(classic_options.CHANNEL, "")).strip().lower() not in ("", "auto"):
        found.add(classic_options.CHANNEL)
    return found | {name for name in SECRET_OPTIONS if given.get(name)}


def _list_idle_backups(settings: Settings, deployment: Deployment) -> Iterator[_Idle]:
    """Yield the options on backups that can have no effect now."""
    config = f"juju config {deployment.application}"
    related = deployment.related
    remote = bool(settings.backup_remote) or "s3-credentials" in related
    if not remote:
        yield _NEED_REMOTE, "without a remote. Set backup-remote, or integrate s3-credentials"
    else:
        yield ("local-snapshot-interval",), "while backups go to a remote. Use backup-interval"
    if not (settings.backup_remote or settings.backup_copy_remote):
        yield ("rclone-config",), "without backup-remote or backup-copy-remote. Set one of them"
    if "s3-credentials" not in related:
        yield (
            ("s3-encryption", "s3-kms-key-id"),
            "without the s3-credentials relation. With backup-remote, set "
            "server_side_encryption in rclone-config",
        )
    if not settings.archive:
        yield (
            ("archive-interval", "archive-retention"),
            f"on new changes, because the archive is off. Run `{config} --reset archive`",
        )


def _list_idle_others(settings: Settings, deployment: Deployment) -> Iterator[_Idle]:
    """Yield the other options that can have no effect now."""
    related = deployment.related
    reset = f"Run `juju config {deployment.application} --reset OPTIONS`"
    if not settings.auto_defrag:
        yield (*_DEFRAG, "auto-defrag-single-member"), f"while auto-defrag is false. {reset}"
    if deployment.planned == 1 and not settings.defrag_single_member:
        yield _DEFRAG, "on one member, unless you set auto-defrag-single-member"
    if not (settings.maintenance.keep_seconds or settings.maintenance.keep_revisions):
        yield ("auto-compaction-mode",), "until you set auto-compaction-retention"
    if "certificates" not in related:
        yield (
            ("certificate-key-type", "trust-client-authority"),
            "until you integrate a CA with the certificates endpoint",
        )
    if "etcd-client" not in related:
        yield ("shared-prefixes",), "until you integrate an application with etcd-client"
    if not deployment.can_split_ports:
        fixed = " or ".join(map(versions.dotted, versions.SPLIT_PORTS_FROM))
        command = juju_run.quoted(deployment.application, "upgrade")
        yield ("http-port",), f"on speed before etcd {fixed}. To preview an upgrade, run {command}"
    if not settings.standby:
        yield ("drill",), f"without standby-of. {reset}"
    if deployment.began_empty:
        yield (
            ("take-over", "take-over-credentials", "standby-of"),
            f"on an application that has its own cluster. {reset}, and use a new application",
        )
    yield (classic_options.CHANNEL,), f"in this charm, where etcd-source selects etcd. {reset}"
