"""The root of all errors whose text an operator reads, and what can go wrong with etcd."""

from __future__ import annotations


class Error(Exception):
    """What an action or `etcd-admin` answers with; `str()` of it is one sentence."""


class EtcdError(Error):
    """Something is wrong with etcd, its data or its machine."""


class UnfinishedError(EtcdError):
    """No answer says what became of the request.

    Attributes:
        sent: it may have reached etcd, so it may have been applied, or may yet be.
    """

    def __init__(self, sentence: str, sent: bool = False) -> None:
        super().__init__(sentence)
        self.sent = sent


class UnreachableError(UnfinishedError):
    """No endpoint answered in time."""


class NoQuorumError(UnfinishedError):
    """An endpoint answered, but the cluster has no leader or cannot commit."""


class RefusedError(EtcdError):
    """The cluster answered, and said no.

    Attributes:
        reason: etcd's own words.
    """

    def __init__(self, sentence: str, reason: str = "") -> None:
        super().__init__(sentence)
        self.reason = reason or sentence


class UnhealthyError(RefusedError):
    """The strict reconfiguration check: a member is down, or changes follow too fast (5 s)."""


class NotInSyncError(RefusedError):
    """A learner is not yet in sync with the leader."""


class NoSuchMemberError(RefusedError):
    """The cluster has no member of this ID."""


class LearnerError(RefusedError):
    """The endpoint is a learner, which does not serve this request."""


class CompactedError(RefusedError):
    """The revision asked for was compacted."""


class NoSpaceError(RefusedError):
    """The database reached its quota: etcd refuses writes."""


class CorruptError(RefusedError):
    """A CORRUPT alarm is armed: etcd refuses requests."""


class ToolError(EtcdError):
    """A program (`etcdutl`, `etcdctl`, `systemctl`, ...) failed.

    Attributes:
        output: what it printed, for the log.
    """

    def __init__(self, sentence: str, output: str = "") -> None:
        super().__init__(sentence)
        self.output = output


class DataError(EtcdError):
    """A data directory cannot be used as asked."""


class UnreadableError(EtcdError):
    """A disk or the machine does not let data be read now, which says nothing of the data."""


class SnapshotError(EtcdError):
    """A snapshot file cannot be taken, verified or restored."""


class ForeignFileError(SnapshotError):
    """The file is not a snapshot of etcd's v3 store."""


class BadHashError(SnapshotError):
    """The file's content does not match its hash, or it has none."""


class TargetError(SnapshotError):
    """The directory to restore into cannot be used."""


class ArchiveError(EtcdError):
    """Recorded changes cannot be used."""


class GapError(ArchiveError):
    """Revisions are missing between recorded changes, or one of them is not whole."""


class OptionsError(EtcdError):
    """etcd cannot start with the options it is to have; those of before stay in use."""


class InstallError(EtcdError):
    """etcd cannot be installed from what was given; nothing was changed."""
