"""Parses the application's options into an immutable `Settings`. No I/O."""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import json
import shlex
from collections.abc import Mapping, Sequence

import msgspec
from msgspec import structs

import errors
import records
from backup import schedule
from backup.catalog import repository
from backup.remote import settings as remote_settings
from cluster.maintenance.model import Options
from cluster.model.view import Policy
from values import (
    addresses,
    classic_options,
    durations,
    etcd_options,
    lengths,
    options,
    sans,
    windows,
)
from values.etcd_options import EtcdOptions
from values.invalid import AmbiguousValueError, InvalidValueError, quote
from values.options import Raw, Value

ETCD: Mapping[str, str] = {
    "port": "port",
    "peer-port": "peer_port",
    **{option.name: field for field, option in etcd_options.OPTIONS.items()},
}
"""The options that need a restart of etcd, each with its attribute of `Settings`."""
_DURATIONS = (
    *("backup_interval", "local_snapshot_interval", "backup_retention"),
    *("archive_interval", "archive_retention", "authority_overlap"),
)
"""The fields in which a slip would delete backups or lock clients out."""
SECRET_OPTIONS = ("rclone-config", "backup-passphrase", "take-over-credentials", "standby-of")
_NOT_RECORDED = (*SECRET_OPTIONS, "paused")
"""Options that never fall back to their previous values when another option is unusable."""


class SettingsError(errors.Error):
    """The options cannot be used. The message is shown in `juju status`."""


def _up_to_a_year(text: str, least: int = 1, months_in: str = "M") -> float:
    units = ("d", "h", "min", "s")
    seconds = durations.parse_with_unit(text, units=units, least=least, months_in=months_in)
    if seconds and not least <= seconds <= durations.YEAR:
        raise InvalidValueError(f"Use a duration from {least}s to 365d, or 0")
    return seconds


def _archive_interval(text: str) -> float:
    return 0.0 if durations.is_off(text) else _up_to_a_year(text)


def _archive_retention(text: str) -> float:
    return _up_to_a_year(text, months_in="mM")


def _overlap(text: str) -> float:
    # A number as large as the seconds in a day has no other meaning, and nothing is deleted.
    is_seconds = (durations.whole_number(text) or 0) >= durations.DAY
    return _up_to_a_year(f"{text}s" if is_seconds else text, 30)


def _cluster_name(name: str) -> str:
    try:
        return name and repository.folder(cluster_name=name)
    except ValueError as error:
        raise SettingsError(str(error)) from error


def _old_urls(text: str) -> tuple[str, ...]:
    if "http://" in text.lower():
        raise InvalidValueError("Only a cluster with TLS can be taken over. Restore a snapshot")
    return addresses.parse(text, 2379)


def _retention(text: str) -> str:
    schedule.Retention.parse(text)
    return " ".join(text.split())


def _window(text: str) -> str:
    windows.parse(text)
    return " ".join(text.split())


