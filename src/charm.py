#!/usr/bin/env python3
"""The etcd charm: events in, steps out."""

from __future__ import annotations

import contextlib
import gc
import os
import pathlib
import sys

from hook.context.hook_state import HookState

if __name__ == "__main__":
    # The charm ignores these hooks: `cluster-relation-changed` follows with the same information.
    if os.environ.get("JUJU_DISPATCH_PATH") in (
        "hooks/cluster-relation-joined",
        "hooks/leader-settings-changed",
    ):
        sys.exit()
    os.nice(5)  # A hook can wait for the CPU; etcd's heartbeats cannot.

import ops

import errors
from cluster.model.view import Service
from commands import actions
from etcd.datadir import root as data_root
from etcd.datadir.root import Root
from etcd.server import service
from hook import run, unit_status
from hook.backups.manager import Backups
from hook.context import config_rollout, deployment
from hook.context import unit as unit_context
from hook.context.local_state import Notes
from hook.context.settings import SettingsError
from hook.context.unit import Node
from hook.lifecycle import admin_command, install, machine_owner
from hook.lifecycle.machine_owner import ForeignError
from hook.reconcile import fast_path
from hook.reconcile.driver import StaysError
from hook.unit_status import Shown
from machine import files, juju_exec, untrusted
from relations import certificates, cos, db, s3
from relations.peer import goal_state
from relations.peer.relation import Peers
from relations.peer.schema import PeerError
from tls import store


