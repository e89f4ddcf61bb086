"""The two files through which hooks instruct the keeper, and the flags that the keeper sets.

Every user can read `INPUTS`, and only root `SECRETS`. Only hooks and actions write them, and Juju
runs one at a time. Each phase of a hook replaces its own fields with `update`, so a hook that
fails or is killed leaves the other fields as they were. `etcd-admin` reads the same files.

A file that the keeper writes is declared with its record.
"""

from __future__ import annotations

import contextlib
import functools
import json
import pathlib
from typing import Any

import msgspec
from msgspec import structs

import errors
import records
from backup import keeper_status
from backup.catalog import signing
from backup.catalog.owner import RetentionOptions
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.catalog.write_access import Claimant
from backup.keeper_status import FolderStatus
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from backup.remote.settings import RemoteSettings
from cluster.maintenance.model import Hold, Options
from cluster.model.mode import Mode
from cluster.model.role_record import RoleRecord
from machine import codec, files, state_file, untrusted
from machine.state_file import Durability, StateFile
from machine.untrusted import InputError
from tls import pem_files
from tls.deadline import Deadline

# Written by the charm. `INPUTS` and `SECRETS` follow their records.
REASON = StateFile(
    files.MEMORY / "reason",
    state_file.text(lambda text: untrusted.printable(text, 40), str),
    default="",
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
"""The folder in `Workspace.workdir` that holds a standby's mirror."""
DEFAULT_MEMORY = 1 << 30
"""The default of `Workspace.memory`, in bytes."""


class Secrets(records.Redacted, frozen=True):
    """The inputs that only root may read.

    Attributes:
        remote: the remote for scheduled backups.
        chosen: a new remote, which `etcd-admin` uses while the keeper stays on the previous one.
        copy: the secondary remote.
        keys: the application's signing keys.
        primary: on a standby, see `backup.standby.credentials`.
        standby_update: on the leader of a primary, the encrypted update to upload for standbys.
        deadlines: every expiry to report, even if it is distant. They name clients and prefixes.
    """

    REDACTED = ("primary", "standby_update")

    remote: RemoteSettings | None = None
    chosen: RemoteSettings | None = None
    copy: RemoteSettings | None = None
    keys: Keys = Keys()
    primary: str = ""
    standby_update: bytes = b""
    deadlines: tuple[Deadline, ...] = ()


_MAX_SECRETS = 32 << 20  # bytes; the settings of each remote can fill a Juju secret
_ANY_TEXT = codec.Form(any_text=True, max_length=untrusted.MAX_BYTES, max_items=100_000)
_SECRETS = codec.Codec(Secrets, signing.FORMS, otherwise=_ANY_TEXT)


@functools.lru_cache(1)
def _parse_secrets(text: str) -> Secrets:
    try:
        return _SECRETS.read_json(text, _MAX_SECRETS)
    except RemoteError as error:
        raise ValueError(str(error)) from error


SECRETS = StateFile(
    state_file.CONFIG_DIR / "keeper-secrets.json",
    state_file.json_text(_parse_secrets, _SECRETS.to_json),
    default=Secrets(),
    mode=0o600,
    folder_mode=0o755,
    strict=True,
)


class UnitIdentity(msgspec.Struct, frozen=True):
    """This unit and its application in Juju.

    Attributes:
        unit: this unit's name, such as `etcd/0`.
        member: its member's name, such as `etcd-0`.
        application: the Juju application's name; "" if an earlier charm revision wrote the file.
        units: the number of Juju units.
        is_leader: this unit was the Juju leader in its last hook.
        charm_dir: the charm's directory, for triggering hooks.
    """

    unit: str
    member: str
    application: str = ""
    model: str = ""
    model_uuid: str = ""
    units: int = 0
    is_leader: bool = False
    charm_dir: str = ""


class Lineage(msgspec.Struct, frozen=True):
    """Where the cluster's data comes from.

    Attributes:
        generation: the committed generation number as of the last hook. It can lag behind the
            data, so backups are not labelled with it (see `backup.source.read_stamp`).
        token: that generation's `--initial-cluster-token`.
        highest_revision: the highest etcd revision at which a restored cluster has started so far.
        restored_from: see `Claimant.continues`.
        owner_wrote_at: see `Claimant`.
        takeover: the cluster has old members, so the keeper must not write to it or maintain it.
    """

    generation: int
    token: str
    highest_revision: int = 0
    restored_from: str = ""
    owner_wrote_at: int = 0
    takeover: bool = False


class MemberConnection(msgspec.Struct, frozen=True):
    """How to reach etcd.

    Attributes:
        endpoints: the client URLs of the units' members.
        local: the client URL of this unit's member.
        ca: path of the CA bundle that verifies servers.
        cert: path of the administrator's client certificate.
        key: path of its private key.
        ca_fingerprint: a fingerprint of the CAs in `ca`. The keeper reconnects when it changes.
    """

    endpoints: tuple[str, ...]
    local: str
    ca: str
    cert: str
    key: str
    ca_fingerprint: str = ""

    @property
    def tls(self) -> pem_files.TLSFiles:
        """The administrator's client certificate."""
        return pem_files.TLSFiles(*(pathlib.Path(path) for path in (self.ca, self.cert, self.key)))


class Storage(msgspec.Struct, frozen=True):
    """Where backups are stored, and which keys sign them.

    Attributes:
        folder: the cluster's folder on the remote.
        secrets: path of the file that has the remotes' settings and the signing keys.
        remote: the fingerprint of the remote's settings, or "" if there is no remote.
        copy: the fingerprint of the secondary remote's settings, or "" if there is none.
        keys: the fingerprint of the application's signing keys, or "" if there are none.
        unavailable_reason: why the operator's backup commands are rejected, or "". It does not
            affect the keeper.
    """

    folder: str
    secrets: str = str(SECRETS)
    remote: str = ""
    copy: str = ""
    keys: str = ""
    unavailable_reason: str = ""

    def read_secrets(self) -> Secrets:
        """Return the current secrets. Raise `RemoteError` if they cannot be read."""
        try:
            return SECRETS.at(pathlib.Path(self.secrets)).load()
        except (OSError, ValueError) as error:
            why = error.strerror if isinstance(error, OSError) else error
            message = f"{self.secrets} cannot be read: {why}"
            raise RemoteError(error_map.Kind.CONFIG, message) from error

    def _require[RecordT: msgspec.Struct](self, value: RecordT | None, name: str) -> RecordT:
        if not value:
            raise RemoteError(error_map.Kind.CONFIG, f"cannot read {name} in {self.secrets}")
        return value

    def root(self) -> rclone.Remote:
        """Return the root of the primary remote, which several clusters may share.

        Raises:
            RemoteError: there is no remote, or its settings cannot be read.
        """
        if not self.remote:
            raise RemoteError(error_map.Kind.CONFIG, NO_REMOTE)
        return rclone.Remote(self._require(self.read_secrets().remote, "the remote"))

    def copy_root(self) -> rclone.Remote | None:
        """Return the root of the secondary remote, or None if there is none.

        Raises:
            RemoteError: its settings cannot be read.
        """
        if not self.copy:
            return None
        return rclone.Remote(self._require(self.read_secrets().copy, "the secondary remote"))

    def signing_keys(self) -> Keys:
        """Return the application's signing keys, which are empty until it has some.

        Raises:
            RemoteError: the keys exist but cannot be read. Continuing would write unsigned
                backups.
        """
        if not self.keys:
            return Keys()
        return self._require(self.read_secrets().keys, "the backup signing keys")

    def catalog(self, remote: rclone.Remote, cache: pathlib.Path | None = None) -> Catalog:
        """Return the cluster's folder on a remote.

        Raises:
            RemoteError: as for `signing_keys`.
        """
        return Catalog(remote, self.folder, cache, self.signing_keys())


class BackupOptions(msgspec.Struct, frozen=True):
    """The options of scheduled backups and of the archive.

    Attributes:
        interval: seconds between backups, or 0 to disable them.
        retention: the `backup-retention` option.
        cron: cron expression for backups, in UTC, or "". With one, `interval` is the longest gap
            between two runs.
        verify_every: verify every nth backup, or none if this is 0.
        compact: omit the database's free pages from backups.
        archive_interval: seconds between segments of the change archive, or 0 to disable it.
        archive_retention: seconds for which recovery points are kept, or 0 for no limit.
        keeps_backups: an option that decides the retention is refused, so no backup expires.
    """

    interval: float
    retention: str
    cron: str = ""
    verify_every: int = 1
    compact: bool = False
    archive_interval: float = 0.0
    archive_retention: float = 0.0
    keeps_backups: bool = False


class SnapshotOptions(msgspec.Struct, frozen=True):
    """The options of local snapshots.

    Attributes:
        local_snapshot_interval: seconds between local snapshots, or 0 to disable them.
        local_snapshot_cron: as `BackupOptions.cron`.
        keeps_local_snapshots: their interval is refused, so none expires. They still give way on a
            full disk.
    """

    local_snapshot_interval: float = 0.0
    local_snapshot_cron: str = ""
    keeps_local_snapshots: bool = False


class Workspace(msgspec.Struct, frozen=True):
    """The disk and the memory for work on copies of the database.

    Attributes:
        workdir: where snapshots are staged and verified; on a disk with enough room.
        memory: the memory limit of a verification, in bytes.
    """

    workdir: str = "/var/lib/etcd-keeper/work"
    memory: int = DEFAULT_MEMORY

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


class Monitoring(msgspec.Struct, frozen=True):
    """How the keeper serves metrics, and the values that only the charm knows.

    Attributes:
        metrics_port: the port for metrics, or 0 to disable them.
        metrics_address: the address on which other machines can read the metrics, or "".
        tls_min_version: for the metrics server, `TLS1.2` or `TLS1.3`.
        certificates: when each of this unit's certificates expires, in seconds since the epoch.
        certificates_from: when each of those certificates becomes valid, in seconds since the
            epoch.
    """

    metrics_port: int = 0
    metrics_address: str = ""
    tls_min_version: str = "TLS1.2"
    certificates: dict[str, float] = msgspec.field(default_factory=dict[str, float])
    certificates_from: dict[str, float] = msgspec.field(default_factory=dict[str, float])


class Exported(msgspec.Struct, frozen=True):
    """What this application has exported for a standby.

    Attributes:
        export_fingerprint: that of a current export for a standby, or "" if none was ever made.
        export_sequence: the number of the newest update for a standby, or 0.
    """

    export_fingerprint: str = ""
    export_sequence: int = 0


class Config(msgspec.Struct, frozen=True):
    """The configuration of this unit's keeper. It contains no secrets.

    The fields of all parts are stored in one JSON object. A function that needs only one or two
    parts takes those.
    """

    identity: UnitIdentity
    lineage: Lineage
    connection: MemberConnection
    storage: Storage
    backups: BackupOptions
    snapshots: SnapshotOptions = SnapshotOptions()
    workspace: Workspace = Workspace()
    monitoring: Monitoring = Monitoring()
    standby: Exported = Exported()

    def to_json(self) -> str:
        """Return the text that a child process is given."""
        return _CONFIG.to_json(self)

    @classmethod
    def from_json(cls, text: str) -> Config:
        """Parse the output of `to_json`. Raise `ValueError` if it is malformed."""
        return _CONFIG.read_json(text)

    @property
    def claimant(self) -> Claimant:
        """This application's identity, for checking write access to the folder."""
        lineage = self.lineage
        backups = self.backups
        retention = RetentionOptions(backups.retention, backups.archive_retention)
        return Claimant(
            self.identity.application,
            self.identity.model,
            self.identity.model_uuid,
            token=lineage.token,
            continues=lineage.restored_from,
            owner_wrote_at=lineage.owner_wrote_at,
            generation=lineage.generation,
            retention=None if backups.keeps_backups else retention,
            backups_off=backups.interval <= 0,
        )

    @property
    def off(self) -> bool:
        """Whether scheduled backups are disabled."""
        return not self.storage.remote or self.backups.interval <= 0

    def takes_local_snapshots(self, folder: FolderStatus) -> bool:
        """Return whether local snapshots are enabled, and no remote gets the backups instead."""
        is_unsaved = not self.storage.remote or folder.write_denial
        return bool(self.snapshots.local_snapshot_interval and is_unsaved)


class KnownPeers(msgspec.Struct, frozen=True):
    """The current and former members, which the keeper asks whether the cluster was restored.

    Attributes:
        home: the unit's directory on the machine. Juju deletes it when the unit is removed.
        root: the data root.
        members: the other members as last confirmed by a quorum, from peer URL to unit name.
        former: all other members ever seen, in the same form, newest last.
    """

    home: str
    root: str
    members: dict[str, str]
    former: dict[str, str]

    @property
    def peers(self) -> dict[str, str]:
        """Current and former members, from peer URL to unit name."""
        return {**self.former, **self.members}


class Inputs(msgspec.Struct, frozen=True):
    """The keeper's settings and instructions, as the last hook wrote them.

    Attributes:
        mode: the application's mode. It has no default, so that the `keeper.json` of release 1.3
            is not taken for this record.
        optional_config: None until the unit has data, or is a standby.
        maintenance: the options of automatic maintenance. By default, it does nothing.
        hold: the operation that maintenance and local snapshots must wait for.
        scrapers: the certificates that may read the metrics from another machine, as PEM.
        auth_recorded: the peer relation records that authentication is enabled. Only the Juju
            leader keeps this current.
        checked_remote: the fingerprint of the remote that last passed a write, read and delete.
        useless_remote: the fingerprint and the folder of a new remote that failed that test, and
            has no backups that could be read. Commands then use the previous remote.
        awaits_remote: a remote is configured, but cannot be used, and there is no previous one.
    """

    mode: Mode
    role: RoleRecord = RoleRecord()
    optional_config: Config | None = None
    maintenance: Options = Options(auto_defrag=False, recover_nospace=False)
    hold: Hold = Hold.NONE
    peers: KnownPeers | None = None
    scrapers: str = ""
    auth_recorded: bool = False
    checked_remote: str = ""
    useless_remote: str = ""
    awaits_remote: bool = False

    @property
    def config(self) -> Config:
        """The keeper's configuration. Raise `errors.BackupError` if there is none yet."""
        if self.optional_config is None:
            raise errors.BackupError(
                f"no backups are configured on this unit: {INPUTS} has no configuration"
            )
        return self.optional_config


FORMS = {
    # An external CA may be valid from the year 1.
    "certificates": codec.Form(minimum=-1e12),
    "certificates_from": codec.Form(minimum=-1e12),
    "unavailable_reason": codec.Form(sanitize=True),
    # Member names are untrusted: any client that can add a member can choose them.
    "members": codec.Form(sanitize=True),
    "former": codec.Form(sanitize=True, max_items=10_000),
    "scrapers": _ANY_TEXT,
}
"""The bounds of the fields of `Inputs`, and of the records in it."""
_CONFIG = codec.Codec(Config, FORMS, flat=True)
_INPUTS = codec.Codec(Inputs, FORMS, without=("optional_config",))


@functools.lru_cache(1)  # The keeper's tasks read the same text several times a second.
def _parse_inputs(text: str) -> Inputs:
    try:
        stored = untrusted.json_object(text)
        config = None if stored.get("config") is None else _CONFIG.read(stored["config"])
        return _INPUTS.read(stored, optional_config=config)
    except InputError as error:
        raise ValueError(f"the configuration of etcd-keeper is invalid: {error}") from error


def _render_inputs(inputs: Inputs) -> str:
    config = inputs.optional_config and _CONFIG.to_object(inputs.optional_config)
    # Do not sort the keys, because `KnownPeers.former` is in order of age.
    return json.dumps({"config": config, **_INPUTS.to_object(inputs)}, indent=1) + "\n"


INPUTS = StateFile(
    state_file.CONFIG_DIR / "keeper.json",
    state_file.json_text(_parse_inputs, _render_inputs),
    default=Inputs(Mode()),
    folder_mode=0o755,
    strict=True,
)


def list_old_paths() -> list[pathlib.Path]:
    """Return the other files in which releases up to 1.3 kept the inputs and the secrets."""
    names = (
        *("remote.json", "remote-chosen.json", "remote-copy.json", "backup-keys.json"),
        *("standby.json", "standby-update.bin", "deadlines.json"),
        *("mode.json", "maintenance.json", "fence.json", "scrapers.pem"),
    )
    return [INPUTS.path.with_name(name) for name in names]


def read_config() -> Config | None:
    """Return the keeper's configuration, or None if there is none."""
    return INPUTS.read().optional_config


def update[RecordT: msgspec.Struct](file: StateFile[RecordT, RecordT], **changes: Any) -> None:
    """Replace some fields of `INPUTS` or `SECRETS`. A damaged file loses its other fields.

    Raises:
        errors.UnreadableError: the file cannot be read now, so it was left unchanged.
        OSError: it cannot be written.
    """
    file.write(structs.replace(file.read(), **changes))


def is_reload_overdue(now: float) -> bool:
    """Return whether a running keeper must have read the current configuration by now.

    Raises:
        OSError: there is no configuration.
    """
    return now - INPUTS.path.stat().st_mtime > _RELOAD_TIMEOUT


def unresponsive_message(now: float) -> str:
    """Return a message if backups are configured but the keeper reports nothing, or else "".

    Without this check, a keeper that never started, or whose status file is unreadable, would look
    the same as backups that are turned off.
    """
    config = read_config()
    if config and not config.off and keeper_status.FILE.read().scheduler.role == "off":
        why = "etcd-keeper is not reporting. Run `journalctl -u etcd-keeper` on this unit"
        return f"Backups are not taken: {why}" if is_reload_overdue(now) else ""
    return ""
