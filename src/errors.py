"""The base class of all errors that an operator reads, and the errors that concern etcd."""

from __future__ import annotations


class Error(Exception):
    """An error whose `str()` is shown to the operator by an action, a status or `etcd-admin`."""


class EtcdError(Error):
    """Something is wrong with etcd, its data or its machine."""


class UnfinishedError(EtcdError):
    """The outcome of a request is unknown.

    Attributes:
        sent: the request may have reached etcd, so it may have been applied, or may still be.
    """

    def __init__(self, message: str, sent: bool = False) -> None:
        super().__init__(message)
        self.sent = sent


class UnreachableError(UnfinishedError):
    """No endpoint responded in time."""


class OtherClusterError(UnreachableError):
    """An endpoint belongs to another cluster, so the request was not sent to it."""


class NoQuorumError(UnfinishedError):
    """An endpoint responded, but the cluster has no leader or cannot commit."""


class RefusedError(EtcdError):
    """The cluster rejected the request. `reason` is etcd's own message."""

    def __init__(self, message: str, reason: str = "") -> None:
        super().__init__(message)
        self.reason = reason or message


class UnhealthyError(RefusedError):
    """etcd rejected a membership change: a member is down, or has been connected for under 5 s."""


class TooManyLearnersError(RefusedError):
    """etcd accepts no further learner until the current learner is promoted or removed."""


class NotInSyncError(RefusedError):
    """A learner is not yet in sync with the leader."""


class NoSuchMemberError(RefusedError):
    """The cluster has no member with this ID."""


class LearnerError(RefusedError):
    """The endpoint is a learner, which does not serve this request."""


class CompactedError(RefusedError):
    """The requested revision was compacted."""


class NoSpaceError(RefusedError):
    """The database has reached its quota, so etcd rejects writes."""


class CorruptError(RefusedError):
    """A CORRUPT alarm is active, so etcd rejects requests."""


class ToolError(EtcdError):
    """A program, such as `etcdutl` or `systemctl`, failed. Its `output` is for the log."""

    def __init__(self, message: str, output: str = "") -> None:
        super().__init__(message)
        self.output = output


class DataError(EtcdError):
    """A data directory cannot be used for the requested operation."""


class UnreadableError(EtcdError):
    """A fault of the disk or the machine prevents reading now. The data itself may be intact."""


class SnapshotError(EtcdError):
    """A snapshot file cannot be taken, verified or restored."""


class ForeignFileError(SnapshotError):
    """The file is not a snapshot of etcd's v3 store."""


class BadHashError(SnapshotError):
    """The file's hash is missing or does not match its content."""


class TargetError(SnapshotError):
    """The directory to restore into cannot be used."""


class ArchiveError(EtcdError):
    """Archived changes cannot be used."""


class GapError(ArchiveError):
    """The archived changes skip a revision, or contain an incomplete one."""


class OptionsError(EtcdError):
    """etcd cannot start with the new options. The previous options stay in use."""


class SettingError(OptionsError):
    """An etcd release cannot use one of the `extra-settings`."""


class InstallError(EtcdError):
    """etcd cannot be installed from the given package or resource. Nothing was changed."""


class BackupError(Error):
    """An operation on the backups was rejected, and nothing was changed."""