class EtcdCharm(ops.CharmBase):
    """One unit of etcd."""

    def __init__(self, framework: ops.Framework):
        super().__init__(framework)
        untrusted.guard_logs()
        self.peers = Peers(self)
        self.certificates = certificates.Certificates(self)
        self.db = db.Db(self)
        self.s3 = s3.S3(self)
        self.cos = cos.Cos(self)
        self._shown: Shown | None = None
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
        for endpoint in ("cluster", "certificates", "db", cos.ENDPOINT, s3.ENDPOINT):
            on = self.on[endpoint]
            for event in (
                on.relation_created,
                on.relation_changed,
                on.relation_departed,
                on.relation_broken,
            ):
                framework.observe(event, self._on_event)
        framework.observe(self.on.secret_remove, self._on_secret_remove)
        framework.observe(self.on.collect_unit_status, self._on_collect_unit_status)
        framework.observe(framework.on.pre_commit, self._on_pre_commit)
        if "JUJU_ACTION_NAME" in os.environ or admin_command.RESTORE in os.environ:
            self.actions = actions.Actions(self, self)

    # Events

    def _on_event(self, event: ops.EventBase) -> None:
        if isinstance(event, ops.StorageAttachedEvent) and not self.peers.related:
            return  # before `install`
        try:
            fresh = machine_owner.claim(self._me(), lambda: self.peers.told)
        except ForeignError as error:
            self._shown = unit_status.fault(error)
            return
        if isinstance(event, ops.UpdateStatusEvent) and self._check_idle():
            return
        fast_path.forget()
        if isinstance(event, ops.RemoveEvent):
            self._shown = Shown("", "maintenance", install.remove(self._me()))
            return
        try:
            if isinstance(event, ops.InstallEvent):
                with contextlib.suppress(PeerError):  # said below: packages go in first
                    self.peers.ensure_authorities()  # the others want them in their next hook
            if fresh or install.wanted(event):
                install.ensure(self, event, fresh)
            if isinstance(event, ops.StorageDetachingEvent) and not self.peers.dying:
                self._detach(event.storage.full_id)
            elif self.peers.related:
                self._reconcile(event)
        except tuple(unit_status.FAULTS) as error:
            self._shown = unit_status.fault(error)
            self._look_again(event, error)
        if problem := install.problem():
            fast_path.forget()  # there is something left to do
            if self._shown is None or self._shown.status == "active" or not service.installed():
                self._shown = Shown("packages", "blocked", problem)

    def _check_idle(self) -> bool:
        """Run the quick periodic checks; return whether the unit is healthy and unchanged."""
        install.restart_outdated_keeper()
        if message := fast_path.still():
            self._shown = Shown("healthy", "active", message)
        return bool(message)

    def _detach(self, storage: str) -> None:
        """Stop an etcd whose storage is detached from a unit that stays.

        The next hook finds no data, and joins anew on the machine's own disk.

        Raises:
            errors.DataError: it was stopped; the data stays on the storage.
        """
        if files.is_folder(service.DATA_ROOT / "current"):
            return  # it has yet to move there
        service.stop()
        raise errors.DataError(
            f"etcd was stopped, as its data is on {storage}, which Juju detaches: this unit joins "
            "anew where others are a quorum, and else `juju attach-storage "
            f"{self.unit.name} {storage}` brings the data back"
        )

    def _look_again(self, event: ops.EventBase, error: Exception) -> None:
        """Have another hook come after a moment's fault: no event tells that it is over.

        A hook of this unit's removal fails instead, so that Juju runs it again: its member could
        not leave etcd. One that does not run is missed already, and where no unit stays nobody
        needs it.

        Raises:
            reconcile.StaysError: the others may lose their quorum with the member.
        """
        if isinstance(error, (SettingsError, ForeignError)):
            return
        with contextlib.suppress(errors.EtcdError):
            juju_exec.wake(unit_context.WAKE_LONGEST, self.unit.name, self.charm_dir)
        if isinstance(event, ops.UpdateStatusEvent):
            return
        try:
            leaves = self.peers.dying and self.peers.planned() > 0
            needed = leaves and service.state() is Service.RUNNING
        except (PeerError, errors.EtcdError):
            needed = goal_state.is_removed(self.unit.name)
        if needed:
            self.unit.status = ops.BlockedStatus(unit_status.fault(error).printable)
            raise StaysError(str(error)) from error

    def _reconcile(self, event: ops.EventBase) -> None:
        node = self.node()
        self.reconcile(node, event=event)
        # Until its turn to restart etcd serves at the old one. No event tells of that, nor that
        # what kept an earlier hook from this is over.
        self.unit.set_ports(*{node.settings.port, node.port})

    def reconcile(
        self,
        node: Node,
        recover: str | None = None,
        *,
        event: ops.EventBase | None = None,
    ) -> None:
        """Bring everything in line that an event may have moved, see `hook.course`."""
        self._shown = run.run(self, node, recover, event=event)
        install.report_version(self.unit)

    def _on_secret_remove(self, event: ops.SecretRemoveEvent) -> None:
        """Have Juju forget keys that were replaced, and that no unit reads any more.

        Juju before 3.6.11 removes revision 12 together with revision 1 (juju/juju#20782), and each
        tells of revisions of a secret that is gone (#20794): that one has no label.
        """
        if event.secret.label and self.model.juju_version >= "3.6.11":
            event.remove_revision()

    def _on_collect_unit_status(self, event: ops.CollectStatusEvent) -> None:
        if (own := self._shown) is not None:
            event.add_status(ops.StatusBase.from_name(own.status, own.printable))
            own.tell()

    def _on_pre_commit(self, _: ops.EventBase) -> None:
        self.peers.check_lead()  # the last act of each hook and action

    # Parts

    def node(self) -> Node:
        """This unit's parts, as they are now.

        Raises:
            owner.ForeignError: the etcd of this machine is another's.
            configs.SettingsError: the configuration cannot be used.
            peers.PeerError: the peer relation cannot be read.
            errors.DataError: this unit's storage, or the disk of its data, is not mounted.
        """
        machine_owner.check(self._me(), lambda: self.peers.told)
        attached = [storage.location for storage in self.model.storages["data"]]
        noted = Notes(self.unit.name)
        mounted = noted.storage(attached[0]) if attached else None
        if not attached:
            noted.await_disk(service.DATA_ROOT)
        root, storage = data_root.place(service.DATA_ROOT, mounted)
        config = deployment.effective_config(
            self.config, self.peers, self.certificates.relation_id
        )
        settings = config_rollout.read(config, self.peers, self.app.name)
        return Node(
            unit=self.unit.name,
            peers=self.peers,
            options=config,
            certificates=store.Store(),
            charm_dir=self.charm_dir,
            state=HookState(self.peers.me(), settings, Root(root), storage),
            external_ca=self.certificates.related,
        )

    def backups(self, node: Node) -> Backups:
        """Where this application's backups go."""
        s3 = self.s3.choice(node.settings.s3_encryption, node.settings.s3_kms_key)
        return Backups.of(self, node, s3)

    def _me(self) -> machine_owner.Owner:
        return machine_owner.Owner(self.model.uuid, self.model.name, self.app.name, self.unit.name)


if __name__ == "__main__":
    gc.freeze()  # The imported modules stay alive, so the collector need not scan them.
    # Nothing is kept between hooks: with a full disk, a database there would fail every one.
    name = f"{os.environ['JUJU_UNIT_NAME'].replace('/', '-')}.db"
    files.keep_in_memory(pathlib.Path(".unit-state.db"), name)
    ops.main(EtcdCharm)
    if os.environ.get("JUJU_DISPATCH_PATH") == "hooks/remove":
        files.forget_in_memory(name)
