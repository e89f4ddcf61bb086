"""Parses the application's options into an immutable `Settings`. No I/O."""

from __future__ import annotations

import contextlib
import dataclasses
import hashlib
import itertools
import json
import shlex
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

import errors
from backup import schedule
from backup.catalog import repository
from backup.remote import settings as remote_settings
from cluster.maintenance.model import Options
from cluster.model.view import Policy
from values import addresses, choices, durations, etcd_options, sans, windows
from values.etcd_options import OPTIONS, EtcdOptions
from values.invalid import InvalidValueError, quote

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

T = TypeVar("T")
Value: TypeAlias = "bool | int | float | str"
Raw: TypeAlias = "Mapping[str, Value]"

RANGES: Mapping[str, tuple[int, int]] = {
    # Whether etcd may bind a port below 1024 depends on the machine, so each unit checks that.
    "port": (1, 65535),
    "peer-port": (1, 65535),
    "metrics-port": (1, 65535),
    "backup-bandwidth": (1, 10_000_000),
    "auto-defrag-free-percent": (10, 99),
    "auto-defrag-free-bytes": (1 << 20, 64 << 30),
    **{option.name: option.limits for option in OPTIONS.values() if option.limits},
}
"""The lowest and highest value of each integer option. `config.yaml` states the same limits."""
OFF = ("metrics-port", "backup-bandwidth")
"""Integer options that also accept 0, which turns them off."""
ETCD: Mapping[str, str] = {
    "port": "port",
    "peer-port": "peer_port",
    **{option.name: field for field, option in OPTIONS.items()},
}
"""The options that need a restart of etcd, each with its attribute of `Settings`."""
CHOICES: Mapping[str, Mapping[str, Sequence[str]]] = {
    **{option.name: option.choices for option in OPTIONS.values() if option.choices},
    "upgrade-policy": {"patch": (), "minor": (), "none": ("off",)},
    "s3-encryption": {"AES256": ("AES-256",), "aws:kms": (), "": ()},
    "certificate-key-type": {"rsa": (), "ec": ("ecdsa",)},
}
"""The options that take one of a few words: each canonical word, with its aliases."""
_FALLBACKS: Raw = {
    "archive-interval": "10s",
    "archive-retention": "7d",
    "authority-overlap": "1d",
    "certificate-key-type": "rsa",
}
"""The defaults of options that may be empty, or missing from an earlier revision's record."""
_NEED_UNIT = ("archive-retention", "authority-overlap")
"""Durations that need a unit. Days misread as seconds would delete data or lock clients out."""


class SettingsError(errors.Error):
    """The options cannot be used. The message is shown in `juju status`."""