class Settings(EtcdOptions, records.Redacted, records.PartlyCompared, frozen=True):
    """The parsed options, which `config.yaml` explains. Durations are in seconds.

    Attributes:
        backup_interval: time between two backups, or 0 if off. See `schedule.Schedule`.
        backup_cron: a cron expression for backups, or "" for a fixed interval.
        backup_retention: the text that `schedule.Retention` parses.
        extra_sans: additional SANs of the server certificates, with placeholders. See `sans`.
        standby: the option `standby-of` is set.
        client_urls: the option `client-address`, as sorted URLs.
        authentication: whether etcd's authentication must be on or off, or None for no preference.
        raw: the options that these settings were parsed from, in canonical spelling.
        problem: why the options set in Juju are not in use, or "". It blocks the unit.
        requested_fingerprint: the fingerprint of the options set in Juju.
        rejected: the settings that the operator asked for, if etcd cannot start with them.
    """

    REDACTED = ("raw", "rejected")
    NOT_COMPARED = ("raw", "problem", "requested_fingerprint", "rejected")

    # Whether etcd may bind a port below 1024 depends on the machine, so each unit checks that.
    port: int = options.integer("port", 2379, 1, 65535)
    peer_port: int = options.integer("peer-port", 2380, 1, 65535)
    metrics_port: int = options.integer("metrics-port", 2381, 1, 65535, off=True)
    backup_remote: str = options.plain("backup-remote", "")
    backup_interval: float = options.text(
        "backup-interval", "1h", lambda text: schedule.Schedule.parse(text).interval
    )
    backup_cron: str = options.text(
        "backup-interval", "1h", lambda text: schedule.Schedule.parse(text).cron
    )
    backup_retention: str = options.text(
        "backup-retention", "last=24 hourly=24 daily=7 weekly=4 monthly=12", _retention
    )
    backup_bandwidth: int = options.integer("backup-bandwidth", 0, 1, 10_000_000, off=True)
    backup_compact: bool = options.plain("backup-compact", False)
    local_snapshot_interval: float = options.text(
        "local-snapshot-interval", "6h", lambda text: schedule.Schedule.parse(text).interval
    )
    local_snapshot_cron: str = options.text(
        "local-snapshot-interval", "6h", lambda text: schedule.Schedule.parse(text).cron
    )
    archive: bool = options.plain("archive", True)
    archive_interval: float = options.text(
        "archive-interval", "10s", _archive_interval, may_be_empty=True
    )
    archive_retention: float = options.text(
        "archive-retention", "7d", _archive_retention, may_be_empty=True
    )
    backup_copy_remote: str = options.plain("backup-copy-remote", "")
    s3_encryption: str = options.choice(
        "s3-encryption", "", {"AES256": ("AES-256",), "aws:kms": (), "": ()}
    )
    s3_kms_key: str = options.text("s3-kms-key-id", "", str)
    cluster_name: str = options.text("cluster-name", "", _cluster_name)
    extra_sans: tuple[str, ...] = options.text(
        "certificate-extra-sans", "", sans.parse, max_length=lengths.LIST
    )
    authority_overlap: float = options.text("authority-overlap", "1d", _overlap, may_be_empty=True)
    authentication: bool | None = options.plain("authentication", None)
    shared_prefixes: tuple[str, ...] = options.text(
        "shared-prefixes",
        "",
        lambda text: tuple(text.replace(",", " ").split()),
        max_length=lengths.LIST,
    )
    trust_client_authority: bool = options.plain("trust-client-authority", False)
    certificate_key_type: str = options.choice(
        "certificate-key-type", "rsa", {"rsa": (), "ec": ("ecdsa",)}, may_be_empty=True
    )
    etcd_source: str = options.choice(
        "etcd-source", "auto", {"auto": (), "bundled": (), "package": ()}, may_be_empty=True
    )
    upgrades: str = options.choice(
        "upgrade-policy", "patch", {"patch": (), "minor": (), "none": ("off",)}
    )
    recover_quorum_loss: bool = options.plain("recover-quorum-loss", False)
    recover_total_loss: bool = options.plain("recover-total-loss", False)
    recover_nospace: bool = options.plain("recover-nospace", True)
    auto_defrag: bool = options.plain("auto-defrag", True)
    defrag_single_member: bool = options.plain("auto-defrag-single-member", False)
    defrag_window: str = options.text("auto-defrag-window", "", _window)
    defrag_free_percent: int = options.integer("auto-defrag-free-percent", 50, 10, 99)
    defrag_free_bytes: int = options.integer(
        "auto-defrag-free-bytes", 100 << 20, 1 << 20, 64 << 30
    )
    take_over: tuple[str, ...] = options.text("take-over", "", _old_urls, max_length=lengths.LIST)
    paused: bool = options.plain("paused", False)
    standby: bool = False
    client_urls: tuple[str, ...] = ()
    raw: Raw = msgspec.field(default_factory=dict[str, Value])
    problem: str = ""
    requested_fingerprint: str = ""
    rejected: Settings | None = None

    @classmethod
    def parse(cls, raw: Raw) -> Settings:
        """Parse the output of `config-get`.

        Raises:
            SettingsError: a value is invalid, or two values conflict.
        """
        given = raw
        try:
            raw = _canonical(classic_options.translate(given, OPTIONS.values()))
            values = {field: option.read(raw) for field, option in OPTIONS.items()}
            client_urls = _CLIENT_ADDRESS.check(
                _CLIENT_ADDRESS.text(raw), lambda text: addresses.parse(text, values["port"])
            )
        except InvalidValueError as error:
            raise SettingsError(str(error)) from error
        settings = cls(
            **values,
            standby=bool(raw.get("standby-of")),
            client_urls=client_urls,
            raw={key: value for key, value in raw.items() if key not in _NOT_RECORDED},
            requested_fingerprint=_fingerprint(raw),
        )
        _check_conflicts(settings, given)
        return settings

    @property
    def fingerprint(self) -> str:
        """A hash of the options that etcd reads. It is the same on all units."""
        return _fingerprint(self.raw)

    def sans(self, unit: str, hostname: str) -> tuple[str, ...]:
        """Return `extra_sans` for a unit, such as `etcd/0`, and the host name of its machine."""
        return tuple(sans.expand(entry, unit, hostname) for entry in self.extra_sans)

    @property
    def archives(self) -> bool:
        """Whether the archive runs, provided that there is a remote."""
        return bool(self.archive and self.archive_interval and self.backup_interval)

    @property
    def prunes(self) -> bool:
        """Whether backups, the archive and local snapshots may expire.

        They do not while an option is refused, because the values in use are then not those that
        the operator wants, and may keep less.
        """
        return not self.problem

    @property
    def retention_in_force(self) -> str:
        """`backup_retention`, or the rule that keeps every backup. See `prunes`."""
        return self.backup_retention if self.prunes else "none"

    @property
    def archive_retention_in_force(self) -> float:
        """`archive_retention`, or 0 for no limit. See `prunes`."""
        return self.archive_retention if self.prunes else 0.0

    @property
    def has_default_etcd_options(self) -> bool:
        """Whether every option that etcd reads has its default value."""
        defaults = Settings()
        return all(getattr(self, name) == getattr(defaults, name) for name in ETCD.values())

    @property
    def policy(self) -> Policy:
        """The settings that the planner reads."""
        return Policy(
            # A member that has just started calls an election within two election timeouts, so
            # wait at least three of them for quorum.
            quorum_wait=max(Policy().quorum_wait, 3 * self.election_ms / 1000),
            recover_quorum_loss=self.recover_quorum_loss,
            recover_total_loss=self.recover_total_loss,
            recover_nospace=self.recover_nospace,
            upgrades=self.upgrades,
            take_over=bool(self.take_over),
            paused=self.paused,
            standby=self.standby,
        )

    @property
    def maintenance(self) -> Options:
        """The options of automatic defragmentation and of recovery from NOSPACE."""
        retention = self.auto_compaction_retention
        periodic = self.auto_compaction_mode == "periodic"
        return Options(
            auto_defrag=self.auto_defrag and not self.paused,
            single_member=self.defrag_single_member,
            window=self.defrag_window,
            free_percent=self.defrag_free_percent,
            free_bytes=self.defrag_free_bytes,
            recover_nospace=self.recover_nospace and not self.paused,
            keep_seconds=etcd_options.history_seconds(retention) if periodic else 0.0,
            keep_revisions=0 if periodic else int(retention),
            max_request=self.max_request_bytes,
        )


