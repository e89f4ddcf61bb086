"""Declares the application's options, their groups, and the `Settings` that they give. No I/O.

`hook.context.resolution` decides which values are in force.
"""

from __future__ import annotations

import hashlib
import itertools
import json
from collections.abc import Callable, Iterable, Mapping, Sequence

import msgspec

import errors
import records
from backup.catalog import owner as catalog_owner
from backup.remote import settings as remote_settings
from backup.schedule import Retention, Schedule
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
from values.invalid import InvalidValueError
from values.options import Group, Option, Raw, Value

ETCD: Mapping[str, str] = {
    "port": "port",
    "peer-port": "peer_port",
    "http-port": "http_port",
    **{option.name: field for field, option in etcd_options.OPTIONS.items()},
}
"""The options that need a restart of etcd, each with its attribute of `Settings`."""
_PORTS = ("port", "peer-port", "metrics-port", "http-port")
SECRET_OPTIONS = ("rclone-config", "backup-passphrase", "take-over-credentials", "standby-of")


class SettingsError(errors.Error):
    """etcd cannot start with the options, or with any that could replace them."""


class Problem(msgspec.Struct, frozen=True):
    """Why a group of options is not in force as the operator set it.

    Attributes:
        names: the options that are held back.
        cause: what is wrong, and what to type.
        meanwhile: what applies until then, or "".
        is_new: the group has no earlier values, so those in force were never the operator's.
    """

    names: tuple[str, ...]
    cause: str
    meanwhile: str = ""
    is_new: bool = False

    @property
    def message(self) -> str:
        """The text for the status."""
        return f"{self.cause}. Meanwhile, {self.meanwhile}" if self.meanwhile else self.cause


def _up_to_a_year(text: str, least: int = 1, months_in: str = "M") -> float:
    seconds = durations.parse(text, months_in=months_in)
    if seconds and not least <= seconds <= durations.YEAR:
        raise InvalidValueError(f"Use a duration from {least}s to 365d, or 0")
    return seconds


def _with_unit(least: float, most: float) -> Callable[[str, Raw], str]:
    """Return the `normalize` of a duration that is usually within these limits, in seconds."""
    return lambda text, _: durations.add_unit(text, ("d", "h", "min", "s"), (least, most))


def _schedule[T](name: str, default: str, part: Callable[[Schedule], T]) -> T:
    """Declare a field that holds one part of a schedule."""
    return options.text(
        name, default, lambda t: part(Schedule.parse(t)), lambda t, _: Schedule.add_unit(t)
    )


def _archive_interval(text: str) -> float:
    return 0.0 if durations.is_off(text) else _up_to_a_year(text)


def _cluster_name(name: str) -> str:
    if name and not catalog_owner.FOLDER_NAME.fullmatch(name):
        raise InvalidValueError(catalog_owner.FOLDER_NAME_RULE)
    return name


def _old_urls(text: str) -> tuple[str, ...]:
    if "http://" in text.lower():
        raise InvalidValueError("Only a cluster with TLS can be taken over. Restore a snapshot")
    return addresses.parse(text, 2379)


def _retention(text: str) -> str:
    Retention.parse(text)
    return text


def _normalize_retention(text: str, accepted: Raw) -> str:
    interval = Schedule.parse(OPTIONS["backup_interval"].text(accepted))
    Retention.parse(text).check_age(interval.shortest_gap)
    return Retention.normalize(text)


def _window(text: str) -> str:
    windows.parse(text)
    return " ".join(text.split())