@dataclasses.dataclass(frozen=True)
class Settings(EtcdOptions):
    """The parsed options. Durations are in seconds unless the name says otherwise.

    Attributes:
        port: the client port.
        peer_port: the peer port.
        metrics_port: the metrics port on loopback, or 0 for none.
        backup_remote: an rclone path, or "" for none.
        backup_interval: time between two backups, or 0 if off. See `schedule.Schedule`.
        backup_cron: a cron expression for backups, or "" for a fixed interval.
        backup_retention: the text that `schedule.Retention` parses.
        backup_bandwidth: KiB per second, or 0 for no limit.
        backup_compact: whether backups omit the database's free pages.
        archive: whether every change is archived.
        archive_interval: time between two archive segments, or 0 if off.
        archive_retention: how far back a point-in-time restore can go, or 0 for no limit.
        backup_copy_remote: an rclone path for copies of backups, or "" for none.
        s3_encryption: `AES256`, `aws:kms`, or "" for the related bucket's default.
        s3_kms_key: the KMS key, or "" for the store's default key.
        cluster_name: the folder on the remote, or "" to derive it from model and application.
        extra_sans: additional SANs of the server certificates, with placeholders. See `sans`.
        client_urls: the option `client-address`, as sorted URLs.
        authority_overlap: how long the old CA stays trusted after a new CA starts signing.
        authentication: whether etcd's authentication must be on or off, or None for no preference.
        trust_client_authority: whether the related CA's client certificates are trusted.
        certificate_key_type: `rsa` or `ec`, for signing requests to the related CA.
        upgrades: which upgrades start automatically: `patch`, `minor` (and patch) or `none`.
        recover_quorum_loss: whether to recover automatically from a surviving disk.
        recover_total_loss: whether to recover automatically from the newest verified backup.
        maintenance: the options of automatic defragmentation and of recovery from NOSPACE.
        raw: the options that these settings were parsed from, in canonical spelling.
        problem: why the options set in Juju are not in use, or "". It blocks the unit.
        notice: advice on options that are in use, or "". It does not block the unit.
        requested_fingerprint: the fingerprint of the options set in Juju.
        rejected: the settings that the operator asked for, if etcd cannot start with them.
    """

    port: int = 2379
    peer_port: int = 2380
    metrics_port: int = 2381
    backup_remote: str = ""
    backup_interval: float = 3600.0
    backup_cron: str = ""
    backup_retention: str = "last=24 hourly=24 daily=7 weekly=4 monthly=12"
    backup_bandwidth: int = 0
    backup_compact: bool = False
    archive: bool = False
    archive_interval: float = 10.0
    archive_retention: float = 7 * 86400.0
    backup_copy_remote: str = ""
    s3_encryption: str = ""
    s3_kms_key: str = ""
    cluster_name: str = ""
    extra_sans: tuple[str, ...] = ()
    client_urls: tuple[str, ...] = ()
    authority_overlap: float = 86400.0
    authentication: bool | None = None
    trust_client_authority: bool = False
    certificate_key_type: str = "rsa"
    upgrades: str = "patch"
    recover_quorum_loss: bool = False
    recover_total_loss: bool = False
    maintenance: Options = dataclasses.field(default_factory=Options)
    raw: Raw = dataclasses.field(default_factory=dict[str, Value], compare=False, repr=False)
    problem: str = dataclasses.field(default="", compare=False)
    notice: str = dataclasses.field(default="", compare=False)
    requested_fingerprint: str = dataclasses.field(default="", compare=False)
    rejected: Settings | None = dataclasses.field(default=None, compare=False, repr=False)

    @classmethod
    def parse(cls, raw: Raw) -> Settings:
        """Parse the output of `config-get`.

        Raises:
            SettingsError: a value is invalid, or two values conflict.
        """
        raw = _canonical(raw)
        backups = _parse(raw, "backup-interval", schedule.Schedule.parse)
        settings = cls(
            port=_integer(raw, "port"),
            peer_port=_integer(raw, "peer-port"),
            metrics_port=_integer(raw, "metrics-port"),
            **_etcd_values(raw),
            backup_remote=str(raw.get("backup-remote", "")),
            backup_interval=backups.interval,
            backup_cron=backups.cron,
            backup_retention=" ".join(str(raw["backup-retention"]).split()),
            backup_bandwidth=_integer(raw, "backup-bandwidth"),
            backup_compact=bool(raw.get("backup-compact", False)),
            archive=bool(raw.get("archive", False)),
            archive_interval=_parse(raw, "archive-interval", _archive_interval),
            archive_retention=_parse(raw, "archive-retention", _up_to_a_year),
            backup_copy_remote=str(raw.get("backup-copy-remote", "")),
            s3_encryption=str(raw["s3-encryption"]),
            s3_kms_key=str(raw.get("s3-kms-key-id", "")).strip(),
            cluster_name=_cluster_name(raw),
            extra_sans=_parse(raw, "certificate-extra-sans", sans.parse),
            client_urls=_parse(
                raw, "client-address", lambda text: addresses.parse(text, _integer(raw, "port"))
            ),
            authority_overlap=_parse(raw, "authority-overlap", lambda t: _up_to_a_year(t, 30)),
            authentication=bool(raw["authentication"]) if "authentication" in raw else None,
            trust_client_authority=bool(raw.get("trust-client-authority", False)),
            certificate_key_type=str(raw["certificate-key-type"]),
            upgrades=str(raw["upgrade-policy"]),
            recover_quorum_loss=bool(raw.get("recover-quorum-loss", False)),
            recover_total_loss=bool(raw.get("recover-total-loss", False)),
            maintenance=_maintenance(raw),
            raw={key: value for key, value in raw.items() if key != "rclone-config"},
            notice=_retention_notice(raw, backups),
            requested_fingerprint=_fingerprint(raw),
        )
        _check_conflicts(settings)
        return settings

    @property
    def fingerprint(self) -> str:
        """A hash of the options that etcd reads. It is the same on all units."""
        return _fingerprint(self.raw)

    def sans(self, unit: str, hostname: str) -> tuple[str, ...]:
        """Return `extra_sans` for a unit, such as `etcd/0`, and the host name of its machine."""
        return tuple(sans.expand(entry, unit, hostname) for entry in self.extra_sans)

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
            quorum_wait=max(Policy.quorum_wait, 3 * self.election_ms / 1000),
            recover_quorum_loss=self.recover_quorum_loss,
            recover_total_loss=self.recover_total_loss,
            recover_nospace=self.maintenance.recover_nospace,
            upgrades=self.upgrades,
        )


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
    raw, problems, notices = _require_units(raw, agreed, application)
    settings = _choose(raw, agreed, refused, application)
    return dataclasses.replace(
        settings,
        problem=settings.problem or next(iter(problems), ""),
        notice="; ".join(filter(None, [*notices, settings.notice])),
    )