OPTIONS = options.declared(Settings)
"""Each option by the name of its field."""
_CLIENT_ADDRESS = options.Option("client-address", "", str, max_length=lengths.LIST)
"""This option is not a field, because its parser needs the option `port`."""


def resolve(raw: Raw, agreed: Raw, refused: Mapping[str, str], application: str) -> Settings:
    """Return the settings to use: those set in Juju, or the previous ones if those are unusable.

    Args:
        raw: the output of `config-get`.
        agreed: the options that all units last ran with, or {} if none are recorded.
        refused: maps the fingerprint of options that etcd cannot start with to the reason.
        application: the application's name, for the commands in messages.

    Raises:
        SettingsError: the options are unusable, and there are no previous ones.
    """
    agreed = _reset_refused(agreed)
    raw, slips = _replace_slips(raw, agreed)
    settings = _choose(raw, agreed, refused, application)
    if slips and not settings.problem:
        return structs.replace(settings, problem=slips[0])
    return settings


def _reset_refused(agreed: Raw) -> Raw:
    """Return the recorded options with the default for each duration that is refused.

    An earlier release may have recorded such a value. It must not become the one to return to.
    """
    checked = [OPTIONS[field] for field in _DURATIONS]
    return {**agreed, **{each.name: each.text({}) for each in checked if not each.accepts(agreed)}}


