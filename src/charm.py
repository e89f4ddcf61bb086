#!/usr/bin/env python3
"""The etcd charm: connects Juju events to the code in `hook` and `commands`."""

from __future__ import annotations

import contextlib
import gc
import os
import pathlib

if __name__ == "__main__":
    if os.environ.get("JUJU_DISPATCH_PATH", "").endswith(("-joined", "leader-settings-changed")):
        raise SystemExit  # The charm does not observe these events, so skip its slow imports.
    from machine import interpreter

    if _problem := interpreter.select():
        raise SystemExit(interpreter.report_to_juju(_problem))
    os.umask(0o022)  # etcd's user must be able to enter the folders that a hook creates.
    os.nice(5)  # A hook can wait for the CPU; etcd's heartbeats cannot.
    gc.disable()  # The imports create many objects, and hardly any garbage.

import ops

import errors
from cluster.model.view import Service
from etcd.datadir import root as data_root
from etcd.datadir.root import DataRoot
from etcd.server import host, service
from hook import run, unit_status
from hook.backups.manager import Backups
from hook.certificates import operator_clients
from hook.context import config_rollout, deployment
from hook.context import unit as unit_context
from hook.context.hook_state import HookState
from hook.context.local_state import LocalState
from hook.context.settings import SettingsError
from hook.context.unit import Node
from hook.lifecycle import admin_command, install, machine_owner
from hook.lifecycle.machine_owner import ForeignEtcdError
from hook.reconcile import fast_path
from hook.reconcile.driver import RemovalBlockedError
from hook.unit_status import UnitStatus
from machine import disks, files, juju_exec, untrusted
from relations import certificates, cos, db, etcd_client, haproxy, s3
from relations.peer import goal_state
from relations.peer.relation import Peers
from relations.peer.schema import PeerError
from tls import store