def _require_units(raw: Raw, agreed: Raw, application: str) -> tuple[Raw, list[str], list[str]]:
    """Reject bare numbers in the duration options that require a unit of time.

    A bare number means seconds, which is dangerous if the operator meant days. Such a value is
    replaced by the option's previous value, or else by its default.

    A number of 86400 (one day in seconds) or more can only mean seconds, and is accepted. A
    smaller number that is already in use stays in use, so that a refresh does not block the
    cluster.

    Returns:
        The options to parse, the problems that block the unit, and the notices that do not.
    """
    usable = dict(raw)
    problems: list[str] = []
    notices: list[str] = []
    for key in _NEED_UNIT:
        number = durations.whole_number(_text(raw, key))
        if not number or number >= durations.DAY:
            continue
        previous = _text(agreed, key)
        if durations.whole_number(previous) == number:
            notices.append(
                f"{key}={number} means {number} seconds: add a unit of time, such as s or d"
            )
            continue
        usable[key] = previous
        example = f"{number}d" if number <= 365 else f"{number}s"
        problems.append(
            f"{key}={number} needs a unit of time. Still using {previous}. Run, for example, "
            f"`juju config {application} {key}={example}`"
        )
    return usable, problems, notices


def _choose(raw: Raw, agreed: Raw, refused: Mapping[str, str], application: str) -> Settings:
    """Return the parsed options, or the previous ones with a problem. See `resolve`."""
    try:
        wanted = _keep_agreed_spelling(Settings.parse(raw), agreed)
    except SettingsError as error:
        if (kept := _previous(raw, agreed)) is None:
            raise
        problem = f"{error}. Still using the previous options"
        return dataclasses.replace(kept, problem=problem, requested_fingerprint=_fingerprint(raw))
    if (reason := refused.get(wanted.fingerprint)) is None:
        return wanted
    kept = _previous(raw, {key: agreed[key] for key in ETCD if key in agreed})
    if kept is None or kept.fingerprint == wanted.fingerprint:
        raise SettingsError(
            f"etcd cannot start with these options: {reason}. Nothing was changed. "
            f"Set other values with `juju config {application}`"
        )
    changed = [key for key in ETCD if kept.raw[key] != wanted.raw[key]]
    new, old = (_assignments(each.raw, changed) for each in (wanted, kept))
    problem = (
        f"etcd cannot start with {new}: {reason}. Still using the previous options. "
        f"Set another value, or run `juju config {application} {old}`"
    )
    return dataclasses.replace(
        kept, problem=problem, requested_fingerprint=wanted.fingerprint, rejected=wanted
    )


def _keep_agreed_spelling(settings: Settings, agreed: Raw) -> Settings:
    """Keep the previous text of `auto-compaction-retention` if it means the same duration.

    The text goes into etcd's configuration, so changing `1` to `1h` would restart all members.
    """
    key = "auto-compaction-retention"
    previous, current = str(agreed.get(key, "")), settings.auto_compaction_retention
    if settings.auto_compaction_mode == "periodic" and previous != current:
        with contextlib.suppress(InvalidValueError):
            if etcd_options.history_seconds(previous) == etcd_options.history_seconds(current):
                return Settings.parse({**settings.raw, key: previous})
    return settings


def _previous(raw: Raw, agreed: Raw) -> Settings | None:
    try:
        return Settings.parse({**raw, **agreed}) if agreed else None
    except SettingsError:
        return None


def _assignments(raw: Raw, keys: Sequence[str]) -> str:
    return " ".join(f"{key}={shlex.quote(str(raw[key]))}" for key in keys)


def _fingerprint(raw: Raw) -> str:
    off = [each.name for each in OPTIONS.values() if each.switch and not raw.get(each.name)]
    text = json.dumps({key: raw.get(key) for key in ETCD if key not in off})
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _canonical(raw: Raw) -> Raw:
    """Return the options with choices, and the durations that etcd reads, in canonical spelling.

    A spelling that etcd itself understands is never changed. Units of different charm revisions
    compare fingerprints of these texts, and a changed text restarts etcd.
    """
    result = dict(raw)
    for key, words in CHOICES.items():
        result[key] = _parse(raw, key, lambda text, words=words: choices.parse(text, words))
    for option in OPTIONS.values():
        if option.switch:
            result[option.name] = bool(raw.get(option.name))
        elif normalize := option.normalize:
            result[option.name] = _parse(
                raw, option.name, lambda text, f=normalize: f(text, result)
            )
    return result


