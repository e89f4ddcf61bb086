"""The list of files that the charm and the keeper share, and its configuration and status.

Never move a file or change its format: an old keeper runs alongside a new charm during a refresh.

Packages below this one also use a few shared files, and so must name them themselves:

- `machine.juju_exec.WAKE`, which triggers a hook.
- `etcd.faults.fault_reports.STALL` and `DATA`, the watchdogs' reports.
- `etcd.usage.trend.FILE`, the recorded sizes of the database.
- `etcd.admin.drain`'s requests to leave the load balancer, and their answers.
- `backup.create.LOCK`, which keeps a snapshot and a defragmentation from overlapping.
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import pathlib
from typing import TYPE_CHECKING

from backup import schedule
from backup.catalog import listing
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.catalog.write_access import Claimant
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from backup.remote.settings import Settings
from machine import codec, files, untrusted
from machine.untrusted import InputError
from tls import pem_files

if TYPE_CHECKING:
    from collections.abc import Iterator

# Written by the charm.
CONFIG = pathlib.Path("/etc/etcd/keeper.json")  # `Config`
REMOTE = CONFIG.with_name("remote.json")  # the remote for scheduled backups
CHOSEN = CONFIG.with_name("remote-chosen.json")  # a new remote, until the keeper uses it too
COPY = CONFIG.with_name("remote-copy.json")  # the secondary remote, if there is one
KEYS = CONFIG.with_name("backup-keys.json")  # the keys that sign manifests
FENCE = CONFIG.with_name("fence.json")  # `keeper.fencing.KnownPeers`
STANDBY = CONFIG.with_name("standby.json")  # on a standby: `backup.standby.credentials.Primary`
STANDBY_UPDATE = CONFIG.with_name("standby-update.bin")  # see `backup.standby.updates`
MODE = CONFIG.with_name("mode.json")  # `keeper.mode_file`
SCRAPERS = CONFIG.with_name("scrapers.pem")  # who may read the metrics from another machine
DEADLINES = CONFIG.with_name("deadlines.json")  # `tls.deadline`
# The instructions are separate from `CONFIG`, because a change to that file restarts the archiver.
MAINTENANCE_INSTRUCTIONS = CONFIG.with_name("maintenance.json")
REASON = files.MEMORY / "reason"  # the reason key of this unit's status
# Exists on the Juju leader while the peer relation records that authentication is enabled.
AUTH_RECORDED = files.MEMORY / "auth-recorded"

# Written by the keeper.
STATUS = pathlib.Path("/var/lib/etcd-keeper/status.json")  # `Status`
ARCHIVE_STATUS = STATUS.with_name("archive.json")  # `backup.archiver_status.Status`
STANDBY_STATUS = STATUS.with_name("standby.json")  # `backup.standby.status.Status`
MAINTENANCE_REPORT = STATUS.with_name("maintenance.json")
TIMELINE = STATUS.with_name("revisions.json")  # when the cluster reached each sampled revision
# Its mtime is when a comparison of hashes last confirmed this member's data.
DATA_CONFIRMED = STATUS.with_name("data-confirmed")
MANIFEST_CACHE = STATUS.with_name("manifests")
FOLDERS = STATUS.with_name("folders")  # `backup.continuity.missing`; the charm also adds some
OUTBOX = STATUS.with_name("outbox")  # segments to upload; a restore also adds some
TASKS = files.MEMORY / "keeper-tasks.json"  # the background tasks that keep failing
SLOW_DISK = files.MEMORY / "slow-disk"  # the percentage of slow syncs, while there are too many
LOCAL_SNAPSHOT_ERROR = files.MEMORY / "local-snapshot-error"  # why the last attempt failed
# Exists from when authentication is enabled or disabled until the next hook removes it.
AUTH_CHANGED = files.MEMORY / "auth-changed"

NO_REMOTE = (
    "there is no remote for backups. Integrate the s3-credentials endpoint with an S3 provider, "
    "or set the backup-remote option"
)
METRICS_HOST = "127.0.0.1"  # where the keeper serves metrics, over TLS
METRICS_PATH = "/metrics"
_VERIFICATION_OVERDUE = 2 * 86400.0  # seconds after which the daily verification counts as overdue
# Seconds after a backup by which the expired backups should have been deleted.
_OVERDUE = 600.0
_RELOAD_TIMEOUT = 120.0  # seconds within which a running keeper reads a new configuration
_CATCH_UP = 120.0  # seconds after a pause before late backups count as a problem
# Seconds for which a warning is shown after an etcd client has written to the key that elects the
# backup unit.
_TAKEOVER_REPORTED = 86400.0


def read_reason() -> str:
    """Return the machine-readable reason for this unit's Juju status, or "" if it is unknown."""
    return untrusted.printable(files.read_or_empty(REASON), 40)


