"""The actions: those about the cluster here, those about backups and certificates beside it."""

from __future__ import annotations

import dataclasses
import json
import os
import sys
from typing import TYPE_CHECKING, Any

import errors
from commands import answering, backup_actions, certificate_actions, operations, recover
from hook import idle, launcher, packages
from hook import restore as restores
from tls import client_archive

if TYPE_CHECKING:
    import ops

    from cluster import generation as generations

_BROUGHT = {
    "authentication": "authentication will be on: users, passwords and roles become those of then",
    "alarms": "it was taken with an alarm armed, which is disarmed once the cluster is healthy",
}
"""What a restore brings along besides keys, for the operator."""
_SOURCES = ("path", "backup-id", "revision", "time")
_UNSEALED = (
    "the backup's manifest was not sealed by this application: whether it is the one that you "
    "mean, only its content tells"
)


class Actions(answering.Actions):
    """Answers what is asked of the cluster; the other kinds hang on it."""

    def __init__(self, etcd: ops.CharmBase, port: answering.Port):
        super().__init__(etcd, port, "actions")
        self.backups = backup_actions.BackupActions(etcd, port)
        self.certificates = certificate_actions.CertificateActions(etcd, port)
        self.observe(
            {
                "health": self._on_health,
                "snapshot": self._on_snapshot,
                "restore": self._on_restore,
                "member-list": self._on_member_list,
                "endpoint-status": self._on_endpoint_status,
                "member-remove": self._on_member_remove,
                "move-leader": self._on_move_leader,
                "recover": self._on_recover,
                "alarm-list": self._on_alarm_list,
                "alarm-disarm": self._on_alarm_disarm,
                "compact": self._on_compact,
                "defrag": self._on_defrag,
                "upgrade": self._on_upgrade,
                "downgrade": self._on_downgrade,
                "pre-upgrade-check": self._on_pre_upgrade_check,
                "pause-upgrade": self._on_pause_upgrade,
                "resume-upgrade": self._on_resume_upgrade,
            }
        )
        if launcher.RESTORE in os.environ:
            self.framework.observe(etcd.on.update_status, self._on_ordered_restore)

    @answering.answers
    def _on_health(self, _: ops.ActionEvent) -> dict[str, Any]:
        node = self._charm.node()
        ends = {name: end for name, (_, end) in node.certificate_dates().items()}
        with node.client() as online:
            return operations.health(online, node.settings.quota_bytes, ends).as_results()

    @answering.answers
    def _on_snapshot(self, event: ops.ActionEvent) -> dict[str, Any]:
        info = restores.take(self._charm.node(), event.params["target"])
        return {
            "snapshot": {
                "path": str(info.path),
                "size": str(info.size),
                "sha256": info.sha256,
                "revision": str(info.revision),
            },
            "copy": {"cmd": client_archive.copy_command(self._charm.unit.name, info.path)},
        }

    @answering.answers
    def _on_restore(self, event: ops.ActionEvent) -> dict[str, Any]:
        return self._restore(event.params)

    def _on_ordered_restore(self, _: ops.UpdateStatusEvent) -> None:
        """`etcd-admin restore` asked for it, and reads what is printed."""
        try:
            told = {"results": self._restore(json.loads(os.environ[launcher.RESTORE]))}
        except answering.REFUSALS as error:
            told = {"refused": str(error)}
        sys.stdout.write(json.dumps(told) + "\n")

    def _restore(self, params: dict[str, Any]) -> dict[str, Any]:
        self.refuse_without_lead("restore", params)
        node = self._charm.node()
        with self._charm.peers.leading():  # a large file takes long to be read
            source, chosen = self._source(params)
            proposal = restores.propose(
                node,
                source,
                known=lambda: self._charm.backups(node).high(),
                keep=params["target"],
                skip_backup=params["skip-backup"],
            )
            restores.serve(node, proposal)
        idle.forget()  # a look that comes before the record is told would say active again
        self._charm.peers.set_proposal(proposal)
        self._charm.peers.set_state("withdrawn", "")
        waits = f"preparing the restore: 0 of {len(proposal.founders)} units ready"
        node.say(waits)  # who waits for active again must not find it still
        detail = proposal.detail
        brought = [_BROUGHT[word] for word in detail.carries.split(",") if word]
        return {
            "generation": str(proposal.number),
            "revision": str(detail.revision),
            "units": ",".join(founder.unit for founder in proposal.founders),
            "message": "; ".join(
                [
                    *([chosen] if chosen else []),
                    "verified; the units restore it now, juju status tells its end",
                    f"its revisions go on after {detail.high}, above all that were ever seen",
                    *brought,
                    *([_UNSEALED] if detail.authentic == "no" else []),
                ]
            ),
        }

    def _source(self, params: dict[str, Any]) -> tuple[generations.Detail, str]:
        """What to restore, verified where it is a file, and what there is to say of a moment."""
        node = self._charm.node()
        given = [key for key in _SOURCES if params.get(key) is not None]
        if len(given) > 1:
            words = " and ".join(given)
            raise answering.RefusedError(f"{words} exclude each other: give one of them")
        if given and not params[given[0]]:
            raise answering.RefusedError(f"{given[0]} has no value: nothing was changed")
        if params.get("cluster-name") and given in ([], ["path"]):
            raise answering.RefusedError(
                "cluster-name goes with backup-id, time or revision: nothing was changed"
            )
        if params.get("backup-id"):
            _, detail = self._charm.backups(node).chosen(
                params["backup-id"], params["cluster-name"]
            )
            return detail, ""
        if given and given[0] != "path":
            return self._charm.backups(node).moment(
                *answering.moment(params), params["cluster-name"]
            )
        path = params.get("path") or packages.resource(self._charm.model, "snapshot")
        if not path:
            raise answering.RefusedError(
                "nothing to restore: give path=, backup-id=, time= or revision=, or attach the "
                "snapshot resource"
            )
        missing = params["allow-missing-hash"]
        return restores.propose_file(node, str(path), allow_missing_hash=missing), ""

    @answering.answers
    def _on_member_list(self, event: ops.ActionEvent) -> dict[str, Any]:
        with self._charm.node().client() as online:
            return operations.member_list(online).as_results(event.params["format"])

    @answering.answers
    def _on_endpoint_status(self, event: ops.ActionEvent) -> dict[str, Any]:
        with self._charm.node().client() as online:
            return operations.endpoint_status(online).as_results(event.params["format"])

    @answering.answers
    def _on_member_remove(self, event: ops.ActionEvent) -> dict[str, Any]:
        node = self._charm.node()
        with node.client() as online:
            units = node.peers.units()
            return operations.member_remove(online, event.params["member"], units).as_results()

    @answering.answers
    def _on_move_leader(self, event: ops.ActionEvent) -> dict[str, Any]:
        with self._charm.node().client() as online:
            return operations.move_leader(online, event.params["to"]).as_results()

    @answering.answers
    def _on_alarm_list(self, _: ops.ActionEvent) -> dict[str, Any]:
        with self._charm.node().client() as online:
            return operations.alarm_list(online).as_results()

    @answering.answers
    def _on_alarm_disarm(self, _: ops.ActionEvent) -> dict[str, Any]:
        with self._charm.node().client() as online:
            return operations.alarm_disarm(online).as_results()

    @answering.answers
    def _on_compact(self, event: ops.ActionEvent) -> dict[str, Any]:
        revision, physical = (event.params[key] for key in ("revision", "physical"))
        with self._charm.node().client() as online:
            return operations.compact(online, revision, physical).as_results()

    @answering.answers
    def _on_defrag(self, event: ops.ActionEvent) -> dict[str, Any]:
        node = self._charm.node()
        with node.client() as online:
            done = operations.defrag(online, event.params["member"], node.member, event.log)
        return done.as_results(event.params["format"])

    @answering.answers
    def _on_upgrade(self, event: ops.ActionEvent) -> dict[str, Any]:
        return self._change_release("upgrade", event.params)

    @answering.answers
    def _on_downgrade(self, event: ops.ActionEvent) -> dict[str, Any]:
        return self._change_release("downgrade", event.params)

    @answering.answers
    def _on_pre_upgrade_check(self, event: ops.ActionEvent) -> dict[str, Any]:
        return self._change_release("pre-upgrade-check", event.params)

    def _change_release(self, action: str, params: dict[str, Any]) -> dict[str, Any]:
        from hook import reconcile  # costly, and most actions plan nothing

        self.refuse_without_lead(action, params)
        node = self._charm.node()
        node.ready = True  # else nobody would be asked
        view = reconcile.look(node, leader=True)
        if not params.get("confirm"):
            return operations.check_release(view).as_results()
        node.peers.set_upgrade(operations.other_release(view, action))
        node.wake_in(0)
        idle.forget()
        return {"message": "every unit tries it on a copy of its data first: see juju status"}

    @answering.answers
    def _on_pause_upgrade(self, _: ops.ActionEvent) -> dict[str, Any]:
        return self._pause("pause-upgrade", paused=True)

    @answering.answers
    def _on_resume_upgrade(self, _: ops.ActionEvent) -> dict[str, Any]:
        return self._pause("resume-upgrade", paused=False)

    def _pause(self, action: str, *, paused: bool) -> dict[str, Any]:
        self.refuse_without_lead(action)
        record = self._charm.peers.upgrade()
        if record is None or not record.phase.open:
            raise answering.RefusedError("no upgrade is under way: nothing was changed")
        self._charm.peers.set_upgrade(dataclasses.replace(record, paused=paused))
        self._charm.node().wake_in(0)
        idle.forget()
        return {"upgrade": "paused" if paused else "goes on"}

    @answering.answers
    def _on_recover(self, event: ops.ActionEvent) -> dict[str, Any]:
        self.refuse_without_lead("recover", event.params)
        node = self._charm.node()
        try:
            with node.client() as online:
                online.health()
        except errors.EtcdError:
            pass
        else:
            raise answering.RefusedError("the cluster answers: there is nothing to recover")
        if (proposal := node.peers.proposal()) is not None:
            raise answering.RefusedError(
                "a restore or a recovery is under way already, on "
                f"{', '.join(each.unit for each in proposal.founders)}: juju status says what it "
                "waits for"
            )
        committed, own = node.peers.generation(), node.root.disk(facts=True)
        # A machine that is off since before the last restore told of data that was replaced.
        told = [u for u in node.peers.units() if not committed or u.token == committed.token]
        disks = {u.name: u.facts for u in told if u.alive and u.facts}
        ours = not committed or own.token == committed.token
        if own.facts is not None and ours and not node.peers.dying:
            disks[node.unit] = own.facts
        silent = [
            u.name
            for u in node.peers.units()
            if u.name not in disks and committed and u.token == committed.token
        ]
        if not disks:
            raise answering.RefusedError(recover.nowhere(silent))
        broken = {u.name for u in told if u.broken}  # etcd does not start from those
        best = max(disks, key=lambda name: (name not in broken, disks[name]))
        unit = event.params["unit"] or best
        if unit not in disks:
            raise answering.RefusedError(
                f"{unit} holds no data: choose one of {', '.join(sorted(disks))}"
            )
        held = {
            name.replace("/", "-"): f"revision {f.revision}, term {f.term}, index {f.index}"
            for name, f in disks.items()
        }
        words = recover.loss(unit, disks, silent)
        if not event.params["confirm"]:
            command = f"juju run {node.unit} recover unit={unit} confirm=true"
            members, left = recover.left_behind_by(node)
            words = "; ".join(filter(None, (words, left)))
            return {"disks": held, "members": members, "message": words, "run": command}
        self._charm.reconcile(node, recover=unit)
        if node.peers.proposal() is None:  # something else came first
            raise answering.RefusedError(
                f"the recovery from {unit} did not begin: juju status says why, try again then"
            )
        return {"disks": held, "message": f"recovering from {unit}; {words}"}