def _replace_slips(raw: Raw, agreed: Raw) -> tuple[Raw, list[str]]:
    """Replace each slip by the option's previous value, or else by its default.

    A slip is a value that has several meanings. Unlike an invalid value, it holds back no other
    option, and does not keep a new cluster from starting.

    Returns:
        The options to parse, and a message for each slip.
    """
    usable = dict(raw)
    slips: list[str] = []
    for field in (*_DURATIONS, "auto_compaction_retention"):
        if not (slip := _describe_slip(field, usable)):
            continue
        usable[OPTIONS[field].name] = previous = OPTIONS[field].text(agreed)
        if field == "auto_compaction_retention":  # The number depends on the mode.
            usable["auto-compaction-mode"] = OPTIONS["auto_compaction_mode"].text(agreed)
        is_suspended = field in ("backup_retention", "archive_retention")  # See `prunes`.
        applies = "" if is_suspended else f"{quote(previous)} applies and "
        slips.append(f"{slip}. Until then, {applies}no backup expires")
    return usable, slips


def _describe_slip(field: str, raw: Raw) -> str:
    """Return why an option is a slip, by itself or given the other options, or else ""."""
    option = OPTIONS[field]
    try:
        option.read(raw)
        if field == "auto_compaction_retention":
            etcd_options.check_history_unit(raw)
        elif field == "backup_retention":
            interval = OPTIONS["backup_interval"]
            gap = interval.check(interval.text(raw), schedule.Schedule.parse).shortest_gap
            rules = schedule.Retention.parse(option.text(raw))
            option.check(option.text(raw), lambda _: rules.check_age(gap))
    except AmbiguousValueError as error:
        return str(error)
    except InvalidValueError:
        pass  # `_choose` reports it.
    return ""


def _choose(raw: Raw, agreed: Raw, refused: Mapping[str, str], application: str) -> Settings:
    """Return the parsed options, or the previous ones with a problem. See `resolve`."""
    try:
        wanted = _keep_agreed_spelling(Settings.parse(raw), agreed)
    except SettingsError as error:
        if (kept := _previous(raw, agreed)) is None:
            raise
        problem = f"{error}. Still using the previous options"
        with contextlib.suppress(InvalidValueError):
            raw = classic_options.translate(raw, OPTIONS.values())
        return structs.replace(kept, problem=problem, requested_fingerprint=_fingerprint(raw))
    if (reason := refused.get(wanted.fingerprint)) is None:
        return wanted
    kept = _previous(raw, {key: agreed[key] for key in ETCD if key in agreed})
    if kept is None or kept.fingerprint == wanted.fingerprint:
        raise SettingsError(
            f"etcd cannot start with these options: {reason}. Nothing was changed. "
            f"Set other values with `juju config {application}`"
        )
    changed = [key for key in ETCD if kept.raw.get(key) != wanted.raw.get(key)]
    new, old = (_assignments(each.raw, changed, raw) for each in (wanted, kept))
    problem = (
        f"etcd cannot start with {new}: {reason}. Still using the previous options. "
        f"Set another value, or run `juju config {application} {old}`"
    )
    return structs.replace(
        kept, problem=problem, requested_fingerprint=wanted.fingerprint, rejected=wanted
    )