@dataclasses.dataclass(frozen=True)
class Config:
    """The keeper's configuration, written by the charm. It contains no secrets.

    Attributes:
        unit: this unit's name, such as `etcd/0`.
        member: its member's name, such as `etcd-0`.
        endpoints: the client URLs of the units' members.
        local: the client URL of this unit's member.
        ca: path of the CA bundle that verifies servers.
        cert: path of the administrator's client certificate.
        key: path of its private key.
        generation: the committed generation number as of the last hook. It can lag behind the
            data, so backups are not labelled with it (see `backup.source.read_stamp`).
        token: that generation's `--initial-cluster-token`.
        highest_revision: the highest etcd revision at which a restored cluster has started so far.
        folder: the cluster's folder on the remote.
        interval: seconds between backups, or 0 to disable them.
        retention: the `backup-retention` option.
        verify_every: verify every nth backup, or none if this is 0.
        workdir: where snapshots are staged and verified; on a disk with enough room.
        charm_dir: the charm's directory, for triggering hooks.
        memory: the memory limit of a verification, in bytes.
        remote: path of the remote's settings, or "" if there is no remote.
        remote_fingerprint: changes whenever the settings of a remote or the keys do.
        units: the number of Juju units.
        is_leader: this unit was the Juju leader in its last hook.
        certificates: when each of this unit's certificates expires, in seconds since the epoch.
        certificates_from: when each of those certificates becomes valid, in seconds since the
            epoch.
        ca_fingerprint: a fingerprint of the CAs in `ca`. The keeper reconnects when it changes.
        metrics_port: the port for metrics, or 0 to disable them.
        tls_min_version: for the metrics server, `TLS1.2` or `TLS1.3`.
        keys: path of the application's signing keys, or "" if there are none.
        application: the Juju application's name; "" if an earlier charm revision wrote the file.
        restored_from: if this cluster was bootstrapped from a backup, the hexadecimal ID of the
            cluster that the backup was taken from.
        owner_wrote_at: see `Claimant`.
        compact: omit the database's free pages from backups.
        archive_interval: seconds between segments of the change archive, or 0 to disable it.
        archive_retention: seconds for which recovery points are kept, or 0 for no limit.
        copy: path of the secondary remote's settings, or "" if there is none.
        unavailable_reason: why the operator's backup commands are rejected, or "". It does not
            affect the keeper.
        cron: cron expression for backups, in UTC, or "". With one, `interval` is the longest gap
            between two runs.
        takeover: the cluster has old members, so the keeper must not write to it or maintain it.
        metrics_address: the address on which other machines can read the metrics, or "".
        export_fingerprint: that of a current export for a standby, or "" if none was ever made.
        export_sequence: the number of the newest update for a standby, or 0.
        local_snapshot_interval: seconds between local snapshots, or 0 to disable them.
    """

    unit: str
    member: str
    endpoints: tuple[str, ...]
    local: str
    ca: str
    cert: str
    key: str
    generation: int
    token: str
    folder: str
    interval: float
    retention: str
    verify_every: int = 1
    workdir: str = "/var/lib/etcd-keeper/work"
    charm_dir: str = ""
    memory: int = 1 << 30
    highest_revision: int = 0
    remote: str = str(REMOTE)
    remote_fingerprint: str = ""
    units: int = 0
    is_leader: bool = False
    certificates: dict[str, float] = dataclasses.field(default_factory=dict[str, float])
    certificates_from: dict[str, float] = dataclasses.field(default_factory=dict[str, float])
    ca_fingerprint: str = ""
    metrics_port: int = 0
    tls_min_version: str = "TLS1.2"
    keys: str = ""
    application: str = ""
    model: str = ""
    model_uuid: str = ""
    restored_from: str = ""
    compact: bool = False
    archive_interval: float = 0.0
    archive_retention: float = 0.0
    copy: str = ""
    unavailable_reason: str = ""
    cron: str = ""
    owner_wrote_at: int = 0
    takeover: bool = False
    metrics_address: str = ""
    export_fingerprint: str = ""
    export_sequence: int = 0
    local_snapshot_interval: float = 0.0

    def to_json(self) -> str:
        """Return the content of the configuration file."""
        return _CONFIG.to_json(self, indent=1)

    @classmethod
    def from_json(cls, text: str) -> Config:
        """Parse the configuration file.

        Raises:
            ValueError: the text is malformed.
        """
        try:
            return _parse_config(text)
        except InputError as error:
            raise ValueError(f"the configuration of etcd-keeper is invalid: {error}") from error

    @classmethod
    def read(cls, path: pathlib.Path = CONFIG) -> Config:
        """Read this unit's keeper configuration.

        Raises:
            ValueError: the file is missing, unreadable or malformed.
        """
        try:
            return cls.from_json(path.read_text())
        except OSError as error:
            raise ValueError(
                f"no backups are configured on this unit: {path} cannot be read"
            ) from error

    def root(self) -> rclone.Remote:
        """Return the root of the primary remote, which several clusters may share.

        Raises:
            RemoteError: there is no remote, or its settings cannot be read.
        """
        if not self.remote:
            raise RemoteError(error_map.Kind.CONFIG, NO_REMOTE)
        try:
            text = pathlib.Path(self.remote).read_text()
        except OSError as error:
            raise RemoteError(
                error_map.Kind.CONFIG, f"{self.remote} cannot be read: {error.strerror}"
            ) from error
        return rclone.Remote(Settings.from_json(text))

    def copy_root(self) -> rclone.Remote | None:
        """Return the root of the secondary remote, or None if there is none.

        Raises:
            RemoteError: its settings cannot be read.
        """
        return dataclasses.replace(self, remote=self.copy).root() if self.copy else None

    def signing_keys(self) -> Keys:
        """Return the application's signing keys, which are empty until it has some.

        Raises:
            RemoteError: the keys exist but cannot be read. Continuing would write unsigned
                backups.
        """
        found = read_keys(pathlib.Path(self.keys)) if self.keys else Keys()
        if self.keys and not found:
            raise RemoteError(
                error_map.Kind.CONFIG, f"cannot read the backup signing keys in {self.keys}"
            )
        return found

    def catalog(self, remote: rclone.Remote, cache: pathlib.Path | None = None) -> Catalog:
        """Return the cluster's folder on a remote.

        Raises:
            RemoteError: as for `signing_keys`.
        """
        return Catalog(remote, self.folder, cache, self.signing_keys())

    @property
    def claimant(self) -> Claimant:
        """This application's identity, for checking write access to the folder."""
        identity = self.application, self.model, self.model_uuid, self.token
        return Claimant(*identity, self.restored_from, self.owner_wrote_at)

    @property
    def tls(self) -> pem_files.TLSFiles:
        """The administrator's client certificate."""
        return pem_files.TLSFiles(*(pathlib.Path(path) for path in (self.ca, self.cert, self.key)))

    @property
    def data_root(self) -> pathlib.Path:
        """This unit's data root, which contains `workdir`."""
        return pathlib.Path(self.workdir).parent

    @property
    def own_workdir(self) -> pathlib.Path:
        """The keeper's subdirectory of `workdir`, which it does not share with actions."""
        return pathlib.Path(self.workdir, "keeper")

    @property
    def free_bytes(self) -> int | None:
        """The free bytes on etcd's data disk, or None if that cannot be determined."""
        with contextlib.suppress(OSError):
            return files.free_bytes(pathlib.Path(self.workdir))
        return None

    @property
    def off(self) -> bool:
        """Whether scheduled backups are disabled."""
        return not self.remote or self.interval <= 0


