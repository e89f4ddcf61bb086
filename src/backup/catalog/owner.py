"""The records in a folder of backups that are about its owner, and not about one backup."""

from __future__ import annotations

import contextlib
import math
import re

import msgspec

from backup.catalog import manifest
from backup.catalog.signing import Keys
from machine import codec
from values import lengths

FILE = "owner.json"
# A separate file, because some stores overwrite in place. An interrupted heartbeat must not
# damage the owner's record, which would stop the backups.
HEARTBEAT_FILE = "heartbeat.json"
DELETIONS_FILE = "deleted.json"
MOVE_FILE = "moved.json"
_HEARTBEAT_NAME = re.compile(r"heartbeat-([0-9]{1,10})-([0-9]{1,6})")
_DELETIONS_KIND = "deletions"  # the document kind in the signature
_MAX_DELETIONS = 200
FOLDER_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9][A-Za-z0-9._-]*)*")
FOLDER_NAME_RULE = (
    "Use letters, digits, '.', '_' and '-', with '/' between names, and start each name with a "
    "letter or digit"
)


class RetentionOptions(msgspec.Struct, frozen=True):
    """`backup-retention`, and `archive-retention` in seconds. The defaults keep everything."""

    backups: str = ""
    archive: float = 0.0


class EarlierCluster(msgspec.Struct, frozen=True):
    """What retention must know about one of `FolderOwner.clusters`.

    Attributes:
        id: its hexadecimal ID.
        replaced_at: the Unix time at which the owner first recorded a later cluster.
        backups: the `backup-retention` that was inherited with it, or None.
        archive: likewise, the `archive-retention`.
    """

    id: str
    replaced_at: float = 0.0
    backups: str | None = None
    archive: float | None = None


class FolderOwner(msgspec.Struct, frozen=True):
    """The application that may write to a folder.

    `cluster_id` is hexadecimal, and `token` is the cluster's `--initial-cluster-token`.
    `clusters` has the IDs of the other clusters whose backups the owner may delete: its earlier
    generations, and those that it inherited or took over. It is empty before release 1.3.

    `retention` is the owner's, or None if it is unknown, as before release 2.0. For that and for
    `earlier`, see `backup.catalog.write_access`.
    """

    application: str
    model: str
    model_uuid: str
    cluster_id: str
    token: str
    clusters: tuple[str, ...] = ()
    retention: RetentionOptions | None = None
    earlier: tuple[EarlierCluster, ...] = ()

    def to_json(self) -> str:
        """Return the document as it is stored on the remote."""
        return manifest.dump_document(_OWNER.to_object(self))

    @classmethod
    def from_json(cls, text: str) -> FolderOwner:
        """Parse the document. Raise `ValueError` if it is malformed or has an unknown format."""
        return _OWNER.read(manifest.load_document(text))

    @property
    def identity(self) -> tuple[str, ...]:
        """The fields that name the application and its running cluster."""
        return self.application, self.model, self.model_uuid, self.cluster_id, self.token

    @property
    def description(self) -> str:
        """The application and its model, for messages."""
        return f"application {self.application} of model {self.model} ({self.model_uuid[:8]})"


class Heartbeat(msgspec.Struct, frozen=True):
    """A sign that the folder's owner was running.

    Attributes:
        at: the Unix time at which the owner wrote it, or 0 if there is no heartbeat.
        period: the seconds after which the owner writes the next heartbeat, or 0 if unknown.
    """

    at: float = 0.0
    period: float = 0.0

    @property
    def name(self) -> str:
        """Its name on a store that forbids overwriting. Nothing there needs to be downloaded."""
        return f"heartbeat-{int(self.at)}-{math.ceil(self.period)}"

    @classmethod
    def from_name(cls, name: str) -> Heartbeat | None:
        """Return the heartbeat that an object is, or None if it is something else."""
        match = _HEARTBEAT_NAME.fullmatch(name)
        return cls(float(match[1]), float(match[2])) if match else None

    def to_json(self) -> str:
        """Return the content of `HEARTBEAT_FILE`."""
        return manifest.dump_document(_HEARTBEAT.to_object(self))

    @classmethod
    def from_json(cls, text: str, stored_at: float) -> Heartbeat:
        """Parse `HEARTBEAT_FILE`. If it is damaged, use `stored_at`, the time of its upload."""
        try:
            return _HEARTBEAT.read(manifest.load_document(text))
        except ValueError:
            return cls(stored_at)


