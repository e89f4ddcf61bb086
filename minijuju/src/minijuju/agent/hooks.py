"""Prepare a hook, run it, and record its result."""

import random
import signal
import time
from typing import Any

from minijuju.agent import hookcontext, protocols
from minijuju.model import errors, records
from minijuju.model.rules import leases, lifecycle, relations, resolver, secrets, storage

RETRY_SECONDS = (5.0, 300.0)
"""The first and the longest delay before a failed hook is retried."""


class HookRunner:
    """Runs the hooks of one agent, and schedules the retry of a failed hook."""

    def __init__(self, owner: protocols.UnitAgent) -> None:
        self._agent = owner
        self._attempts = 0
        self.retry_at: float | None = None

    def skip(self, hook: records.Hook, remote: resolver.Remote) -> None:
        """Record a hook as done without running it."""
        with self._agent.store.transaction():
            self._agent.unit.resolved = ""
            self._commit(hook, remote, None)

    def run(self, hook: records.Hook, remote: resolver.Remote) -> None:
        """Run a hook, unless the leadership, relation or storage that it announces is gone."""
        with self._agent.machine_lock():
            if hook.kind == "relation-created":
                self._agent.enter_scopes()
            if self._prepare(hook):
                self._execute(hook, remote)

    def _prepare(self, hook: records.Hook) -> bool:
        """Record that a hook is starting. Return False instead if the hook is obsolete."""
        with self._agent.store.transaction(quiet=True):
            unit = self._agent.unit
            if self._is_obsolete(hook):
                unit.state.hook, unit.state.step = None, ""
                self._attempts, self.retry_at = 0, None
                return False
            self._agent.context = hookcontext.Context(
                self._agent.state,
                self._agent.unit_name,
                self._agent.databags,
                self._agent.home,
                hook=hook,
            )
            self._agent.context.unit_deleted = hook.name == "stop" and unit.deleted_at_stop
            unit.state.hook, unit.state.step = hook, "pending"
            unit.resolved = ""
            if hook.name != "update-status":
                self._agent.set_agent_status("executing", f"running {hook.name} hook")
            if hook.name == "install" and not unit.state.status_set:
                self._agent.set_workload_status("maintenance", "installing charm software")
            if hook.name == "stop":
                self._agent.set_workload_status("maintenance", "stopping charm software")
            if hook.name == "remove":
                self._agent.set_workload_status(
                    "maintenance", "cleaning up prior to charm deletion"
                )
        return True

    def _is_obsolete(self, hook: records.Hook) -> bool:
        """Return whether a hook is out of date, and so must not be run or retried.

        That applies to `leader-elected` on a unit that is no longer the leader, to
        `relation-created` if the relation was removed or suspended before the unit entered it, and
        to a storage hook whose storage has been removed.
        """
        owner = self._agent
        if hook.name == "leader-elected":
            return not leases.is_leader(owner.state, owner.unit)
        if hook.kind == "relation-created":
            relation = owner.state.relations.get(hook.relation)
            databag = relation.units.get(owner.unit_name) if relation else None
            return not (databag and databag.in_scope)
        return bool(hook.storage) and hook.storage not in owner.state.storage

    def _execute(self, hook: records.Hook, remote: resolver.Remote) -> None:
        context = self._agent.context
        assert context
        module = f"unit.{self._agent.unit_name}.{hook.name}"

        def line(stream: str, text: str) -> None:
            self._agent.services.log("DEBUG" if stream == "stdout" else "WARNING", module, text)

        try:
            code = self._agent.run_script(context, f"hooks/{hook.name}", line)
        finally:
            self._agent.context = None
        if self._agent.interrupted():
            raise protocols.AgentStopped(self._agent.unit_name)
        if context.unit_deleted:
            with self._agent.store.transaction():
                lifecycle.remove_unit(self._agent.state, self._agent.unit)
                lifecycle.remove_finished_applications(self._agent.state)
            return
        if context.reboot == "now" or code in (-signal.SIGTERM, -signal.SIGKILL):
            with self._agent.store.transaction():
                self._agent.unit.state.step = "queued"
            if not context.reboot:
                time.sleep(0.2)
        elif code in (0, self._agent.SKIPPED):
            if code == 0:
                self._agent.services.log(
                    "INFO",
                    "juju.worker.uniter.operation",
                    f'ran "{hook.name}" hook (via hook dispatching script: dispatch)',
                )
            self._record_success(hook, remote, context)
        else:
            self._agent.services.log(
                "ERROR",
                "juju.worker.uniter.operation",
                f'hook "{hook.name}" (via hook dispatching script: dispatch) failed: '
                f"exit status {code}",
            )
            with self._agent.store.transaction():
                self.record_failure(hook)
        self._agent.reboot_if_requested(context, code)

    def _record_success(
        self, hook: records.Hook, remote: resolver.Remote, context: hookcontext.Context
    ) -> None:
        if hook.kind == "storage-detaching":
            self._agent.host.detach_storage(hook.storage)
        try:
            with self._agent.store.transaction():
                context.flush()
                self._commit(hook, remote, context)
        except errors.JujuError as error:
            self._agent.services.log(
                "ERROR",
                "juju.worker.uniter.operation",
                f'hook "{hook.name}" failed: cannot flush: {error.text}',
            )
            with self._agent.store.transaction():
                self.record_failure(hook)
            return
        self._attempts, self.retry_at = 0, None

    def record_failure(self, hook: records.Hook | None) -> None:
        """Put the unit in error, and schedule a retry. Call this in a transaction."""
        assert hook
        self._attempts += 1
        first, longest = RETRY_SECONDS
        wait = min(longest, first * 2 ** (self._attempts - 1)) * random.uniform(1.0, 1.1)
        self.retry_at = time.time() + wait
        data: dict[str, Any] = {"hook": hook.name}
        if hook.relation is not None:
            data["relation-id"] = hook.relation
            data["remote-unit"] = hook.remote_unit
        self._agent.set_agent_status("error", f'hook failed: "{hook.name}"', **data)

    def _commit(
        self,
        hook: records.Hook,
        remote: resolver.Remote,
        context: hookcontext.Context | None,
    ) -> None:
        unit = self._agent.unit
        resolver.commit(unit.state, hook, remote)
        if context and context.status_set:
            unit.state.status_set = True
        kind = hook.kind
        if kind == "relation-departed" and hook.relation is not None:
            self._agent.databags.forget(hook.relation, hook.remote_unit)
        elif kind == "relation-broken":
            self._agent.leave_scope(hook.relation)
        elif kind == "storage-detaching" and hook.storage in self._agent.state.storage:
            storage.mark_detached(self._agent.state, self._agent.state.storage[hook.storage])
        elif kind in ("secret-rotate", "secret-expired"):
            secrets.record_timed_hook(self._agent.state, hook)
        elif kind == "config-changed":
            self._refresh_addresses()
        elif kind == "start":
            self._agent.rebooted = False
            if not unit.state.status_set:
                self._agent.set_workload_status("unknown")
        elif kind == "stop":
            self._agent.set_workload_status("maintenance")
        elif kind == "remove":
            self._agent.set_workload_status("terminated")

    def _refresh_addresses(self) -> None:
        unit = self._agent.unit
        for relation in self._agent.state.relations_of(unit.application):
            endpoint = relation.endpoint(unit.application).name
            wanted = relations.address_keys(
                self._agent.state, self._agent.host.address(unit, endpoint)
            )
            databag = relation.units.get(unit.name)
            known = databag.data.get("ingress-address") if databag and databag.in_scope else None
            if databag and known not in (None, wanted["ingress-address"]):
                relations.write_databag(databag, wanted)