@dataclasses.dataclass(frozen=True)
class Status:
    """The keeper's status. Times are in seconds since the epoch, with 0 for never.

    Attributes:
        at: when this status was written.
        unit: the unit that wrote it.
        role: `off`; `holder` on the elected backup unit; `candidate` on the other units; or
            `blind` if etcd or the remote did not respond.
        elected_member: the member that is elected to take backups, or "".
        interval: the configured seconds between backups.
        count: the number of backups on the remote.
        newest: the ID of this cluster's newest backup.
        newest_at: when that backup was taken.
        newest_revision: that backup's revision.
        newest_seconds: the seconds needed to take and upload that backup.
        revision: the cluster's current revision.
        verified_id: the ID of the newest verified backup.
        verified_at: when that backup was taken.
        window_since: the start of the period in which any point in time can be restored. Set only
            on the unit that archives.
        archive_verified_at: the time up to which the archive is verified.
        archive_since: the last time at which the archive needed no verification, because there was
            no backup to compare it with. 0 if there is no archive.
        next_at: when the next backup is due.
        unchanged_at: when a backup was last skipped because nothing had changed.
        failures: the number of consecutive failed attempts.
        error: why the last attempt failed, or "".
        verification_error: why the last verification failed, or "".
        problems: a message for each problem on the remote.
        unsigned: the number of backups without this application's signature.
        write_denial: why this application may not write to the folder, or "".
        delete_error: why the store does not delete expired backups, or "".
        overdue: the number of expired backups that still exist.
        overdue_at: when `overdue` last rose above zero or last decreased while above zero.
        inconclusive_error: why the last verification could not finish, or "".
        writes_blocked: etcd rejects writes, so backups are taken without an election.
        forged_value: the value, in quotes, that another etcd client wrote to the key that elects
            the backup unit.
        forged_at: when the keeper noticed that value and took the key back.
        copies: the number of backups on the secondary remote.
        copied_at: when the newest of those was taken.
        uncopied: the number of verified backups that still need a copy.
        changes_copied_at: the time up to which the secondary remote has the change archive. Set
            only on the unit that copies it.
        copy_error: why the last attempt to copy failed, or "".
        generation: the generation that this status describes, or 0 if an earlier charm revision
            wrote it.
        paused_at: the last time at which the state of the cluster prevented backups on this unit,
            for example during a restore or without quorum.
        mismatch: `missing` or `reverted` if `write_denial` comes from `backup.continuity`, or "".
    """

    at: float = 0.0
    unit: str = ""
    role: str = "off"
    elected_member: str = ""
    interval: float = 0.0
    count: int = 0
    newest: str = ""
    newest_at: float = 0.0
    newest_revision: int = 0
    newest_seconds: float = 0.0
    revision: int = 0
    verified_id: str = ""
    verified_at: float = 0.0
    window_since: float = 0.0
    archive_verified_at: float = 0.0
    archive_since: float = 0.0
    next_at: float = 0.0
    unchanged_at: float = 0.0
    failures: int = 0
    error: str = ""
    verification_error: str = ""
    problems: tuple[str, ...] = ()
    unsigned: int = 0
    write_denial: str = ""
    delete_error: str = ""
    overdue: int = 0
    overdue_at: float = 0.0
    inconclusive_error: str = ""
    writes_blocked: bool = False
    forged_value: str = ""
    forged_at: float = 0.0
    copies: int = 0
    copied_at: float = 0.0
    uncopied: int = 0
    changes_copied_at: float = 0.0
    copy_error: str = ""
    generation: int = 0
    paused_at: float = 0.0
    mismatch: str = ""

    def to_json(self) -> str:
        """Return the content of the status file."""
        return _STATUS.to_json(self, indent=1)

    @classmethod
    def read(cls, path: pathlib.Path = STATUS) -> Status:
        """Read this unit's keeper status. Return an empty status if there is none."""
        return _STATUS.read_file(path)

    def covered_at(self, now: float) -> float:
        """Return the Unix time up to which all writes are backed up, or 0 if it is unknown."""
        return schedule.latest_past_time((self.newest_at, self.unchanged_at), now) or 0.0

    @property
    def worst_case(self) -> float:
        """The longest period of recent writes, in seconds, that is lost if every unit is lost.

        This is the backup interval plus the time that one backup takes.
        """
        return self.interval + self.newest_seconds

    def problem_message(self, now: float, archive_problem: str = "") -> str:
        """Return the message for `juju status`, or "" if backups and the archive are healthy.

        Backups and the archive are expected to be late after a pause, until they have had time to
        catch up. The unit's status has already shown the cause of the pause.
        """
        if self.role == "off" or not self.interval:
            return archive_problem
        if self.write_denial:
            return f"Backups are not taken: {self.write_denial}"
        if self.newest_at > now + schedule.MAX_CLOCK_SKEW:
            return (
                f"The newest backup is dated {listing.format_duration(self.newest_at - now)} in "
                f"the future. Fix the clock of this unit, or of the unit that took {self.newest}"
            )
        covered = self.covered_at(now)
        catching_up = abs(now - self.paused_at) < _CATCH_UP + 2 * self.newest_seconds
        late = self._is_late(now) and not catching_up
        if self.error and (late or self.failures >= 3):
            return f"Backups are failing: {self.error}"
        if self.verification_error:
            return f"The newest backup failed verification: {self.verification_error}"
        if covered and late:
            return f"The newest backup is {_age(now, self.newest_at)} old"
        if self.verified_at and now - self.verified_at > 2 * self.interval + _VERIFICATION_OVERDUE:
            why = f": {self.inconclusive_error}" if self.inconclusive_error else ""
            return f"The newest verified backup is {_age(now, self.verified_at)} old{why}"
        if self.delete_error:
            return f"Expired backups cannot be deleted: {self.delete_error}"
        return "" if catching_up else archive_problem

    def summary(self, now: float) -> str:
        """Return the summary of backups for `health`."""
        if self.role == "off":
            return "Backups are off"
        if self.write_denial:
            return f"Backups are not taken: {self.write_denial}"
        if not self.newest and self.role == "candidate" and self.elected_member:
            return (
                f"{self.elected_member} is elected to take the backups. This unit has not seen "
                "a backup on the remote yet"
            )
        if not self.newest:
            return "No backup yet" + (f": {self.error}" if self.error else "")
        text = f"Newest backup {_age(now, self.newest_at)} old"
        lag = self.revision - self.newest_revision
        if self.revision and lag >= 0 and self.role != "blind":  # otherwise `revision` is stale
            text += f", {lag} revisions behind" if lag else ", no writes since"
        verified = f"{_age(now, self.verified_at)} old" if self.verified_id else "none"
        text += f"; newest verified backup: {verified}"
        return "; ".join([text, self._describe_risk(now), *self._remarks(now)])

    def _describe_risk(self, now: float) -> str:
        """Say which writes can be lost. The schedule limits that only while backups succeed."""
        if self.verification_error:
            return f"the newest backup failed verification: {self.verification_error}"
        if self.error or self._is_late(now):
            why = self.error or "the next backup is late"
            return f"every write since the newest backup can be lost: {why}"
        return f"at most {listing.format_duration(self.worst_case)} of writes can be lost"

    def _is_late(self, now: float) -> bool:
        return now - self.covered_at(now) > 2 * self.interval + max(2 * self.newest_seconds, 60.0)

    def _remarks(self, now: float) -> Iterator[str]:
        """Yield further warnings for `summary`."""
        if self.writes_blocked:
            yield (
                "an alarm blocks writes to etcd, so no unit can be elected to take backups. "
                "Backups continue without an election"
            )
        if self.inconclusive_error:
            yield f"the last backup verification could not finish: {self.inconclusive_error}"
        if self.delete_error or (
            self.overdue and now - self.overdue_at > self.interval + _OVERDUE
        ):
            why = self.delete_error or (
                "the storage service has either locked them or denied permission to delete them"
            )
            yield (
                f"{self.overdue} backups are older than backup-retention allows, but have not "
                f"been deleted: {why}"
            )
        if self.copy_error:
            newest = f"{_age(now, self.copied_at)} old" if self.copied_at else "none"
            yield (
                f"backups are not being copied to the secondary remote (newest copy: {newest}): "
                f"{self.copy_error}"
            )
        if self.unsigned:
            yield (
                f"{self.unsigned} of {self.count} backups are not signed by this application, "
                "so recover-total-loss does not use them"
            )
        if self.forged_value and now - self.forged_at < _TAKEOVER_REPORTED:
            ago = _age(now, self.forged_at)
            yield (
                f"an etcd client wrote {self.forged_value} to the key that the charm uses to "
                f"elect its backup unit. The charm reclaimed the key {ago} ago"
            )