class Move(msgspec.Struct, frozen=True):
    """Says where the backups of a folder that was left continue.

    Attributes:
        at: the Unix time at which the folder was left.
        folder: the new folder.
        remote: the new remote's location, or "" if it is the same remote.
        place: the `FolderMemory.place` of the new folder.
    """

    at: float
    folder: str
    remote: str = ""
    place: str = ""

    @property
    def description(self) -> str:
        """When the folder was left, and for where, for messages."""
        remote = f" of the remote {self.remote}" if self.remote else ""
        return (
            f"this folder was left at {manifest.format_time(self.at)}, and the backups continue "
            f"in the folder {self.folder}{remote}"
        )

    def advise(self, application: str) -> str:
        """Return `description`, and how an application can follow the backups."""
        command = f"`juju config {application} cluster-name={self.folder}`"
        first = "configure that remote, and " if self.remote else ""
        return f"{self.description}. To use those, {first}run {command}"

    def to_json(self) -> str:
        """Return the document as it is stored on the remote."""
        return manifest.dump_document(_MOVE.to_object(self))

    @classmethod
    def from_json(cls, text: str) -> Move:
        """Parse the document. Raise `ValueError` if it is malformed or has an unknown format."""
        return _MOVE.read(manifest.load_document(text))


class Deletions(msgspec.Struct, frozen=True):
    """The losses of backups that the operator intended. See `backup.continuity.vanished`.

    Attributes:
        ids: the last backups that `delete-backup` deleted.
        accepted_at: the Unix time at which the operator accepted all losses so far, or 0.
    """

    ids: tuple[str, ...] = ()
    accepted_at: float = 0.0

    def with_id(self, backup_id: str) -> Deletions:
        """Return this record with one more deleted backup."""
        return Deletions((*self.ids, backup_id)[-_MAX_DELETIONS:], self.accepted_at)

    def to_json(self, keys: Keys, now: float) -> str:
        """Return the signed document as it is stored on the remote."""
        values = {"format": manifest.FORMAT, **_DELETIONS.to_object(self)}
        return manifest.dump_document(keys.sign(_DELETIONS_KIND, values, now))

    @classmethod
    def from_json(cls, text: str, keys: Keys | None) -> Deletions:
        """Parse the document. It counts as empty if it is malformed, or `keys` did not sign it."""
        with contextlib.suppress(ValueError):
            values = manifest.load_document(text)
            if not keys or keys.verify(_DELETIONS_KIND, values):
                return _DELETIONS.read(values)
        return cls()


_DELETIONS = codec.Codec(
    Deletions,
    {"accepted_at": codec.Form(maximum=manifest.MAX_TIMESTAMP)},
    otherwise=codec.Form(max_items=_MAX_DELETIONS),
)
_MOVE = codec.Codec(
    Move,
    {
        "at": codec.Form(maximum=manifest.MAX_TIMESTAMP),
        "folder": codec.Form(FOLDER_NAME),
        "remote": codec.Form(sanitize=True, max_length=256),
    },
)
_HEARTBEAT = codec.Codec(Heartbeat, otherwise=codec.Form(maximum=manifest.MAX_TIMESTAMP))
_OWNER = codec.Codec(
    FolderOwner,
    {
        "id": codec.Form(re.compile("[0-9a-f]{1,16}")),
        "backups": codec.Form(sanitize=True, max_length=lengths.VALUE),
    },
    otherwise=codec.Form(max_length=256, max_items=10_000),
)
