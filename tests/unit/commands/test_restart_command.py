"""`restart reboot=true` starts a round only if it can begin now, and `restart` cancels it."""

from __future__ import annotations

import contextlib
import types
from typing import Any

import pytest

from cluster.model.mode import Mode, Operation, Stage
from cluster.model.role_record import RoleRecord
from cluster.model.unit_record import Boot, RebootObstacle, Unit
from cluster.model.view import RebootRequest
from commands.framework.action_base import ActionError
from commands.members import restart
from commands.roles import reinstate
from hook.reconcile import fast_path
from machine import procfs
from relations.peer import schema
from unit.cluster.views import member, record, unit

ON_DISK, IN_MEMORY = "on disk", "in memory"


class Host:
    """The leader of a healthy cluster, which is also its own peer relation and etcd client."""

    application = "etcd"

    def __init__(self, size: int = 3) -> None:
        self.mode = Mode()
        self.node = types.SimpleNamespace(peers=self, root=types.SimpleNamespace(path=ON_DISK))
        self.known = [unit(n, boot=Boot(f"boot{n}")) for n in range(size)]
        self.members = [member(n) for n in range(size)]
        self.stored = ""
        self.restarts = 0

    def require_leader(self) -> None:
        pass

    def client(self) -> Any:
        return contextlib.nullcontext(types.SimpleNamespace(observe=lambda: self))

    def units(self) -> Any:
        return self.known

    def generation(self) -> Any:
        return record(0, 1, 2)

    def request_restart(self) -> None:
        self.restarts += 1

    def reboot_request(self) -> RebootRequest | None:
        return schema.REBOOT.read_json(self.stored) if self.stored else None

    def set_reboot_request(self, request: RebootRequest | None) -> None:
        self.stored = schema.REBOOT.to_json(request) if request else ""


@pytest.fixture(autouse=True)
def _no_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fast_path, "reconcile_soon", lambda _: None)
    monkeypatch.setattr(procfs, "is_in_memory", IN_MEMORY.__eq__)


@pytest.mark.parametrize("size", [1, 2, 3])
def test_request_records_each_boot_and_warns_of_an_outage(size):
    host: Any = Host(size)
    results = restart._restart(host, reboot=True)
    assert host.reboot_request().boots == tuple(f"boot{n}" for n in range(size))
    assert ("warning" in results, host.restarts) == (size < 3, 0)


@pytest.mark.parametrize(
    "fault",
    [
        {"mode": Mode(Stage.TAKEOVER)},
        {"mode": Mode(paused=True)},
        {"mode": Mode(operations=(Operation.UPGRADE,))},
        {"known": [unit(0), unit(1), unit(2, alive=False)]},
        {"members": [member(0), member(1), member(2, healthy=False)]},
        {"members": [member(0), member(1)]},
        {"known": [unit(0), unit(1), unit(2, boot=Boot("b", obstacle=RebootObstacle.CONTAINERS))]},
    ],
)
def test_round_that_cannot_begin_is_refused(fault):
    host: Any = Host()
    vars(host).update(fault)
    with pytest.raises(ActionError) as refusal:
        restart._restart(host, reboot=True)
    assert host.reboot_request() is None
    assert "Healthy" not in str(refusal.value)  # The status may say that already.


def test_request_is_recorded_although_the_leader_has_old_databags():
    host: Any = Host()
    host.mode = Mode(operations=(Operation.JOIN,))
    host.known[1:] = [unit(1, token=None), Unit("etcd/2")]
    restart._restart(host, reboot=True)
    request = host.reboot_request()
    assert (request.boots, request.unreported) == (("boot0",), ("etcd/1", "etcd/2"))
    assert "cancelled" in restart._restart(host, reboot=False)["message"]


@pytest.mark.parametrize("size", [1, 2, 3])
def test_data_in_memory_needs_a_quorum_that_stays_up(size):
    host: Any = Host(size)
    host.node.root.path = IN_MEMORY
    with contextlib.suppress(ActionError):
        restart._restart(host, reboot=True)
    assert (host.reboot_request() is None) == (size < 3)


@pytest.mark.parametrize("paused", [False, True])
def test_plain_restart_cancels_the_round(paused):
    host: Any = Host()
    assert "cancelled" not in restart._restart(host, reboot=False)["message"]
    restart._restart(host, reboot=True)
    host.mode = Mode(paused=paused)
    assert "cancelled" in restart._restart(host, reboot=False)["message"]
    assert (host.reboot_request(), host.restarts) == (None, 2)


def test_stored_request_stays_readable():
    text = '{"boots": ["0f3a"], "generation": 2, "units": ["etcd/0"]}'
    assert schema.REBOOT.read_json(text) == RebootRequest(2, ("etcd/0",), ("0f3a",))


def test_reinstate_cancels_the_round_that_a_promotion_interrupted():
    host: Any = Host()
    restart._restart(host, reboot=True)
    host.charm = host.node
    host.role_record = RoleRecord
    host.proposal = host.set_proposal = host.set_role_record = lambda *_: None
    reinstate._reinstate(host, confirm=True, force=True)
    assert host.reboot_request() is None
