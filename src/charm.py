#!/usr/bin/env python3
"""The etcd charm: a cluster with TLS that looks after its own members, certificates and backups.

Nearly every event runs the same reconcile, `hook.run.run`. It compares Juju's units with etcd's
members, and closes the difference. The constructor lists the relations, events and actions.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING

from hook import process

if __name__ == "__main__":
    process.prepare()  # This must come before the other imports.

import ops

import errors
from etcd.datadir import root as data_root
from etcd.datadir.root import DataRoot
from etcd.server import service
from hook import advisories, failures, unit_status
from hook.backups.manager import Backups
from hook.certificates import operator_clients
from hook.context import config_rollout, creation_options, inheritance, stamp_copy
from hook.context.local_state import LocalState
from hook.context.unit import HookState, Node
from hook.lifecycle import admin_command, install, machine_owner
from hook.lifecycle.machine_owner import ForeignEtcdError
from hook.migration import pending
from hook.reconcile import fast_path
from hook.unit_status import UnitStatus
from machine import untrusted
from relations import certificates, cos, db, etcd_client, haproxy, s3
from relations.peer.relation import Peers
from relations.peer.schema import PeerError
from tls import store

if TYPE_CHECKING:
    from commands.framework.registry import ActionFunction


class EtcdCharm(ops.CharmBase):
    """One unit of etcd."""

    def __init__(self, framework: ops.Framework):
        super().__init__(framework)
        untrusted.sanitize_logs()
        self._status: UnitStatus | None = None

        # Units publish their addresses on the peer relation. The first units start together, by
        # static bootstrap (cluster/rules/bootstrap.py). Later units join (cluster/rules/join.py).
        self.peers = Peers(self)
        self._observe_relation("cluster")

        # EasyRSA or another CA issues the server certificates. Without one, the charm does.
        self.certificates = certificates.Certificates(self)
        self._observe_relation(certificates.ENDPOINT)

        # Clients, and a load balancer for them.
        self.db = db.Db(self)
        self._observe_relation("db")
        self.etcd_clients = etcd_client.EtcdClients(self)
        self._observe_relation(etcd_client.ENDPOINT)
        self.haproxy = haproxy.Haproxy(self)
        self._observe_relation(haproxy.ENDPOINT)

        # A bucket for backups, and monitoring.
        self.s3 = s3.S3(self)
        self._observe_relation(s3.ENDPOINT)
        self.cos = cos.Cos(self)
        self._observe_relation(cos.ENDPOINT)

        for event in (
            self.on.install,
            self.on.start,
            self.on.upgrade_charm,
            self.on.config_changed,
            self.on.update_status,  # checks etcd's health first (hook/reconcile/fast_path.py)
            self.on.leader_elected,
            self.on.secret_changed,
            self.on.stop,
            self.on.remove,
            self.on["data"].storage_attached,
            self.on["data"].storage_detaching,
        ):
            framework.observe(event, self._on_event)
        framework.observe(self.on.secret_remove, self._on_secret_remove)
        framework.observe(self.on.collect_unit_status, self._on_collect_unit_status)
        framework.observe(framework.on.pre_commit, self._on_pre_commit)

        # cluster/model/actions.py declares these actions and all the others.
        handlers = {
            "health": self._on_health,
            "snapshot": self._on_snapshot,
            "restore": self._on_restore,
            "generate-client-certificates": self._on_generate_client_certificates,
        }
        if "JUJU_ACTION_NAME" in os.environ:
            for name in self.meta.actions:
                framework.observe(self.on[name].action, handlers.get(name, self._run_action))
        if admin_command.REQUEST_VARIABLE in os.environ:
            framework.observe(self.on.update_status, self._on_admin_request)

    def _observe_relation(self, endpoint: str) -> None:
        if endpoint not in self.meta.relations:
            return  # The charm can be packed without an endpoint, to allow a refresh on Juju 4.0.
        on = self.on[endpoint]
        created = self._on_haproxy_created if endpoint == haproxy.ENDPOINT else self._on_event
        self.framework.observe(on.relation_created, created)
        for event in (on.relation_changed, on.relation_departed, on.relation_broken):
            self.framework.observe(event, self._on_event)

    # Actions. They import their code late, because it loads many modules that hooks do not need.

    def _on_health(self, event: ops.ActionEvent) -> None:
        from commands.members.health import health

        self._run_action(event, health)

    def _on_snapshot(self, event: ops.ActionEvent) -> None:
        from commands.backups.snapshot import take_snapshot

        self._run_action(event, take_snapshot)

    def _on_restore(self, event: ops.ActionEvent) -> None:
        from commands.recovery.restore import restore_cluster

        self._run_action(event, restore_cluster)

    def _on_generate_client_certificates(self, event: ops.ActionEvent) -> None:
        from commands.security.generate_client_certificates import generate_client_certificates

        self._run_action(event, generate_client_certificates)

    def _run_action(self, event: ops.ActionEvent, function: ActionFunction | None = None) -> None:
        from commands import actions

        actions.run_action(self, event, function)

    def _on_admin_request(self, _: ops.UpdateStatusEvent) -> None:
        from commands import actions

        actions.run_admin_request(self)

    # Events

    def _on_event(self, event: ops.EventBase) -> None:
        """Claim the machine, install what is missing, and reconcile."""
        self._trace_client(event)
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
        self._save_last_writes()
        if isinstance(event, ops.RemoveEvent):
            self._show_maintenance(install.uninstall(self._identity()))
            return
        try:
            if isinstance(event, ops.InstallEvent):
                # An error here must not block the installation. The reconcile below reports it.
                with contextlib.suppress(PeerError):
                    self.peers.ensure_authorities()  # Other units need the CAs in their next hook.
            is_refresh = isinstance(event, ops.UpgradeCharmEvent)
            if is_refresh or pending.has_old_files(self.peers):
                self._convert_machine()
            install.ensure(self, self.peers, event, fresh)
            if isinstance(event, ops.StorageDetachingEvent) and not self.peers.dying:
                failures.stop_for_detached_storage(self.unit.name, event.storage.full_id)
            elif self.peers.related:
                if self.peers.is_leader() and (is_refresh or pending.has_old_records(self.peers)):
                    self._convert_records()
                self._reconcile(event)
                self._save_last_writes()  # The other units may have been removed meanwhile.
        except tuple(unit_status.ERROR_REASONS) as error:
            self._status = unit_status.from_error(error)
            failures.schedule_retry(self, self.peers, event, error)
        self._status = failures.report_install_error(self._status)

    def _trace_client(self, event: ops.EventBase) -> None:
        """Record what helps to identify a client's connections, once it loses access."""
        if not isinstance(event, ops.RelationEvent) or isinstance(event, ops.RelationChangedEvent):
            return
        if event.relation.name in (db.Db.NAME, etcd_client.ENDPOINT):
            from hook.certificates import cutoffs, db_clients

            cutoffs.trace(event, lambda: db_clients.has_certificate(self.peers, event.relation.id))

    def _save_last_writes(self) -> None:
        """If this unit's removal ends the cluster, get its last writes off the machine.

        That is so if no unit will remain. It is also so if the member still runs when the peer
        relation is gone: the planner, which would hand its data over, cannot run any more.
        """
        try:
            others_stay = self.peers.planned() > 0
            if not self.peers.dying or (others_stay and self.peers.related):
                return
        except PeerError:  # The reconcile reports this, and the next hook tries again.
            return
        from hook.backups import last_writes  # Only a removal loads this.

        last_writes.save_before_removal(self._show_maintenance, only_if_running=others_stay)

    def _show_maintenance(self, message: str) -> None:
        with contextlib.suppress(ops.ModelError):  # Juju may have deleted the unit meanwhile.
            self.unit.status = ops.MaintenanceStatus(untrusted.printable(message))

    def _convert_machine(self) -> None:
        from hook.migration import procedure

        procedure.convert_machine(
            self.peers,
            self.config,
            self.certificates.has_signed,
            lambda: self.build_node().settings.certificate_key_type,
        )

    def _convert_records(self) -> None:
        from hook.migration import records

        records.convert_records(self.peers)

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
            self._status = UnitStatus(
                "healthy", "active", message, unit_status.FILE.read().advisories
            )
        return bool(message)

    def _reconcile(self, event: ops.EventBase) -> None:
        with failures.explaining_disk_errors():
            node = self.build_node(event)
            self.reconcile(node)
        # Open both the configured ports and the ports in use: etcd keeps listening on the old ones
        # until its rolling restart. Do this on every reconcile, because Juju sends no event for
        # that restart, or when an error that stopped an earlier hook has cleared.
        ports = {node.settings.port, node.port, node.settings.http_port, node.http_port} - {0}
        if node.settings.metrics_port and operator_clients.scraper_certificates(node):
            ports.add(node.settings.metrics_port)
        self.unit.set_ports(*ports)

    def reconcile(self, node: Node, recover: str | None = None) -> None:
        """Run a full reconcile and keep the resulting status. See `hook.run`."""
        from hook import run  # A quiet `update-status` and most actions do not load this.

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
            message = current.render(self.unit.name, advisories.check_machine(self.unit.name))
            event.add_status(ops.StatusBase.from_name(current.status, message))
            current.save()

    def _on_pre_commit(self, _: ops.EventBase) -> None:
        self.peers.check_leadership()  # This must be the last step of every hook and action.

    # Parts

    def build_node(self, event: ops.EventBase | None = None) -> Node:
        """Read the machine, the options and the peer relation, and return this hook's context.

        `event` is the hook's event, or None in an action.

        Raises:
            ForeignEtcdError: this machine's etcd belongs to something other than this unit.
            PeerError: the peer relation cannot be read.
            DataError: the storage or disk that holds this unit's data is not mounted.
        """
        machine_owner.check(self._identity(), lambda: self.peers.has_published)
        try:
            attached = [storage.location for storage in self.model.storages["data"]]
        except ops.ModelError as error:  # `destroy-model` deletes a volume's attachment at once.
            raise errors.DataError(
                f"Juju cannot locate this unit's storage: {str(error).strip()}"
            ) from error
        local = LocalState(self.unit.name)
        mounted = local.await_storage(attached[0]) if attached else None
        if not attached:
            local.await_disk(service.DATA_ROOT)
        root, storage = data_root.locate_data(service.DATA_ROOT, mounted)
        given = {**creation_options.read(self.peers), **self.config}
        is_drill = self.peers.role_record().drill
        if (inherited := inheritance.read(self.peers.state())) or is_drill:
            inherited = inheritance.select_applicable(
                inherited, given, has_relation=self.s3.related, is_drill=is_drill
            )
        options = {**creation_options.choose_defaults(self.peers, given), **given, **inherited}
        settings = config_rollout.read_settings(options, self.peers, self.app.name)
        node = Node(
            unit=self.unit.name,
            peers=self.peers,
            options=options,
            inherited=inherited,
            certificates=store.Store(),
            charm_dir=self.charm_dir,
            state=HookState(self.peers.me(), settings, DataRoot(root)),
            event=event,
            storage=storage,
            attached_at=attached[0] if attached else None,
            external_ca=self.certificates.related,
        )
        stamp_copy.restore_if_lost(node)
        return node

    def build_backups(self, node: Node) -> Backups:
        """Return the application's backups, on the remote that is configured or related."""
        s3 = self.s3.choice(node.settings.s3_encryption, node.settings.s3_kms_key)
        return Backups.from_charm(self, node, s3)

    def _identity(self) -> machine_owner.MachineOwner:
        return machine_owner.MachineOwner(
            self.model.uuid, self.model.name, self.app.name, self.unit.name
        )


if __name__ == "__main__":
    with process.running_ops(), failures.ending_if_deleted():
        ops.main(EtcdCharm)
