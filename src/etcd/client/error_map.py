"""Translate gRPC statuses and connection failures into the charm's exceptions."""

from __future__ import annotations

import re
from collections.abc import Sequence

import errors

# Each entry has a part of etcd's error text (rpctypes/error.go, 3.4 to 3.7), the exception to
# raise for that error, and the exception's message.
_REJECTIONS: tuple[tuple[str, type[errors.RefusedError], str], ...] = (
    ("unhealthy cluster", errors.UnhealthyError,
     "etcd rejected the membership change: a member is down, or the last change was under "
     "5 s ago"),
    ("not enough started members", errors.UnhealthyError,
     "etcd rejected the membership change: too few started members would remain for quorum"),
    ("in sync with leader", errors.NotInSyncError,
     "the learner is not yet in sync with the leader"),
    ("too many learner", errors.TooManyLearnersError, "the cluster already has a learner"),
    ("Peer URLs already exists", errors.RefusedError,
     "another member is already registered with this peer URL"),
    ("member not found", errors.NoSuchMemberError, "the cluster has no such member"),
    ("not supported for learner", errors.LearnerError, "a learner cannot serve this request"),
    ("permission denied", errors.RefusedError,
     "authentication is enabled, and this client lacks permission for the request"),
    ("user name is empty", errors.RefusedError,
     "authentication is enabled, and this client has no user name"),
    ("invalid auth token", errors.RefusedError,
     "authentication is enabled, and this client's token is invalid"),
    ("database space exceeded", errors.NoSpaceError,
     "the database has reached its quota. Run `juju status` to see whether the charm can free "
     "space"),
    ("corrupt cluster", errors.CorruptError,
     "etcd rejects requests because a CORRUPT alarm is active"),
    ("has been compacted", errors.CompactedError, "the revision has been compacted"),
)  # fmt: skip

# etcd's error texts when it runs but cannot reach consensus. The flag says whether etcd may still
# apply the request.
_NO_QUORUM = (
    ("no leader", False),
    ("leader changed", True),
    ("request timed out", True),
    ("server stopped", True),
    ("not leader", False),
    ("leader transfer", True),
    ("timed out", True),
)

# Each entry has a part of an error text from gRPC or Python's sockets, and the message to report.
_CONNECTION_FAILURES = (
    ("Connection refused", "connection refused"),
    ("No route to host", "no route to host"),
    ("Network is unreachable", "network is unreachable"),
    ("Hostname Verification", "its certificate is for a different name"),
    ("certificate has expired", "its certificate or its CA has expired"),
    ("CERTIFICATE_VERIFY_FAILED", "its certificate is not trusted"),
    ("BAD_CERTIFICATE", "it does not trust this unit's client certificate"),
    ("CERTIFICATE_REQUIRED", "it requires a client certificate"),
    ("UNKNOWN_CA", "it does not trust this unit's client certificate"),
    ("WRONG_VERSION_NUMBER", "it does not use TLS"),
    ("andshake", "the TLS handshake failed"),
    ("DNS resolution failed", "its name cannot be resolved"),
    ("imeout", "the connection timed out"),
)


def translate(endpoint: str, code: str, details: str, timeout: float) -> errors.EtcdError:
    """Return the exception for a gRPC status.

    `code` is a name such as `UNAVAILABLE`, and `details` is the message from etcd or from gRPC.
    `timeout` is the request's, in seconds.
    """
    from_etcd = "etcdserver:" in details or details.startswith("rpc error")
    reason = details.replace("etcdserver: ", "").strip() or "no reason given"
    for text, kind, message in _REJECTIONS:
        if text in details:
            return kind(message, details)
    for text, sent in _NO_QUORUM if from_etcd else ():
        if text in details:
            return errors.NoQuorumError(
                f"etcd at {endpoint} is running, but its cluster has no quorum ({reason})", sent
            )
    # gRPC passes the deadline to etcd. If etcd notices it first, it reports Go's context error,
    # and etcd 3.4 and 3.5 give that the code UNKNOWN.
    if code == "DEADLINE_EXCEEDED" or details == "context deadline exceeded":
        return errors.UnreachableError(
            f"{endpoint} did not respond within {timeout:.1f} s", sent=True
        )
    interrupted = details == "context canceled" or "RST_STREAM" in details
    if interrupted or (code in ("UNAVAILABLE", "CANCELLED") and not from_etcd):
        reason, sent = _connection_failure(details)
        return errors.UnreachableError(f"{endpoint} cannot be reached: {reason}", sent)
    return errors.RefusedError(f"etcd at {endpoint} rejected the request: {reason}", details)


def _connection_failure(details: str) -> tuple[str, bool]:
    """Return why a connection failed, and whether the request may have been sent before that."""
    sent = not re.search(
        "failed to connect|^connect: |DNS resolution failed", details, re.IGNORECASE
    )
    for text, reason in _CONNECTION_FAILURES:
        if text in details:
            return reason, sent
    if "failed to connect" in details:
        return "connection failed", False
    return re.sub(r"\s+", " ", details)[:200] or "connection lost", True


def combine(failures: Sequence[errors.EtcdError], sent: bool) -> errors.EtcdError:
    """Return the most informative exception for a request that no endpoint could serve.

    Args:
        failures: the latest failure of each endpoint.
        sent: whether any attempt so far may have been applied.
    """
    if not failures:
        return errors.UnreachableError("the request timed out before it could be sent", sent)
    for failure in failures:
        if isinstance(failure, errors.NoQuorumError):
            failure.sent = sent
            return failure
    for failure in failures:
        if isinstance(failure, errors.LearnerError):
            return failure
    if len(failures) == 1:
        return errors.UnreachableError(str(failures[0]), sent)
    reasons = "; ".join(str(failure) for failure in failures)
    return errors.UnreachableError(f"no etcd endpoint responded: {reasons}", sent)
