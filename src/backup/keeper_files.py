"""The list of files that the charm and the keeper share, and the keeper's configuration.

Never move a file or change its format: an old keeper runs alongside a new charm during a refresh.

Packages below this one also use a few shared files, and so must name them themselves:

- `machine.juju_exec.WAKE`, which triggers a hook.
- `etcd.faults.fault_reports.STALL` and `DATA`, the watchdogs' reports.
- `etcd.faults.check_reports.FILE`, which says when the check of this member's data is overdue.
- `etcd.usage.trend.FILE`, the recorded sizes of the database.
- `etcd.admin.drain`'s requests to leave the load balancer, and their answers.
- `backup.create.LOCK`, which keeps a snapshot and a defragmentation from overlapping.
"""

from __future__ import annotations

import contextlib
import functools
import pathlib

import msgspec
from msgspec import structs

from backup import keeper_status, schedule
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.catalog.write_access import Claimant
from backup.keeper_status import Status
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from backup.remote.settings import Settings
from machine import codec, files, untrusted
from machine.untrusted import InputError
from tls import pem_files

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
UNIT_STATUS = files.MEMORY / "status.json"  # `hook.unit_status.UnitStatus`, for `health`
# Exists on the Juju leader while the peer relation records that authentication is enabled.
AUTH_RECORDED = files.MEMORY / "auth-recorded"

# Written by the keeper.
STATUS = keeper_status.FILE  # `Status`
ARCHIVE_STATUS = STATUS.with_name("archive.json")  # `backup.archiver_status.Status`
STANDBY_STATUS = STATUS.with_name("standby.json")  # `backup.standby.status.Status`
MAINTENANCE_REPORT = STATUS.with_name("maintenance.json")
CRASHES = STATUS.with_name("crashes.json")  # `etcd.faults.crashes`
TIMELINE = STATUS.with_name("revisions.json")  # when the cluster reached each sampled revision
# Its mtime is when a comparison of hashes last confirmed this member's data, and it holds the
# machine's boot ID of that time.
DATA_CONFIRMED = STATUS.with_name("data-confirmed")
MANIFEST_CACHE = STATUS.with_name("manifests")
FOLDERS = STATUS.with_name("folders")  # `backup.continuity.missing`; the charm also adds some
OUTBOX = STATUS.with_name("outbox")  # segments to upload; a restore also adds some
TASKS = files.MEMORY / "keeper-tasks.json"  # the background tasks that keep failing
SLOW_DISK = files.MEMORY / "slow-disk"  # the percentage of slow syncs, while there are too many
# Exists from when the set of local snapshots changes until the next full reconcile begins.
SNAPSHOTS_CHANGED = files.MEMORY / "snapshots-changed"
# Exists from when authentication is enabled or disabled until the next hook removes it.
AUTH_CHANGED = files.MEMORY / "auth-changed"

NO_REMOTE = (
    "there is no remote for backups. Integrate the s3-credentials endpoint with an S3 provider, "
    "or set the backup-remote option"
)
METRICS_HOST = "127.0.0.1"  # where the keeper serves metrics, over TLS
METRICS_PATH = "/metrics"
_RELOAD_TIMEOUT = 120.0  # seconds within which a running keeper reads a new configuration


def read_reason() -> str:
    """Return the machine-readable reason for this unit's Juju status, or "" if it is unknown."""
    return untrusted.printable(files.read_or_empty(REASON), 40)


DEFAULT_MEMORY = 1 << 30
"""The default of `Config.memory`, in bytes."""


class Config(msgspec.Struct, frozen=True):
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
        restored_from: see `Claimant.continues`.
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
        local_snapshot_cron: as `cron`, for local snapshots.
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
    memory: int = DEFAULT_MEMORY
    highest_revision: int = 0
    remote: str = str(REMOTE)
    remote_fingerprint: str = ""
    units: int = 0
    is_leader: bool = False
    certificates: dict[str, float] = msgspec.field(default_factory=dict[str, float])
    certificates_from: dict[str, float] = msgspec.field(default_factory=dict[str, float])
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
    local_snapshot_cron: str = ""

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
        return structs.replace(self, remote=self.copy).root() if self.copy else None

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
        return Claimant(*identity, self.restored_from, self.owner_wrote_at, self.generation)

    @property
    def retention_policy(self) -> schedule.Retention:
        """The `backup-retention` option, or a policy that keeps everything if it is invalid."""
        with contextlib.suppress(schedule.ScheduleError):
            return schedule.Retention.parse(self.retention)
        return schedule.Retention()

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

    def takes_local_snapshots(self, status: Status) -> bool:
        """Return whether local snapshots are enabled, and no remote gets the backups instead."""
        return bool(self.local_snapshot_interval and (not self.remote or status.write_denial))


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
_CONFIG = codec.Codec(
    Config,
    {
        "certificates": _DATES,
        "certificates_from": _DATES,
        "unavailable_reason": codec.Form(sanitize=True),
    },
    names=_CONFIG_KEYS,
)
# The keeper's tasks read the same text several times a second.
_parse_config = functools.lru_cache(1)(_CONFIG.read_json)
