"""The keeper's configuration, and the simple files that the charm and the keeper share.

A shared file with a record of its own is declared with that record.
"""

from __future__ import annotations

import contextlib
import functools
import pathlib

import msgspec
from msgspec import structs

from backup import keeper_status
from backup.catalog.owner import RetentionOptions
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.catalog.write_access import Claimant
from backup.keeper_status import Status
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from backup.remote.settings import RemoteSettings
from machine import codec, files, state_file, untrusted
from machine.state_file import Durability, StateFile
from machine.untrusted import InputError
from tls import pem_files


def _parse_settings(text: str) -> RemoteSettings:
    try:
        return RemoteSettings.from_json(text)
    except RemoteError as error:
        raise ValueError(str(error)) from error


_SETTINGS = state_file.json_text(_parse_settings, RemoteSettings.to_json)

# Written by the charm. `CONFIG` is at the end of this module.
REMOTE = StateFile(
    state_file.CONFIG_DIR / "remote.json",
    _SETTINGS,
    default=None,
    mode=0o600,
)
CHOSEN = StateFile(
    state_file.CONFIG_DIR / "remote-chosen.json",
    _SETTINGS,
    default=None,
    mode=0o600,
)
COPY = StateFile(
    state_file.CONFIG_DIR / "remote-copy.json",
    _SETTINGS,
    default=None,
    mode=0o600,
)
KEYS = StateFile(
    state_file.CONFIG_DIR / "backup-keys.json",
    state_file.json_text(Keys.from_json, Keys.to_json),
    default=Keys(),
    mode=0o600,
)
STANDBY_UPDATE = StateFile(
    state_file.CONFIG_DIR / "standby-update.bin",
    state_file.BYTES,
    default=b"",
    mode=0o600,
    folder_mode=0o755,
)
SCRAPERS = StateFile(
    state_file.CONFIG_DIR / "scrapers.pem",
    state_file.TEXT,
    default="",
)
REASON = StateFile(
    files.MEMORY / "reason",
    state_file.text(lambda text: untrusted.printable(text, 40), str),
    default="",
    folder_mode=0o755,
)
AUTH_RECORDED = StateFile(
    files.MEMORY / "auth-recorded",
    state_file.FLAG,
    default="",
    durability=Durability.IN_PLACE,
    folder_mode=0o755,
)

# Written by the keeper.
DATA_CONFIRMED = StateFile(
    state_file.KEEPER_DIR / "data-confirmed",
    state_file.TEXT,
    default="",
    mode=0o600,
    durability=Durability.IN_PLACE,
)
SLOW_DISK = StateFile(
    files.MEMORY / "slow-disk",
    state_file.TEXT,
    default="",
    durability=Durability.ATOMIC,
    folder_mode=0o755,
)
SNAPSHOTS_CHANGED = StateFile(
    files.MEMORY / "snapshots-changed",
    state_file.FLAG,
    default="",
    durability=Durability.ATOMIC,
    folder_mode=0o755,
)
AUTH_CHANGED = StateFile(
    files.MEMORY / "auth-changed",
    state_file.FLAG,
    default="",
    mode=0o600,
    durability=Durability.IN_PLACE,
)
MANIFEST_CACHE = state_file.KEEPER_DIR / "manifests"
FOLDERS = state_file.KEEPER_DIR / "folders"  # `backup.continuity.missing`; the charm adds some too
OUTBOX = state_file.KEEPER_DIR / "outbox"  # segments to upload; a restore also adds some

NO_REMOTE = (
    "there is no remote for backups. Integrate the s3-credentials endpoint with an S3 provider, "
    "or set the backup-remote option"
)
METRICS_HOST = "127.0.0.1"  # where the keeper serves metrics, over TLS
METRICS_PATH = "/metrics"
_RELOAD_TIMEOUT = 120.0  # seconds within which a running keeper reads a new configuration


MIRROR_FOLDER = "standby"
"""The folder in `Config.workdir` that holds a standby's mirror."""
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
        keeps_local_snapshots: an option is refused, so nothing expires. Local snapshots still
            give way on a full disk.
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
    keeps_local_snapshots: bool = False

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

    def root(self) -> rclone.Remote:
        """Return the root of the primary remote, which several clusters may share.

        Raises:
            RemoteError: there is no remote, or its settings cannot be read.
        """
        if not self.remote:
            raise RemoteError(error_map.Kind.CONFIG, NO_REMOTE)
        try:
            settings = REMOTE.at(pathlib.Path(self.remote)).load()
        except OSError as error:
            raise RemoteError(
                error_map.Kind.CONFIG, f"{self.remote} cannot be read: {error.strerror}"
            ) from error
        except ValueError as error:
            raise RemoteError(error_map.Kind.CONFIG, str(error)) from error
        return rclone.Remote(settings)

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
        found = KEYS.at(pathlib.Path(self.keys)).read() if self.keys else Keys()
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
        restore = self.restored_from, self.owner_wrote_at
        retention = RetentionOptions(self.retention, self.archive_retention)
        refused = self.keeps_local_snapshots  # The options are then not the operator's.
        options = None if refused else retention, self.interval <= 0
        return Claimant(*identity, *restore, self.generation, *options)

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
    return now - CONFIG.path.stat().st_mtime > _RELOAD_TIMEOUT


def unresponsive_message(now: float) -> str:
    """Return a message if backups are configured but the keeper reports nothing, or else "".

    Without this check, a keeper that never started, or whose status file is unreadable, would look
    the same as backups that are turned off.
    """
    with contextlib.suppress(OSError, ValueError):
        late = is_reload_overdue(now)
        if late and keeper_status.FILE.read().role == "off" and not CONFIG.load().off:
            why = "etcd-keeper is not reporting. Run `journalctl -u etcd-keeper` on this unit"
            return f"Backups are not taken: {why}"
    return ""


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
CONFIG = StateFile(
    state_file.CONFIG_DIR / "keeper.json",
    state_file.json_text(Config.from_json, Config.to_json),
    default=None,
    folder_mode=0o755,
)