class Settings(EtcdOptions, records.Redacted, records.PartlyCompared, frozen=True):
    """The parsed options, which `config.yaml` explains. Durations are in seconds.

    Attributes:
        backup_interval: time between two backups, or 0 if off. See `Schedule`.
        backup_cron: a cron expression for backups, or "" for a fixed interval.
        backup_retention: the text that `Retention` parses.
        extra_sans: additional SANs of the server certificates, with placeholders. See `sans`.
        standby: the option `standby-of` is set.
        client_urls: the option `client-address`, as sorted URLs.
        authentication: whether etcd's authentication must be on or off, or None for no preference.
        raw: the options in force, in canonical spelling.
        problems: why options that are set in Juju are not in force. They block the unit.
        requested_fingerprint: the fingerprint before any of etcd's rejections took effect.
        rejected: the settings before those rejections, if there are any.
    """

    REDACTED = ("raw", "rejected")
    NOT_COMPARED = ("raw", "problems", "requested_fingerprint", "rejected")

    # Whether etcd may bind a port below 1024 depends on the machine, so each unit checks that.
    port: int = options.integer("port", 2379, 1, 65535)
    peer_port: int = options.integer("peer-port", 2380, 1, 65535)
    metrics_port: int = options.integer("metrics-port", 2381, 1, 65535, off=True)
    http_port: int = options.integer("http-port", 0, 1, 65535, off=True)
    backup_remote: str = options.plain("backup-remote", "")
    backup_interval: float = _schedule("backup-interval", "1h", lambda each: each.interval)
    backup_cron: str = _schedule("backup-interval", "1h", lambda each: each.cron)
    backup_retention: str = options.text(
        "backup-retention",
        "last=24 hourly=24 daily=7 weekly=4 monthly=12",
        _retention,
        _normalize_retention,
    )
    backup_bandwidth: int = options.integer("backup-bandwidth", 0, 1, 10_000_000, off=True)
    backup_compact: bool = options.plain("backup-compact", False)
    local_snapshot_interval: float = _schedule(
        "local-snapshot-interval", "6h", lambda each: each.interval
    )
    local_snapshot_cron: str = _schedule("local-snapshot-interval", "6h", lambda each: each.cron)
    archive: bool = options.plain("archive", True)
    archive_interval: float = options.text(
        "archive-interval",
        "10s",
        _archive_interval,
        _with_unit(1, durations.HOUR),
        may_be_empty=True,
    )
    archive_retention: float = options.text(
        "archive-retention",
        "7d",
        lambda text: _up_to_a_year(text, months_in="mM"),
        _with_unit(durations.HOUR, durations.YEAR),
        may_be_empty=True,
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
    authority_overlap: float = options.text(
        "authority-overlap",
        "1d",
        lambda text: _up_to_a_year(text, 30),
        _with_unit(30, durations.YEAR),
        may_be_empty=True,
    )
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
    drill: bool = options.plain("drill", False)
    standby: bool = False
    client_urls: tuple[str, ...] = ()
    raw: Raw = msgspec.field(default_factory=dict[str, Value])
    problems: tuple[Problem, ...] = ()
    requested_fingerprint: str = ""
    rejected: Settings | None = None

    @classmethod
    def load(cls, accepted: Raw, problems: Iterable[Problem] = ()) -> Settings:
        """Return the settings of options that were accepted, now or by any earlier release."""
        values = {field: option.read(accepted) for field, option in OPTIONS.items()}
        return cls(
            **values,
            standby=bool(accepted.get("standby-of")),
            client_urls=addresses.parse(BY_NAME["client-address"].text(accepted), values["port"]),
            raw=accepted,
            problems=tuple(problems),
            requested_fingerprint=_fingerprint(accepted),
        )

    @property
    def fingerprint(self) -> str:
        """A hash of the options that etcd reads. It is the same on all units."""
        return _fingerprint(self.raw)

    @property
    def ports(self) -> tuple[int, ...]:
        """All configured ports. One that is off is 0."""
        return self.port, self.peer_port, self.metrics_port, self.http_port

    def list_problems(self, *names: str) -> list[Problem]:
        """Return the problems that hold back any of these options."""
        return [each for each in self.problems if not set(names).isdisjoint(each.names)]

    def sans(self, unit: str, hostname: str) -> tuple[str, ...]:
        """Return `extra_sans` for a unit, such as `etcd/0`, and the host name of its machine."""
        return tuple(sans.expand(entry, unit, hostname) for entry in self.extra_sans)

    @property
    def archives(self) -> bool:
        """Whether the archive runs, provided that there is a remote."""
        return bool(self.archive and self.archive_interval and self.backup_interval)

    # While an option that decides what expires is refused, the value in force is not the one that
    # the operator wants, and may keep less. So nothing of that kind expires.

    @property
    def prunes(self) -> bool:
        """Whether backups and archived changes may expire.

        The archive keeps the backups that it needs, so both retentions decide together. The
        interval decides how far back `last=` reaches.
        """
        return not self.list_problems("backup-retention", "archive-retention", "backup-interval")

    @property
    def prunes_local_snapshots(self) -> bool:
        """Whether local snapshots may expire."""
        return not self.list_problems("local-snapshot-interval")

    @property
    def retention_in_force(self) -> str:
        """`backup_retention`, or the rule that keeps every backup."""
        return self.backup_retention if self.prunes else "none"

    @property
    def archive_retention_in_force(self) -> float:
        """`archive_retention`, or 0 for no limit."""
        return self.archive_retention if self.prunes else 0.0

    @property
    def has_default_etcd_options(self) -> bool:
        """Whether every option that etcd reads has its default, or is `lease-checkpoints`."""
        defaults = Settings(lease_checkpoints=self.lease_checkpoints)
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
            # An empty cluster, once bootstrapped, would rule out the role that the operator wants.
            take_over=bool(self.take_over or self.list_problems("take-over")),
            paused=self.paused,
            standby=self.standby,
        )

    @property
    def maintenance(self) -> Options:
        """The options of automatic defragmentation and of recovery from NOSPACE."""
        retention = self.auto_compaction_retention
        periodic = self.auto_compaction_mode == "periodic"
        lacks_window = any(each.is_new for each in self.list_problems("auto-defrag-window"))
        return Options(
            auto_defrag=self.auto_defrag and not self.paused and not lacks_window,
            single_member=self.defrag_single_member,
            window=self.defrag_window,
            free_percent=self.defrag_free_percent,
            free_bytes=self.defrag_free_bytes,
            recover_nospace=self.recover_nospace and not self.paused,
            keep_seconds=etcd_options.history_seconds(retention) if periodic else 0.0,
            keep_revisions=0 if periodic else int(retention),
            max_request=self.max_request_bytes,
        )


