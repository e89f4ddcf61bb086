"""The context of a running hook, action or command: its environment, reads and buffered writes.

Hook tools act on the model through a context. Juju applies most of their writes only if the script
exits with 0, so the context buffers these writes. `Context.flush` checks leadership again, and
then applies either all of the writes or none.
"""

import dataclasses
import secrets as tokens
import time
from typing import Any
lazy import pathlib
lazy from collections.abc import Callable

from minijuju.model import errors, formats, records
from minijuju.model.rules import leases, relations, secrets, storage
lazy from minijuju.model import charm, store

SEARCH_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/snap/bin"
AGENTS_DIR = "/var/lib/juju/agents"
TOOLS_DIR = "/var/lib/juju/tools"


def tag(unit: str) -> str:
    """Return a unit's tag, such as `unit-db-0` for `db/0`."""
    return "unit-" + unit.replace("/", "-")


class DatabagCache:
    """An agent's cache of the databags of remote units. It is lost when the agent restarts."""

    def __init__(self) -> None:
        self._databags: dict[tuple[int, str], dict[str, str]] = {}

    def get(self, relation: int, unit: str) -> dict[str, str] | None:
        """Return a cached databag, or None."""
        return self._databags.get((relation, unit))

    def put(self, relation: int, unit: str, data: dict[str, str]) -> None:
        """Cache a databag."""
        self._databags[relation, unit] = data

    def forget(self, relation: int, unit: str) -> None:
        """Drop a databag from the cache."""
        self._databags.pop((relation, unit), None)

    def prune(self, joined: Callable[[int], list[str]]) -> None:
        """Drop each cached databag whose unit is not a joined member of the databag's relation.

        No hook runs when such a unit changes its databag, so the cached copy could be stale.
        """
        for relation, unit in list(self._databags):
            if unit not in joined(relation):
                self.forget(relation, unit)


@dataclasses.dataclass
class Buffer:
    """The changes that hook tools have requested. They are applied if the script succeeds."""

    units: dict[int, dict[str, str]] = dataclasses.field(default_factory=dict)
    apps: dict[int, dict[str, str]] = dataclasses.field(default_factory=dict)
    ports: list[tuple[str, dict[str, Any]]] = dataclasses.field(default_factory=list)
    """Pairs of "open" or "close" and a port range."""
    storage: list[tuple[str, str]] = dataclasses.field(default_factory=list)
    charm_state: dict[str, str | None] = dataclasses.field(default_factory=dict)
    """The values from `state-set`, with None for a deleted key."""


