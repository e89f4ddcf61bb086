"""The two marker files of a data directory.

The stamp says which cluster generation the data belongs to. The fence file prevents etcd from
starting on the data.
"""

from __future__ import annotations

import pathlib

import msgspec

import errors
from cluster.model.generation import Generation
from cluster.model.view import Fenced
from etcd.datadir import inspection
from machine import codec, files, state_file
from machine.state_file import Durability, StateFile

UNKNOWN = "unknown"
"""Stands for the IDs of data whose stamp was lost without a copy. It matches no data."""


class Stamp(msgspec.Struct, frozen=True):
    """The contents of `stamp.json`: the cluster generation and member that data belongs to.

    A bootstrap, a restore or a recovery starts a new generation of the cluster.

    Attributes:
        token: the generation's token, which is etcd's `initial-cluster-token`.
        generation: the generation's number.
        cluster_id: etcd's cluster ID, or None until it is known.
        member: the name of the member that the data was created for.
        deployment: identifies the application that counted `generation`. It is "" in the stamps
            of earlier charm revisions.
        first_revision: the revision at which a restore or a recovery started the data, or 0.
        wal_metadata: the member ID and the cluster ID as the WAL encodes them, in hexadecimal, or
            "" until they are known. In this form, `check-data.sh` can find them at boot.
    """

    token: str
    generation: int
    cluster_id: int | None
    member: str = ""
    deployment: str = ""
    first_revision: int = 0
    wal_metadata: str = ""

    @classmethod
    def of(cls, record: Generation, member: str, deployment: str) -> Stamp:
        """Return the stamp for a member's new data of a generation."""
        first_revision = record.detail.first_revision
        return cls(record.token, record.number, None, member, deployment, first_revision)

    def describe_foreign(self, data_dir: pathlib.Path) -> str:
        """Return why the data in `data_dir` is not the data that was stamped, or ""."""
        if self.wal_metadata == UNKNOWN:
            return "its stamp.json was lost, so its cluster is unknown"
        found = inspection.read_wal_metadata(data_dir)
        if found and self.wal_metadata and found != self.wal_metadata:
            return "it was replaced by hand, as with `etcdutl snapshot restore`"
        return ""


class FenceRecord(msgspec.Struct, frozen=True):
    """The contents of the fence file, which says why etcd must no longer run on a data directory.

    Attributes:
        number: the number of the cluster generation that replaces the data, or 0 if the unit was
            removed.
        where: the peer URL of a member of that generation, or "".
        at: when the fence file was written, in UTC and ISO 8601.
    """

    number: int
    where: str
    at: str

    @property
    def order(self) -> str:
        """The label of the promotion order that this fence obeys, or "" for any other fence."""
        return f"{self.where} at {self.at}" if self.where.startswith(Fenced.STANDBY) else ""


STAMP_FILE = StateFile(
    state_file.DATA_DIR / "current/stamp.json",
    state_file.record(codec.Codec(Stamp)),
    default=None,
    mode=0o600,
    untrusted=True,
)
FENCE_FILE = StateFile(
    state_file.DATA_DIR / "current/fenced",
    state_file.record(codec.Codec(FenceRecord)),
    default=None,
    durability=Durability.IN_PLACE,
)


def read_stamp(folder: pathlib.Path) -> Stamp:
    """Return the stamp of the data in `folder`.

    Raises:
        errors.DataError: the stamp is missing or malformed.
        errors.UnreadableError: the stamp is temporarily unreadable, so the data must be kept.
    """
    file = STAMP_FILE.inside(folder)
    try:
        return file.load()
    except (OSError, ValueError) as error:
        if isinstance(error, OSError) and error.errno not in files.NO_FILE:
            raise errors.UnreadableError(
                f"Cannot read {file}: {error.strerror}. The data is unchanged"
            ) from error
        raise errors.DataError(
            f"the data in {folder} has no valid stamp.json, the file that says which cluster it "
            "belongs to. The data is unchanged. The next hook writes that file again, if the disk "
            "is writable and has space"
        ) from error