def _fingerprint(raw: Raw) -> str:
    ports = {key: raw.get(key) for key in ("port", "peer-port")}
    if raw.get("http-port"):  # Earlier releases must compute the same fingerprint without it.
        ports["http-port"] = raw["http-port"]
    text = json.dumps(ports | etcd_options.fingerprinted(raw))
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _name_in_use(name: str, given: Raw) -> str:
    return classic_options.list_names_in_use(given, BY_NAME[name])[0]


def _check_ports(accepted: Raw, given: Raw) -> None:
    for one, other in itertools.combinations(_PORTS, 2):
        if accepted[one] and accepted[one] == accepted[other]:
            names = f"{_name_in_use(one, given)} and {_name_in_use(other, given)}"
            raise InvalidValueError(f"{names} are both {accepted[one]}. Use different ports")


def _check_timeouts(accepted: Raw, given: Raw) -> None:
    election, heartbeat = int(accepted["election-timeout"]), int(accepted["heartbeat-interval"])
    if election < 5 * heartbeat:  # etcd would not start
        name = _name_in_use("election-timeout", given)
        raise InvalidValueError(
            f"{name}={election} is less than five times "
            f"{_name_in_use('heartbeat-interval', given)}={heartbeat}. Set {name} to at least "
            f"{5 * heartbeat}"
        )


def _check_encryption(accepted: Raw, _: Raw) -> None:
    encryption, key = str(accepted["s3-encryption"]), str(accepted["s3-kms-key-id"])
    if problem := remote_settings.encryption_problem(encryption, key):
        raise InvalidValueError(f"Invalid s3-encryption or s3-kms-key-id: {problem}")


def _check_role(accepted: Raw, _: Raw) -> None:
    if accepted["take-over"] and accepted["standby-of"]:
        raise InvalidValueError("standby-of and take-over cannot be combined. Reset one of them")


OPTIONS = options.declared(Settings)
"""Each option by the name of its field."""
BY_NAME: Mapping[str, Option] = {
    each.name: each
    for each in (
        *OPTIONS.values(),
        # These have no field of their own. The client port completes an address without a port.
        Option("client-address", "", lambda t: addresses.parse(t, 1), max_length=lengths.LIST),
        Option("standby-of", "", str),
        Option(classic_options.CHANNEL, "auto", str),
    )
}
"""Every option but the secrets that are read elsewhere. An option may depend on earlier ones."""
REMOTE = Group(
    ("backup-remote", "cluster-name", "s3-encryption", "s3-kms-key-id"),
    _check_encryption,
    meanwhile="the remote and the folder stay as they were",
    waits="nothing is stored on a remote",
)
"""The secrets `rclone-config` and `backup-passphrase` belong here too. `Backups` holds them."""
_DECLARED_GROUPS = (
    REMOTE,
    Group(_PORTS, _check_ports),
    Group(("heartbeat-interval", "election-timeout"), _check_timeouts),
    Group(("auto-compaction-mode", "auto-compaction-retention")),
    Group(
        ("take-over", "standby-of"),
        _check_role,
        meanwhile="the application keeps its role, and bootstraps no cluster",
    ),
    Group(("tls-min-version",), safe={"tls-min-version": "TLS1.3"}),
    Group(("upgrade-policy",), safe={"upgrade-policy": "none"}),
    # The value may be a misspelt `off`, in a drill that must not write to the folder.
    Group(
        ("backup-interval",),
        safe={"backup-interval": "off"},
        meanwhile="{values} and no backup expires",
    ),
    Group(("backup-retention",), meanwhile="no backup expires"),
    Group(("archive-retention",), meanwhile="no backup expires"),
    Group(("local-snapshot-interval",), meanwhile="{values} and no local snapshot expires"),
    Group(("auto-defrag-window",), waits="no member is defragmented automatically"),
)
_GROUP_OF = {name: group for group in _DECLARED_GROUPS for name in group.names}
GROUPS: Sequence[Group] = tuple(
    {
        group.names: group for group in (_GROUP_OF.get(name, Group((name,))) for name in BY_NAME)
    }.values()
)
"""All groups, in the order of the options. An option in no declared group is a group by itself."""
