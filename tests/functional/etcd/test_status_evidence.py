"""What the charm observes when a real member fails, and the status that it then sets."""

import os
import signal

import pytest

import errors
from cluster.model.view import Disk, PeerPort, Service
from cluster.status import messages
from etcd.admin import peer_port
from etcd.datadir import inspection
from etcd.offline import integrity
from etcd.server import exit_reason
from etcd.storage import wal
from unit.cluster.views import silent, unit, view


def test_probe_distinguishes_frozen_member_from_stopped_member(cluster):
    (node,) = cluster.bootstrap(1).nodes
    assert peer_port.probe(node.peer_url) is PeerPort.OPEN
    node.process.send_signal(signal.SIGSTOP)
    os.waitpid(node.process.pid, os.WUNTRACED)
    try:
        assert peer_port.probe(node.peer_url) is PeerPort.SILENT
    finally:
        node.process.send_signal(signal.SIGCONT)
    node.stop()
    assert peer_port.probe(node.peer_url) is PeerPort.CLOSED


@pytest.mark.slow
@pytest.mark.parametrize(
    ("start", "garbage"),
    # The garbage begins where the WAL contains `start`; b"" is the beginning of the file. A fixed
    # offset could hit a later record's length, which etcd treats as a torn write and survives.
    [(b"", b"X" * 64), (b"", bytes(512)), (b"key-7", b"\xa5" * 600)],
    ids=["header", "zeroed-header", "records"],
)
def test_status_for_damaged_wal_suggests_recover_action(cluster, start: bytes, garbage: bytes):
    online = cluster.bootstrap(1).client()
    for number in range(30):
        online.put(f"key-{number}", "value")
    (node,) = cluster.nodes
    node.stop()
    with wal.log_files(node.data_dir)[0].open("r+b") as file:
        file.seek(file.read(1 << 20).index(start))
        file.write(garbage)
    failure = exit_reason.parse_failure(node.start().wait_end())
    assert failure is not None and failure.blames_data, failure
    assert integrity.confirm_failure(failure, node.data_dir, None)
    # The garbage can make the WAL unreadable. The charm then reads only the database file.
    try:
        facts = inspection.read_facts(node.data_dir)
    except errors.DataError:
        facts = inspection.read_database_facts(node.data_dir)
    disk = Disk("one", facts=facts, broken=failure.message, wal_damaged=failure.wal_damaged)
    alone = view(disk=disk, etcd=silent(Service.FAILED), units=(unit(0),))
    assert messages.describe(alone)[1].endswith("recover`")