def is_reload_overdue(now: float) -> bool:
    """Return whether a running keeper must have read the current configuration by now.

    Raises:
        OSError: there is no configuration.
    """
    return now - CONFIG.stat().st_mtime > _RELOAD_TIMEOUT


def unresponsive_message(now: float) -> str:
    """Return a message if backups are configured but the keeper reports nothing, or else "".

    Without this check, a keeper that never started, or whose status file is unreadable, would look
    the same as backups that are turned off.
    """
    with contextlib.suppress(OSError, ValueError):
        late = is_reload_overdue(now)
        if late and Status.read(STATUS).role == "off" and not Config.read(CONFIG).off:
            why = "etcd-keeper is not reporting. Run `journalctl -u etcd-keeper` on this unit"
            return f"Backups are not taken: {why}"
    return ""


def write(path: pathlib.Path, text: str) -> None:
    """Replace a file atomically. It is not synced, to avoid slowing etcd's disk."""
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    part = path.with_name(f".{path.name}.part")
    part.write_text(text)
    part.chmod(0o644)
    part.replace(path)


def read_keys(path: pathlib.Path = KEYS) -> Keys:
    """Read the signing keys. Return empty keys if the file cannot be read."""
    try:
        return Keys.from_json(path.read_text())
    except (OSError, ValueError):
        return Keys()