def _keep_agreed_spelling(settings: Settings, agreed: Raw) -> Settings:
    """Keep the previous text of `auto-compaction-retention` if it means the same duration.

    The text goes into etcd's configuration, so changing `1` to `1h` would restart all members.
    """
    key = "auto-compaction-retention"
    previous = str(agreed.get(key, ""))
    current = settings.auto_compaction_retention
    if settings.auto_compaction_mode == "periodic" and previous != current:
        with contextlib.suppress(InvalidValueError):
            if etcd_options.history_seconds(previous) == etcd_options.history_seconds(current):
                kept = Settings.parse({**settings.raw, key: previous})
                return structs.replace(kept, paused=settings.paused, standby=settings.standby)
    return settings


def _previous(raw: Raw, agreed: Raw) -> Settings | None:
    # A record from an earlier charm revision lacks the later options, which had their defaults.
    later = {"extra-settings": "", "lease-checkpoints": False}
    merged = classic_options.drop_classic_names({**raw, **later, **agreed})
    try:
        return Settings.parse(merged) if agreed else None
    except SettingsError:
        return None


def _assignments(values: Raw, keys: Sequence[str], given: Raw) -> str:
    """Return arguments for `juju config`, under the names that the operator used in `given`."""
    return " ".join(
        f"{name}={shlex.quote(str(values[key]))}"
        for key in keys
        for name in classic_options.list_names_in_use(given, OPTIONS[ETCD[key]])
    )


def _fingerprint(raw: Raw) -> str:
    ports = {key: raw.get(key) for key in ("port", "peer-port")}
    text = json.dumps(ports | etcd_options.fingerprinted(raw))
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _canonical(raw: Raw) -> Raw:
    """Return the options with choices, and the durations that etcd reads, in canonical spelling.

    A spelling that etcd itself understands is never changed. Units of different charm revisions
    compare fingerprints of these texts, and a changed text restarts etcd.
    """
    result = dict(raw)
    for option in OPTIONS.values():
        if normalize := option.normalize:
            result[option.name] = option.check(
                option.text(raw), lambda text, normalize=normalize: normalize(text, result)
            )
    return result


def _check_conflicts(settings: Settings, given: Raw) -> None:
    """Raise SettingsError if two valid options cannot be combined."""
    peer_port, election, heartbeat = (
        classic_options.list_names_in_use(given, OPTIONS[field])[0]
        for field in ("peer_port", "election_ms", "heartbeat_ms")
    )
    ports = {
        "port": settings.port,
        peer_port: settings.peer_port,
        "metrics-port": settings.metrics_port,
    }
    for (one, first), (other, second) in itertools.combinations(ports.items(), 2):
        if first == second:
            raise SettingsError(f"{one} and {other} are both {first}. Use different ports")
    if settings.standby and settings.take_over:
        raise SettingsError("standby-of and take-over cannot be combined. Reset one of them")
    if problem := remote_settings.encryption_problem(settings.s3_encryption, settings.s3_kms_key):
        raise SettingsError(f"Invalid s3-encryption or s3-kms-key-id: {problem}")
    if settings.election_ms < 5 * settings.heartbeat_ms:  # etcd would not start
        raise SettingsError(
            f"{election}={settings.election_ms} is less than five times "
            f"{heartbeat}={settings.heartbeat_ms}. Set {election} to at least "
            f"{5 * settings.heartbeat_ms}"
        )
