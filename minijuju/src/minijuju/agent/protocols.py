"""Interfaces that let the agent's modules use the agent and its machine without import cycles."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    import contextlib
    import pathlib
    import subprocess
    import threading

    from minijuju.agent import hookcontext
    from minijuju.model import records, store


class AgentStopped(Exception):
    """Raised to end an agent's thread when the agent's machine or unit is gone.

    The thread ends without saving the agent's state.
    """


class AgentHost(Protocol):
    """The methods of a machine that a unit's agent calls. `host.Host` implements them."""

    lock: threading.Lock
    available: bool

    def notify_waiters(self) -> None: ...
    def wake(self) -> None: ...
    def went_down(self) -> bool: ...
    def path(self, inside: str) -> pathlib.Path: ...
    def flush(self) -> None: ...
    def charm_dir(self, unit: str) -> pathlib.Path: ...
    def prepare_unit(self, unit: records.Unit) -> bool: ...
    def popen(self, *arguments: Any, **options: Any) -> subprocess.Popen[bytes]: ...
    def reboot(self) -> None: ...
    def detach_storage(self, storage_id: str) -> None: ...
    def log(self, unit: str, level: str, module: str, message: str) -> None: ...
    def address(self, unit: records.Unit, endpoint: str) -> str: ...
    def network_info(self, space: str, *, legacy: bool) -> dict[str, Any]: ...


class ToolHost(Protocol):
    """The methods of a machine that the hook tool server calls. `host.Host` implements them."""

    lock: threading.Lock
    agents: dict[str, Any]

    @property
    def machine(self) -> Any: ...
    def jujud_connection_changed(self, change: int) -> None: ...
    def context_of(self, context_id: str) -> tuple[hookcontext.Context, Any] | None: ...
    def agent_for(self, unit: str) -> Any | None: ...


class UnitAgent(Protocol):
    """The methods of `agent.Agent` that hooks, actions and hook tools call."""

    state: store.ModelState
    store: store.Store
    unit_name: str
    host: AgentHost
    home: pathlib.Path
    databags: hookcontext.DatabagCache
    services: Any
    context: hookcontext.Context | None
    rebooted: bool

    @property
    def SKIPPED(self) -> int: ...  # noqa: N802
    @property
    def unit(self) -> records.Unit: ...
    def interrupted(self) -> bool: ...
    def interrupt(self, number: int) -> None: ...
    def machine_lock(self) -> contextlib.AbstractContextManager[None]: ...
    def enter_scopes(self) -> None: ...
    def leave_scope(self, relation_id: int | None) -> None: ...
    def reboot_if_requested(self, context: hookcontext.Context, code: int) -> None: ...
    def set_workload_status(self, current: str, message: str = "") -> None: ...
    def set_agent_status(self, current: str, message: str = "", **data: Any) -> None: ...
    def run_script(
        self,
        context: hookcontext.Context,
        path: str,
        line: Any,
        *,
        argv: list[str] | None = None,
        timeout: float | None = None,
    ) -> int: ...
    def run_shell(
        self, script: str, task: records.Task | None, timeout: float | None = None
    ) -> tuple[int, str, str]: ...