def _etcd_values(raw: Raw) -> dict[str, Any]:
    """Return the fields of `EtcdOptions` for options in canonical spelling."""

    def value(option: etcd_options.Option) -> object:
        if option.switch:
            return raw[option.name]
        return (
            _integer(raw, option.name)
            if option.limits
            else _parse(raw, option.name, option.convert)
        )

    return {field: value(option) for field, option in OPTIONS.items()}


def _maintenance(raw: Raw) -> Options:
    """Return the options of automatic maintenance, given options in canonical spelling."""
    _parse(raw, "auto-defrag-window", windows.parse)
    retention = _text(raw, "auto-compaction-retention")
    periodic = raw["auto-compaction-mode"] == "periodic"
    return Options(
        auto_defrag=bool(raw["auto-defrag"]),
        single_member=bool(raw["auto-defrag-single-member"]),
        window=" ".join(_text(raw, "auto-defrag-window").split()),
        free_percent=_integer(raw, "auto-defrag-free-percent"),
        free_bytes=_integer(raw, "auto-defrag-free-bytes"),
        recover_nospace=bool(raw["recover-nospace"]),
        keep_seconds=etcd_options.history_seconds(retention) if periodic else 0.0,
        keep_revisions=0 if periodic else int(retention),
        max_request=_integer(raw, "max-request-bytes"),
    )


def _text(raw: Raw, key: str) -> str:
    return str(raw.get(key, "")).strip() or str(_FALLBACKS.get(key, ""))


def _parse(raw: Raw, key: str, parser: Callable[[str], T]) -> T:
    """Parse one option. Raise a SettingsError that names the option and its value."""
    text = _text(raw, key)
    try:
        return parser(text)
    except InvalidValueError as error:
        raise SettingsError(f"Invalid {key}={quote(text)}. {error}") from error


def _integer(raw: Raw, key: str) -> int:
    value, (low, high) = raw[key], RANGES[key]
    number = value if isinstance(value, int) and not isinstance(value, bool) else -1
    if low <= number <= high or (number == 0 and key in OFF):
        return number
    off = ", or 0 to turn it off" if key in OFF else ""
    raise SettingsError(f"Invalid {key}={value}. Use a whole number from {low} to {high}{off}")


def _cluster_name(raw: Raw) -> str:
    name = _text(raw, "cluster-name")
    try:
        return name and repository.folder(cluster_name=name)
    except ValueError as error:
        raise SettingsError(str(error)) from error


def _up_to_a_year(text: str, least: int = 1) -> float:
    seconds = durations.parse(text, bare_unit=1)
    if seconds and not least <= seconds <= durations.YEAR:
        raise InvalidValueError(f"Use a duration from {least}s to 365d, or 0")
    return seconds


def _archive_interval(text: str) -> float:
    return 0.0 if durations.is_off(text) else _up_to_a_year(text)


def _retention_notice(raw: Raw, backups: schedule.Schedule) -> str:
    """Validate `backup-retention`, and return a notice for the operator or "".

    There is a notice if the `age=` rule deletes backups that the option's other rules would keep.
    """
    retention = _parse(raw, "backup-retention", schedule.Retention.parse)
    rules = retention.rules_overridden_by_age(backups.shortest_gap)
    if not rules:
        return ""
    age = durations.format_seconds(retention.age)
    return (
        f"age={age} in backup-retention deletes backups that its rules {' '.join(rules)} would "
        "keep"
    )


def _check_conflicts(settings: Settings) -> None:
    """Raise SettingsError if two valid options cannot be combined."""
    ports = {
        "port": settings.port,
        "peer-port": settings.peer_port,
        "metrics-port": settings.metrics_port,
    }
    for (one, first), (other, second) in itertools.combinations(ports.items(), 2):
        if first == second:
            raise SettingsError(f"{one} and {other} are both {first}. Use different ports")
    if problem := remote_settings.encryption_problem(settings.s3_encryption, settings.s3_kms_key):
        raise SettingsError(f"Invalid s3-encryption or s3-kms-key-id: {problem}")
    if settings.election_ms < 5 * settings.heartbeat_ms:  # etcd would not start
        raise SettingsError(
            f"election-timeout={settings.election_ms} is less than five times "
            f"heartbeat-interval={settings.heartbeat_ms}. Set election-timeout to at least "
            f"{5 * settings.heartbeat_ms}"
        )
