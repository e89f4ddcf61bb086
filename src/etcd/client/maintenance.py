"""What etcd's Maintenance service answers, and its like: status, alarms, upkeep, snapshots."""

from __future__ import annotations

import concurrent.futures
import re
import time
from typing import TYPE_CHECKING, Any

import errors
from cluster.model.view import Alarm
from etcd import protowire
from etcd.client import grpc_channel, responses, snapshot_stream, transport
from etcd.client.kv import Keys
from machine import files, untrusted
from machine.untrusted import OutsideError

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Mapping, Sequence

    from etcd.client.watch_stream import Stream

_ARM, _DISARM = 1, 2  # AlarmRequest.AlarmAction
_AUTH_REVISION = re.compile(r"^etcd_debugging_auth_revision (\d+(?:\.\d+e\+\d\d)?)$", re.MULTILINE)


class Maintenance(Keys):
    """The floor of `client.Client` that knows endpoints, and no members."""

    # Status and health

    def status(
        self, endpoint: str | None = None, timeout: float | None = None
    ) -> responses.EndpointStatus:
        """Status of one endpoint, by default of the first that answers."""

        def ask(chosen: str, limit: float) -> responses.EndpointStatus:
            began = time.monotonic()
            facts = self._look(chosen, "status", limit)
            return responses.status(chosen, facts, time.monotonic() - began)

        limit = self.timeout if timeout is None else timeout
        return (
            self._failover(ask, limit)
            if endpoint is None
            else ask(transport.normal(endpoint), limit)
        )

    def statuses(
        self, endpoints: Sequence[str] | None = None, timeout: float | None = None
    ) -> tuple[responses.Probe, ...]:
        """Ask endpoints for their status, all at once.

        Args:
            endpoints: by default all of this client's.
            timeout: seconds for all of them together.
        """
        targets = (
            self.endpoints if endpoints is None else tuple(transport.normal(e) for e in endpoints)
        )
        limit = self.timeout if timeout is None else timeout
        if not targets:
            return ()

        def probe(target: str) -> responses.Probe:
            try:
                return responses.Probe(target, self.status(target, limit))
            except errors.EtcdError as error:
                return responses.Probe(target, None, str(error))

        with concurrent.futures.ThreadPoolExecutor(min(len(targets), 16)) as pool:
            return tuple(pool.map(probe, targets))

    def health(self, endpoint: str | None = None) -> float:
        """Seconds that one linearizable read takes.

        Raises:
            errors.EtcdError: it cannot be done: no quorum, or a CORRUPT alarm.
        """
        began = time.monotonic()
        if endpoint is None:
            self._failover(lambda chosen, timeout: self._look(chosen, "read", timeout))
        else:
            self._look(transport.normal(endpoint), "read", self.timeout)
        return time.monotonic() - began

    def read_revisions(self, endpoints: Mapping[int, str], timeout: float) -> dict[int, int]:
        """Do a linearizable read on several members at once, and return their revisions.

        Args:
            endpoints: client URLs by member ID.
            timeout: seconds. A member that serves no read by then is left out of the result.
        """
        if not endpoints:
            return {}
        with concurrent.futures.ThreadPoolExecutor(min(len(endpoints), 16)) as pool:
            reads = {
                member_id: pool.submit(self._read_revision, member_id, endpoint, timeout)
                for member_id, endpoint in endpoints.items()
            }
        return {member_id: read.result() for member_id, read in reads.items() if read.result()}

    def _read_revision(self, member_id: int, endpoint: str, timeout: float) -> int:
        """Return a member's revision after a linearizable read, or 0 if the read fails."""
        endpoint, until = transport.normal(endpoint), time.monotonic() + timeout
        while (left := until - time.monotonic()) > 0:
            try:
                header = self._read_header(endpoint, left)
            except errors.NoQuorumError:  # noqa: PERF203 - an election may end within the timeout
                time.sleep(0.1)
            except errors.EtcdError:
                break
            else:
                return int(header["revision"]) if int(header["member_id"]) == member_id else 0
        return 0

    def _read_header(self, endpoint: str, timeout: float) -> dict[str, Any]:
        try:
            return self._look(endpoint, "read", timeout)["header"]
        except errors.LearnerError:
            raise
        except errors.RefusedError:
            # etcd checks permissions and alarms after it has caught up with the leader.
            return self._look(endpoint, "status", timeout)["header"]

    def avoid(self, endpoint: str) -> None:
        """Try another endpoint before this one."""
        others = (each for each in self.endpoints if each != transport.normal(endpoint))
        self._preferred = next(others, self._preferred)

    def metrics(self, endpoint: str) -> str:
        """One endpoint's metrics, as Prometheus reads them."""
        return self._page(transport.normal(endpoint), "/metrics", self.timeout)

    def cluster_version(self) -> str:
        """The version that all members can do, `3.5.0`: a minor version that rises with the last.

        "" while the members have not agreed upon one.
        """

        def ask(endpoint: str, timeout: float) -> str:
            try:
                told = untrusted.json_object(self._page(endpoint, "/version", timeout))
            except OutsideError as error:
                raise errors.UnreachableError(f"{endpoint} does not tell versions") from error
            return str(told.get("etcdcluster", ""))

        version = self._failover(ask)
        return version if version[:1].isdigit() else ""

    def alarms(self) -> tuple[Alarm, ...]:
        """All armed alarms."""
        return responses.alarms(self._failover(lambda e, t: self._look(e, "alarms", t)))

    def disarm(self, alarm: Alarm | None = None) -> int:
        """Disarm one alarm, or all; answers how many were armed."""
        targets = self.alarms() if alarm is None else (alarm,)
        for target in targets:
            self._set_alarm(target, _DISARM)
        return len(targets)

    def arm(self, alarm: Alarm) -> None:
        """Arm an alarm: from now on nobody can write (CORRUPT) or write more (NOSPACE)."""
        self._set_alarm(alarm, _ARM)

    def _set_alarm(self, alarm: Alarm, action: int) -> None:
        kinds = {"NOSPACE": 1, "CORRUPT": 2}
        request = grpc_channel.messages().AlarmRequest(
            action=action, memberID=alarm.member_id, alarm=kinds[alarm.kind]
        )
        self._call("maintenancestub", "Alarm", request)

    def downgrade(self, action: int, version: str = "") -> None:
        """Begin to work as an earlier minor version, `3.5.0`, or no more, see `etcd.downgrade`."""
        request = bytes((8, action, 18, len(version))) + version.encode()  # DowngradeRequest
        self._call("", "Downgrade", request)

    # Upkeep

    def defragment(self, endpoint: str, timeout: float = 600.0) -> None:
        """Defragment one member, which answers nobody meanwhile; a timeout does not stop it."""
        request = grpc_channel.messages().DefragmentRequest()
        self._send(transport.normal(endpoint), "maintenancestub", "Defragment", request, timeout)

    def compact(self, revision: int, physical: bool = False, timeout: float = 600.0) -> None:
        """Forget revisions below `revision`; `physical` waits until they are off the disk."""
        request = grpc_channel.messages().CompactionRequest(revision=revision, physical=physical)
        sent = False

        def ask(endpoint: str, limit: float) -> None:
            nonlocal sent
            try:
                self._send(endpoint, "kvstub", "Compact", request, limit, grpc_channel.HAS_LEADER)
            except errors.UnfinishedError as error:
                sent = sent or error.sent
                raise
            except errors.CompactedError:
                if not sent:  # else by this very request, whose answer took too long
                    raise

        self._failover(ask, timeout)

    def hash_kv(self, endpoint: str, revision: int = 0, timeout: float = 60.0) -> responses.HashKV:
        """Hash of one member's keys up to `revision` (0: its newest); its writes wait for it.

        Raises:
            errors.CompactedError: the store's history begins later.
        """

        def ask(at: int) -> responses.HashKV:
            request = grpc_channel.messages().HashKVRequest(revision=at)
            response = self._send(
                transport.normal(endpoint), "maintenancestub", "HashKV", request, timeout
            )
            at = at or int(response.header.revision)
            return responses.HashKV(int(response.hash), int(response.compact_revision), at)

        try:
            return ask(revision)
        except errors.CompactedError:
            newest = ask(0)  # etcd 3.4 refuses also the revision that it compacted itself
            if newest.revision != revision:
                raise
            return newest

    def revision(self) -> int:
        """The store's revision, by a linearizable read."""
        facts = self._failover(lambda e, t: self._look(e, "read", t))
        return int(facts["header"].get("revision", 0))

    def auth_enabled(self) -> bool:
        """Return whether authentication is enabled."""
        # With authentication enabled, the gateway rejects requests that carry no token. Asking it
        # first avoids importing gRPC.
        read = {"key": "AA==", "keys_only": True}
        answer = self._failover(
            lambda endpoint, left: self._via_gateway(endpoint, "/v3/kv/range", read, left, True)
        )
        if answer is not None:
            return False
        status = self._auth_status()
        if status is not None:
            return bool(protowire.number(status, 2))
        try:  # etcd 3.4 has no AuthStatus, but says why it rejects an empty login
            self._call("", "Authenticate", grpc_channel.messages().StatusRequest())
        except errors.RefusedError as error:
            if "authentication is not enabled" in error.reason:
                return False
            if "authentication failed" not in error.reason:
                raise
        return True

    def auth_revision(self) -> int:
        """Moves with every change of users and roles; 0 where etcd cannot tell (before 3.5)."""
        return protowire.number(self._auth_status() or b"", 3)

    def auth_revision_of_metrics(self) -> int:
        """The same from a member's metrics, which cost it more; 0 where they lack it."""
        page = self._failover(lambda chosen, timeout: self._page(chosen, "/metrics", timeout))
        return int(float(found[1])) if (found := _AUTH_REVISION.search(page)) else 0

    def _auth_status(self) -> bytes | None:
        """AuthStatusResponse: enabled = 2, authRevision = 3; its request has no fields."""
        try:
            return self._call("", "AuthStatus", grpc_channel.messages().StatusRequest())
        except errors.RefusedError as error:
            if "unknown method" in error.reason.lower():
                return None
            raise

    def changes(self, endpoint: str, start: int) -> Stream:
        """All changes from a revision on, as one member streams them."""
        from etcd.client.watch_stream import Stream  # costly, and only the archiver needs it

        self._check_files()
        return Stream(transport.normal(endpoint), self._tls, start)

    # Snapshot

    def snapshot(
        self,
        path: pathlib.Path,
        endpoint: str | None = None,
        timeout: float = 3600.0,
        progress: Callable[[int], None] | None = None,
        durable: bool = True,
    ) -> responses.Download:
        """Stream one member's database into a file that appears only when complete.

        Memory use does not depend on the size. The stream's own sha256 is checked on the way.

        Args:
            path: the file to write, replaced when it exists.
            endpoint: the member to ask, by default the one that answered last.
            timeout: seconds for the whole stream.
            progress: called with the bytes written so far.
            durable: flush it to the disk; what is only passed on needs no such burst of writes.

        Raises:
            errors.SnapshotError: the stream ended early.
            errors.BadHashError: its content does not match its hash.
            errors.TargetError: the file cannot be written.
        """
        source = self._preferred if endpoint is None else transport.normal(endpoint)
        part = path.with_name(path.name + ".part")
        began = time.monotonic()
        try:
            connection = self._connect(source)
            size, sha256 = snapshot_stream.download(connection, source, part, timeout, progress)
            if durable:
                files.fsync(part)
            part.replace(path)
            if durable:
                files.fsync(path.parent)
        except OSError as error:
            raise errors.TargetError(
                f"the snapshot cannot be written to {path}: {error.strerror or error}"
            ) from error
        finally:
            part.unlink(missing_ok=True)
        return responses.Download(path, size, sha256, time.monotonic() - began)