def _age(now: float, at: float) -> str:
    """Format the time since `at`, for a message in which "old" or "ago" comes next.

    If `at` is in the future, the text says that a clock is wrong. It then ends in "not", so that
    the message still reads correctly with the word that comes next.
    """
    if at > now + schedule.MAX_CLOCK_SKEW:
        return f"{listing.format_duration(at - now)} in the future (a clock is wrong), not"
    return listing.format_duration(max(now - at, 0.0))


# The limits for fields that hold messages. `max_items` is high because the list of problems may
# have one message for every object on a remote.
_MESSAGE = codec.Form(sanitize=True, max_items=100_000)
_DATES = codec.Form(minimum=-1e12)  # an external CA may be valid from the year 1
# The keys on disk of the fields that have another name in the code.
_CONFIG_KEYS = {
    "restored_from": "continues",
    "unavailable_reason": "refusal",
    "is_leader": "leads",
    "highest_revision": "high",
    "ca_fingerprint": "believed",
    "remote_fingerprint": "mark",
    "verify_every": "prove_every",
}
_STATUS_KEYS = {
    "verification_error": "proof_error",
    "archive_verified_at": "archive_proven_at",
    "verified_at": "proven_at",
    "verified_id": "proven",
    "writes_blocked": "full",
    "elected_member": "holder",
    "forged_value": "usurper",
    "write_denial": "foreign",
    "delete_error": "stays",
    "forged_at": "usurped_at",
    "unsigned": "unsealed",
    "inconclusive_error": "hindered",
}
_CONFIG = codec.Codec(
    Config,
    {"certificates": _DATES, "certificates_from": _DATES, "unavailable_reason": _MESSAGE},
    names=_CONFIG_KEYS,
)
_ERRORS = ("error", "verification_error", "inconclusive_error", "delete_error", "copy_error")
_STATUS = codec.Codec(
    Status, dict.fromkeys((*_ERRORS, "problems", "write_denial"), _MESSAGE), names=_STATUS_KEYS
)
# The keeper's tasks read the same text several times a second.
_parse_config = functools.lru_cache(1)(_CONFIG.read_json)