class Context:
    """The state of one running script. It is discarded when the script exits."""

    def __init__(
        self,
        state: store.ModelState,
        unit: str,
        databags: DatabagCache,
        home: pathlib.Path,
        *,
        hook: records.Hook | None = None,
        task: records.Task | None = None,
    ) -> None:
        self.state, self.unit_name, self.databags, self.home = state, unit, databags, home
        self.hook, self.task = hook, task
        what = hook.name if hook else task.name if task else "juju-run"
        self.id = f"{unit}-{what}-{tokens.token_hex(8)}"
        self.buffer = Buffer()
        self.secrets = secrets.Changes(state, unit)
        self.status_set = False
        self.unit_deleted = False
        """The controller has deleted the unit, so only the agent's own hook tools work."""
        self.reboot = ""
        """Set to "after" by `juju-reboot`, and to "now" by `juju-reboot --now`."""
        self.results: dict[str, Any] = {}
        self.failure: str | None = None
        self._lost_leadership = False
        self._config: dict[str, Any] | None = None
        self._leader_settings: dict[str, str] | None = None
        databags.prune(self.members)
        if hook and hook.relation is not None and hook.kind != "relation-departed":
            databags.forget(hook.relation, hook.remote_unit)

    # -- Reading and buffering

    @property
    def unit(self) -> records.Unit:
        """The unit's current record."""
        return self.state.units[self.unit_name]

    @property
    def application(self) -> records.Application:
        """The application's current record."""
        return self.state.applications[self.unit.application]

    @property
    def meta(self) -> charm.Meta:
        """The metadata of the charm that the unit runs."""
        return relations.unit_meta(self.state, self.unit)

    def is_leader(self) -> bool:
        """Return whether the unit is the leader.

        Once this has returned False, it returns False for the rest of the running script.
        """
        if self._lost_leadership or not leases.is_leader(self.state, self.unit):
            self._lost_leadership = True
        return not self._lost_leadership

    def leader_settings(self) -> dict[str, str]:
        """Return the leader settings. They are cached until this script writes to them."""
        if self._leader_settings is None:
            self._leader_settings = dict(self.application.leader_settings.data)
        return self._leader_settings

    def write_leader_settings(self, changes: dict[str, str]) -> None:
        """Change the leader settings immediately. The change stays even if the script fails."""
        if not self.is_leader():
            raise errors.JujuError(
                "cannot write leadership settings: cannot write settings: not the leader"
            )
        with self.state.store.transaction():
            relations.write_databag(self.application.leader_settings, changes)
        self._leader_settings = None

    def config(self, *, everything: bool = False) -> dict[str, Any]:
        """Return the effective configuration as it was when this context first read it."""
        if self._config is None:
            self._config = self.meta.effective_config(self.application.config, everything=True)
        return {k: v for k, v in self._config.items() if everything or v is not None}

    def relation(self, relation_id: int) -> records.Relation:
        """Return one of the unit's relations, or raise `errors.JujuError`."""
        if dropped := self.dropped(relation_id):
            return dropped
        relation = self.state.relations.get(relation_id)
        databag = relation.units.get(self.unit_name) if relation else None
        if relation is None or databag is None or (relation.suspended and not databag.in_scope):
            raise errors.JujuError("relation not found")
        return relation

    def dropped(self, relation_id: int) -> records.Relation | None:
        """Return the relation if the controller has dropped it, but the agent still lists it."""
        local = self.unit.state.relations.get(relation_id)
        return local.dropped if local else None

    def check_not_dropped(self, relation_id: int, error: str = "relation not found") -> None:
        """Raise the controller's error if it has dropped the relation."""
        if self.dropped(relation_id):
            raise errors.JujuError(error)

    def relation_ids(self, endpoint: str) -> list[str]:
        """Return the IDs of an endpoint's relations, such as `db:3`, except broken relations.

        A dying or suspended relation is broken once its last `relation-departed` has finished. So
        that hook still sees the relation, although `relation-list` is already empty.
        """
        dropped = filter(None, map(self.dropped, self.unit.state.relations))
        found = [each.id for each in dropped if each.end(self.unit.application).name == endpoint]
        for relation in self.state.relations_of(self.unit.application):
            databag = relation.units.get(self.unit_name)
            if relation.end(self.unit.application).name != endpoint or not databag:
                continue
            ending = not (relation.active and databag.in_scope)
            delivered = self.unit.state.relations.get(relation.id)
            if ending and not (delivered and delivered.members):
                continue
            found.append(relation.id)
        return [f"{endpoint}:{number}" for number in sorted(found)]

    def members(self, relation: int) -> list[str]:
        """Return the remote units that `relation-list` shows.

        The list already includes the unit of a running `relation-joined` hook, and omits the unit
        of a running `relation-departed` hook.
        """
        local = self.unit.state.relations.get(relation)
        found = set(local.members) if local else set()
        hook = self.hook
        if hook and hook.relation == relation:
            if hook.kind == "relation-joined":
                found.add(hook.remote_unit)
            elif hook.kind == "relation-departed":
                found.discard(hook.remote_unit)
            elif hook.kind == "relation-broken":
                found.clear()
        return sorted(found)

    def read_databag(self, relation_id: int, target: str) -> dict[str, str]:
        """Return the databag of a unit or an application.

        This unit's and this application's databags include the script's buffered writes. A remote
        unit's databag may come from the agent's cache.
        """
        relation = self.relation(relation_id)
        own_unit = target == self.unit_name
        own_app = target == self.unit.application
        if own_unit or "/" not in target:
            self.check_not_dropped(relation_id)
            data = relations.read_databag(
                self.state, relation, self.unit, target, leader=own_app and self.is_leader()
            )
        else:
            data = self._read_remote_databag(relation, target)
        pending = self.buffer.units if own_unit else self.buffer.apps if own_app else {}
        for key, value in pending.get(relation_id, {}).items():
            data[key] = value
        return {key: value for key, value in data.items() if value != ""}

    def _read_remote_databag(self, relation: records.Relation, target: str) -> dict[str, str]:
        data = self.databags.get(relation.id, target)
        if data is None:
            self.check_not_dropped(relation.id)
            data = relations.read_databag(self.state, relation, self.unit, target, leader=False)
            self.databags.put(relation.id, target, data)
        return dict(data)

    def write_databag(self, relation_id: int, changes: dict[str, str], *, app: bool) -> None:
        """Buffer changes to the databag of this unit or of its application."""
        self.relation(relation_id)
        self.check_not_dropped(relation_id)
        if app and not self.is_leader():
            raise errors.JujuError("cannot write relation settings")
        target = self.buffer.apps if app else self.buffer.units
        target.setdefault(relation_id, {}).update(changes)

    def ports(self) -> list[dict[str, Any]]:
        """Return the opened port ranges, including buffered changes."""
        ports = [dict(port) for port in self.unit.ports]
        for change, port in self.buffer.ports:
            ports = _apply_port(ports, change, port)
        return ports

    def charm_state(self) -> dict[str, str]:
        """Return the values for `state-get`, including buffered changes."""
        merged: dict[str, str | None] = {**self.unit.state.charm_state, **self.buffer.charm_state}
        return {key: value for key, value in merged.items() if value is not None}

    def storage(self) -> list[records.StorageInstance]:
        """Return the unit's attached storage instances, including those that are detaching."""
        return [i for i in self.state.storage_of(self.unit_name) if i.attachment != "attaching"]

    # -- The environment

    def environment(self) -> dict[str, str]:
        """Return all environment variables of the script. As in Juju, none are inherited."""
        unit, config = self.unit, self.state.model.config
        charm_dir = f"{AGENTS_DIR}/{tag(unit.name)}/charm"
        machine = self.state.machines.get(unit.machine)
        env = {
            "CHARM_DIR": charm_dir,
            "JUJU_CHARM_DIR": charm_dir,
            "JUJU_CONTEXT_ID": self.id,
            "JUJU_HOOK_NAME": self.hook.name if self.hook else "",
            "JUJU_AGENT_SOCKET_ADDRESS": "/var/lib/minijuju/agent.socket",
            "JUJU_AGENT_SOCKET_NETWORK": "unix",
            "JUJU_UNIT_NAME": unit.name,
            "JUJU_MODEL_UUID": self.state.uuid,
            "JUJU_MODEL_NAME": self.state.name,
            "JUJU_API_ADDRESSES": config.get("minijuju-api-address", "127.0.0.1:17070"),
            "JUJU_MACHINE_ID": unit.machine,
            "JUJU_PRINCIPAL_UNIT": unit.principal,
            "JUJU_AVAILABILITY_ZONE": machine.zone if machine else "",
            "JUJU_VERSION": self.state.behaviour.version,
            "CLOUD_API_VERSION": "",
            **dict(self.state.behaviour.hook_variables),
            "JUJU_CHARM_HTTP_PROXY": config.get("juju-http-proxy", ""),
            "JUJU_CHARM_HTTPS_PROXY": config.get("juju-https-proxy", ""),
            "JUJU_CHARM_FTP_PROXY": config.get("juju-ftp-proxy", ""),
            "JUJU_CHARM_NO_PROXY": config.get("juju-no-proxy", "127.0.0.1,localhost,::1"),
            "JUJU_DISPATCH_PATH": self._dispatch_path(),
            "PATH": f"{TOOLS_DIR}/{tag(unit.name)}:{SEARCH_PATH}",
            "DEBIAN_FRONTEND": "noninteractive",
            "APT_LISTCHANGES_FRONTEND": "none",
            "LANG": "C.UTF-8",
            "TERM": "tmux-256color",
        }
        for name in ("http", "https", "ftp", "no"):
            if config.get(f"{name}-proxy"):
                env[f"{name}_proxy"] = env[f"{name.upper()}_PROXY"] = config[f"{name}-proxy"]
        env.update(self._hook_environment())
        return env

    def _dispatch_path(self) -> str:
        if self.hook:
            return f"hooks/{self.hook.name}"
        if self.task and self.task.name != "juju-exec":
            return f"actions/{self.task.name}"
        return ""

    def _hook_environment(self) -> dict[str, str]:
        hook, env = self.hook, dict[str, str]()
        if self.task and self.task.name != "juju-exec":
            env["JUJU_ACTION_NAME"] = self.task.name
            env["JUJU_ACTION_UUID"] = self.task.id
            env["JUJU_ACTION_TAG"] = f"action-{self.task.id}"
        if hook is None:
            return env
        if hook.relation is not None:
            endpoint = hook.name.rsplit("-relation-", 1)[0]
            env["JUJU_RELATION"] = endpoint
            env["JUJU_RELATION_ID"] = f"{endpoint}:{hook.relation}"
            env["JUJU_REMOTE_UNIT"] = hook.remote_unit
            env["JUJU_REMOTE_APP"] = hook.remote_app
            if hook.departing:
                env["JUJU_DEPARTING_UNIT"] = hook.departing
        if hook.storage:
            instance = self.state.storage[hook.storage]
            env["JUJU_STORAGE_ID"] = hook.storage
            env["JUJU_STORAGE_LOCATION"] = instance.location
            env["JUJU_STORAGE_KIND"] = instance.kind
        if hook.secret:
            env["JUJU_SECRET_ID"] = f"secret:{hook.secret}"
            env["JUJU_SECRET_LABEL"] = hook.secret_label
            if hook.kind in ("secret-expired", "secret-remove"):
                env["JUJU_SECRET_REVISION"] = str(hook.secret_revision)
        return env

    # -- Applying the buffered writes

    def flush(self) -> None:
        """Apply all buffered writes. Call this in a transaction.

        Raises:
            errors.JujuError: a write was rejected.
        """
        leader = leases.is_leader(self.state, self.unit)
        if self.buffer.apps and not leader:
            raise errors.JujuError("cannot write relation settings: this unit is not the leader")
        for relation_id, changes in self.buffer.units.items():
            relation = self.state.relations.get(relation_id)
            if relation and self.unit_name in relation.units:
                relations.write_databag(relation.units[self.unit_name], changes)
        for relation_id, changes in self.buffer.apps.items():
            relation = self.state.relations.get(relation_id)
            if relation:
                relations.write_databag(relation.apps[self.unit.application], changes)
        self._flush_ports()
        for name, directive in self.buffer.storage:
            storage.add(self.state, self.unit, name, directive, self.home)
        if self.buffer.charm_state:
            self._flush_charm_state()
        self.secrets.apply(leader=leader)

    def _flush_ports(self) -> None:
        ports = self.ports()
        for change, port in self.buffer.ports:
            alone = change == "close" or self.state.behaviour.shared_ports
            for other in () if alone else self.state.units_on(self.unit.machine):
                for taken in other.ports if other.name != self.unit_name else ():
                    if _overlaps(port, taken):
                        raise errors.JujuError(
                            f"cannot open {formats.port_range(port)} "
                            f'(unit "{self.unit_name}"): port range conflicts with '
                            f'{formats.port_range(taken)} (unit "{other.name}")'
                        )
        self.unit.ports = ports

    def _flush_charm_state(self) -> None:
        values = self.charm_state()
        for key, value in values.items():
            if len(key) > 256 or len(value) > 65536:
                raise errors.JujuError(f'state key "{key}" or its value exceeds the limit')
        if sum(len(key) + len(value) for key, value in values.items()) > 2 * 2**20:
            raise errors.JujuError("charm state exceeds the limit of 2 MiB")
        self.unit.state.charm_state = values

    def log_action(self, message: str) -> None:
        """Add a line to the task's log."""
        assert self.task
        self.state.tasks[self.task.id].log.append((time.time(), message))


def _apply_port(
    ports: list[dict[str, Any]], change: str, port: dict[str, Any]
) -> list[dict[str, Any]]:
    if change == "open":
        return ports if port in ports else [*ports, port]
    if port["endpoint"]:
        return [p for p in ports if p != port]
    return [p for p in ports if {**p, "endpoint": ""} != port]


def _overlaps(first: dict[str, Any], second: dict[str, Any]) -> bool:
    if first["protocol"] != second["protocol"] or first["protocol"] == "icmp":
        return False
    return first["from"] <= second["to"] and second["from"] <= first["to"]