class EtcdCharm(ops.CharmBase):
    """One unit of etcd."""

    def __init__(self, framework: ops.Framework):
        super().__init__(framework)
        untrusted.sanitize_logs()
        self.peers = Peers(self)
        self.certificates = certificates.Certificates(self)
        self.db = db.Db(self)
        self.etcd_clients = etcd_client.EtcdClients(self)
        self.s3 = s3.S3(self)
        self.cos = cos.Cos(self)
        self.haproxy = haproxy.Haproxy(self)
        self._status: UnitStatus | None = None
        for event in (
            self.on.install,
            self.on.start,
            self.on.upgrade_charm,
            self.on.config_changed,
            self.on.update_status,
            self.on.leader_elected,
            self.on.secret_changed,
            self.on.stop,
            self.on.remove,
            self.on["data"].storage_attached,
            self.on["data"].storage_detaching,
        ):
            framework.observe(event, self._on_event)
        for endpoint in (
            "cluster",
            "certificates",
            "db",
            etcd_client.ENDPOINT,
            cos.ENDPOINT,
            haproxy.ENDPOINT,
            s3.ENDPOINT,
        ):
            if endpoint not in self.meta.relations:
                # The charm can be packed without this endpoint, to allow a refresh on Juju 4.0.
                continue
            on = self.on[endpoint]
            created = self._on_haproxy_created if endpoint == haproxy.ENDPOINT else self._on_event
            framework.observe(on.relation_created, created)
            for event in (on.relation_changed, on.relation_departed, on.relation_broken):
                framework.observe(event, self._on_event)
        framework.observe(self.on.secret_remove, self._on_secret_remove)
        framework.observe(self.on.collect_unit_status, self._on_collect_unit_status)
        framework.observe(framework.on.pre_commit, self._on_pre_commit)
        if "JUJU_ACTION_NAME" in os.environ or admin_command.REQUEST_VARIABLE in os.environ:
            # Imported only here, because it loads many modules that hooks do not need.
            from commands import actions

            self.actions = actions.Actions(self, self)

    # Events

    def _on_event(self, event: ops.EventBase) -> None:
        self.haproxy.ensure_address()
        if self._ignores(event):
            return
        try:
            fresh = machine_owner.claim(self._identity(), lambda: self.peers.has_published)
        except ForeignEtcdError as error:
            self._status = unit_status.from_error(error)
            return
        if isinstance(event, ops.UpdateStatusEvent) and self._check_idle():
            return
        fast_path.invalidate()
        if isinstance(event, ops.RemoveEvent):
            self._status = UnitStatus("", "maintenance", install.uninstall(self._identity()))
            return
        try:
            if isinstance(event, ops.InstallEvent):
                # An error here must not block the installation. The reconcile below reports it.
                with contextlib.suppress(PeerError):
                    self.peers.ensure_authorities()  # Other units need the CAs in their next hook.
            install.ensure(self, self.peers, event, fresh)
            if isinstance(event, ops.StorageDetachingEvent) and not self.peers.dying:
                self._detach(event.storage.full_id)
            elif self.peers.related:
                self._reconcile(event)
        except tuple(unit_status.ERROR_REASONS) as error:
            self._status = unit_status.from_error(error)
            self._schedule_retry(event, error)
        if problem := install.install_error():
            fast_path.invalidate()  # The next update-status must retry the installation.
            if self._status is None or self._status.status == "active" or not service.installed():
                self._status = UnitStatus("packages", "blocked", problem)

    def _ignores(self, event: ops.EventBase) -> bool:
        """Return whether the event has nothing for the charm to act on."""
        if isinstance(event, ops.RelationChangedEvent):
            # On `etcd-client`, only units in another model report anything: their confirmations.
            local = event.unit is not None and not db.is_remote_application(event.unit.app.name)
            return local and event.relation.name == etcd_client.ENDPOINT
        # The first `storage-attached` comes before `install`.
        return isinstance(event, ops.StorageAttachedEvent) and not self.peers.related

    def _on_haproxy_created(self, _: ops.RelationCreatedEvent) -> None:
        """Publish this unit's address, and do nothing that can fail or take long.

        Juju stores the address only when this hook has succeeded. `relation-changed` or the next
        `update-status` does the rest.
        """
        self.haproxy.ensure_address()
        fast_path.invalidate()

    def _check_idle(self) -> bool:
        """Run the quick periodic checks; return whether the unit is healthy and unchanged."""
        install.restart_outdated_keeper()
        if message := fast_path.status_if_unchanged():
            self._status = UnitStatus("healthy", "active", message)
        return bool(message)

    def _detach(self, storage: str) -> None:
        """Stop etcd if Juju is detaching its storage from a unit that is not being removed.

        The next hook finds no data, and joins as a new member on the machine's own disk.

        Raises:
            errors.DataError: etcd was stopped. Its data remains on the storage.
        """
        if files.is_folder(service.DATA_ROOT / "current"):
            return  # The data has not moved to the storage yet.
        service.stop()
        raise errors.DataError(
            f"Stopped etcd because Juju is detaching its storage, {storage}. If the other "
            "members have quorum, this unit will rejoin as a new member. If they do not, "
            f"reattach the data with `juju attach-storage {self.unit.name} {storage}`"
        )

    def _schedule_retry(self, event: ops.EventBase, error: Exception) -> None:
        """Schedule a retry after a transient error, because Juju sends no event when it clears.

        If this unit is being removed, also fail the hook so that Juju runs it again: the member
        has not left the cluster yet. The hook does not fail if the whole application is being
        removed, or if etcd is not running, because quorum then does not depend on this member. The
        old members of a takeover depend on it even when the whole application is being removed.

        Raises:
            RemovalBlockedError: the other members could lose quorum if this unit went now.
        """
        if isinstance(error, (SettingsError, ForeignEtcdError)):
            return
        with contextlib.suppress(errors.EtcdError):
            juju_exec.schedule_hook(
                unit_context.MAX_RECONCILE_DELAY, self.unit.name, self.charm_dir
            )
        if isinstance(event, ops.UpdateStatusEvent):
            return
        try:
            record = self.peers.generation()
            others_stay = self.peers.planned() > 0 or bool(record and record.has_old_members)
            leaves = self.peers.dying and others_stay
            needed = leaves and service.state() is Service.RUNNING
        except (PeerError, errors.EtcdError):
            needed = goal_state.is_being_removed(self.unit.name)
        if needed:
            self.unit.status = ops.BlockedStatus(unit_status.from_error(error).printable)
            raise RemovalBlockedError(str(error)) from error

    def _reconcile(self, event: ops.EventBase) -> None:
        try:
            node = self.build_node(event)
            self.reconcile(node)
        except OSError as error:
            if error.errno not in disks.ERRNOS:
                raise
            message = f"Cannot continue: {disks.explain(error)}. The charm will retry"
            raise errors.DataError(message) from error
        # Open both the configured port and the port in use: etcd keeps listening on the old one
        # until its rolling restart. Do this on every reconcile, because Juju sends no event for
        # that restart, or when an error that stopped an earlier hook has cleared.
        ports = {node.settings.port, node.port}
        if node.settings.metrics_port and operator_clients.scraper_certificates(node):
            ports.add(node.settings.metrics_port)
        self.unit.set_ports(*ports)

    def reconcile(self, node: Node, recover: str | None = None) -> None:
        """Run a full reconcile and keep the resulting status. See `hook.run`."""
        self._status = run.run(self, node, recover)
        install.report_version(self.unit)

    def _on_secret_remove(self, event: ops.SecretRemoveEvent) -> None:
        """Remove a secret revision that no unit reads any more.

        Juju before 3.6.11 removes revision 12 together with revision 1 (juju/juju#20782). Juju
        also sends this event for a secret that was deleted (juju/juju#20794), which has no label.
        """
        if event.secret.label and self.model.juju_version >= "3.6.11":
            event.remove_revision()

    def _on_collect_unit_status(self, event: ops.CollectStatusEvent) -> None:
        if (current := self._status) is not None:
            current = current.with_note(host.find_problem())
            event.add_status(ops.StatusBase.from_name(current.status, current.printable))
            current.save_reason()

    def _on_pre_commit(self, _: ops.EventBase) -> None:
        self.peers.check_leadership()  # This must be the last step of every hook and action.

    # Parts

    def build_node(self, event: ops.EventBase | None = None) -> Node:
        """Read the machine, the options and the peer relation, and return this hook's context.

        `event` is the hook's event, or None in an action.

        Raises:
            ForeignEtcdError: this machine's etcd belongs to something other than this unit.
            SettingsError: the options are invalid.
            PeerError: the peer relation cannot be read.
            DataError: the storage or disk that holds this unit's data is not mounted.
        """
        machine_owner.check(self._identity(), lambda: self.peers.has_published)
        attached = [storage.location for storage in self.model.storages["data"]]
        local = LocalState(self.unit.name)
        mounted = local.await_storage(attached[0]) if attached else None
        if not attached:
            local.await_disk(service.DATA_ROOT)
        root, storage = data_root.locate_data(service.DATA_ROOT, mounted)
        config = deployment.effective_config(
            self.config, self.peers, self.certificates.relation_id
        )
        settings = config_rollout.read_settings(config, self.peers, self.app.name)
        return Node(
            unit=self.unit.name,
            peers=self.peers,
            options=config,
            certificates=store.Store(),
            charm_dir=self.charm_dir,
            state=HookState(self.peers.me(), settings, DataRoot(root)),
            event=event,
            storage=storage,
            external_ca=self.certificates.related,
        )

    def build_backups(self, node: Node) -> Backups:
        """Return the application's backups, on the remote that is configured or related."""
        s3 = self.s3.choice(node.settings.s3_encryption, node.settings.s3_kms_key)
        return Backups.from_charm(self, node, s3)

    def _identity(self) -> machine_owner.Owner:
        return machine_owner.Owner(self.model.uuid, self.model.name, self.app.name, self.unit.name)


if __name__ == "__main__":
    # Keep the ops state database in memory. The charm stores nothing in it, and on a full disk it
    # would fail every hook.
    name = f"{os.environ['JUJU_UNIT_NAME'].replace('/', '-')}.db"
    files.keep_in_memory(pathlib.Path(".unit-state.db"), name)
    gc.freeze()  # Keep the garbage collector from scanning the imported modules, also at exit.
    gc.enable()
    ops.main(EtcdCharm)
    if os.environ.get("JUJU_DISPATCH_PATH") == "hooks/remove":
        files.remove_from_memory(name)
