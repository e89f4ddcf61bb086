"""Every status reason, with its messages, its cause and the remedy.

`docs/reference/statuses.md` is generated from this table. The keys are public: they appear in a
metric label and in the result of `health`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

if TYPE_CHECKING:
    from collections.abc import Mapping


class Reason(msgspec.Struct, frozen=True):
    """The documentation of one status reason.

    Attributes:
        status: the Juju status: active, waiting, maintenance or blocked.
        messages: the messages that it shows. `…` stands for variable text.
        cause: what has happened.
        charm: what the charm does about it, "" for nothing. A leading "It" means the charm.
        operator: what the operator should do, "" for nothing.
    """

    status: str
    messages: tuple[str, ...]
    cause: str
    charm: str
    operator: str = ""


REASONS: Mapping[str, Reason] = {
    "installing": Reason(
        "maintenance",
        ("Installing etcd",),
        "etcd, its certificates or its configuration are not in place yet.",
        "",
    ),
    "founding": Reason(
        "waiting",
        (
            "Waiting to bootstrap the cluster: … of … units ready",
            "Bootstrapping the cluster…",
            "The new cluster lost too many units before its first start. …",
        ),
        "The cluster is new.",
        "It bootstraps when all planned units are ready, or after 90 seconds with those that are.",
        "If a unit never comes up, run `juju remove-unit --force UNIT`.",
    ),
    "held": Reason(
        "blocked",
        ("Not bootstrapped: …", "Not started: waiting for the volume of …"),
        "The remote has backups that you may need, or cannot be read. Or the attached volumes are "
        "not those of all members.",
        "It starts no empty cluster, and none from data that may be older.",
        "Restore a backup, or fix access to the remote. For an empty cluster, set `cluster-name` "
        "to an unused name. Attach a missing volume, or run `recover` if it is lost.",
    ),
    "joining": Reason(
        "waiting",
        (
            "Joining the cluster",
            "Catching up as a learner",
            "Catching up as a learner: …",
            "Waiting for … to join first",
            "Waiting for the downgrade to finish before joining",
            "Fetching etcd … from the members",
            "etcd … cannot join members that run …. Attach a release that the members can upgrade "
            "to",
            "Waiting for quorum…",
        ),
        "The unit is new, or its data was replaced.",
        "It adds one learner at a time, and promotes it when it has caught up.",
    ),
    "healthy": Reason(
        "active",
        ("Healthy with … known peers", "Healthy with … known peers; …"),
        "Every unit runs a healthy voter, there are no other members, and no alarm is armed.",
        "",
    ),
    "degraded": Reason(
        "waiting",
        (
            "Waiting for quorum…",
            "… is not responding…",
            "… is restarting",
            "… is rebooting…",
            "… has not returned from its reboot…",
            "No quorum while … reboots",
            "Rebooting the machine",
            "… is being defragmented. Clients use the other members",
            "… has not started yet",
            "… is stopped, or a firewall rejects its peer port. …",
            "… is hung or still loading its data. …",
            "… is starting, or its client port is blocked. …",
            "The certificate of … is not valid yet. …",
            "… not joined yet",
            "Waiting for … to confirm the switch to the running cluster",
            "… not switched to the running cluster yet",
            "The cluster has no raft leader",
            "Member … belongs to no Juju unit. …",
            "The unit of member … was removed. …",
            "… has a CORRUPT alarm",
            "The cluster has a … alarm",
            "… has different data from the majority…",
            "… serves no reads…",
            "… is catching up as a learner",
            "… cannot connect to other members…",
            "Large packets are lost between this unit and …",
            "NOSPACE on … blocks writes. …",
        ),
        "The cluster serves, or soon will, but a member or unit has a problem.",
        "It removes members that have no unit, repairs what it can, and with `recover-nospace` "
        "frees a full database (NOSPACE).",
        "If a member is not responding, start its machine, or read its unit's status. For a "
        "member without a unit, run `juju run etcd/leader member-remove member=ID`. If NOSPACE "
        "stays, run `juju ssh UNIT sudo journalctl -u etcd-keeper`.",
    ),
    "database-full": Reason(
        "blocked",
        (
            "Database is full: …. Delete keys…",
            "Database is full of old revisions …",
            "Database is full again after repeated clean-ups. …",
            "Database is full. …",
        ),
        "The database has reached its quota, so etcd serves only reads and deletions.",
        "It disarms the alarm once keys are deleted, history expires or the quota is raised.",
        "`juju run etcd/leader usage --wait=1h` shows what fills the database.",
    ),
    "upgrading": Reason(
        "maintenance",
        (
            "Testing etcd … on copies of the data: …",
            "Upgrading etcd to …",
            "Converting the data for etcd …",
            "Downgrading etcd to …",
            "Rolling back to etcd …",
        ),
        "etcd is being upgraded, downgraded or rolled back.",
        "It restarts one unit at a time, while all members are healthy.",
        "If there is no progress, `juju status` names the unhealthy member.",
    ),
    "restoring": Reason(
        "maintenance",
        (
            "Preparing the restore: … of … units ready…",
            "Starting the restored cluster…",
            "Waiting for the Juju leader to confirm the running cluster",
            "Opening the restored cluster to clients",
        ),
        "A restore is in progress.",
        "If a unit misses the deadline in the message, the restore continues if the others have "
        "quorum, and is rolled back otherwise.",
        "See [A restore does not finish](../troubleshooting/index.md#a-restore-does-not-finish).",
    ),
    "rolled-back": Reason(
        "maintenance",
        ("Restore or recovery failed, returning to the old data: …",),
        "The new cluster failed, or did not become healthy in time. No client has reached it. If "
        "the old data has no quorum, this status lasts five minutes, so that all units can put "
        "their data back.",
        "",
        "Fix the cause, and try again when the status has changed.",
    ),
    "quorum-lost": Reason(
        "blocked",
        (
            "No quorum",
            "No quorum. …",
            "No quorum: all members have new addresses. …",
            "No quorum on any unit. …",
            "Large packets are lost between this unit and …",
            "The restored cluster has no quorum…, and there is no old data to roll back to. …",
            "A majority of members was removed, so quorum is lost. …",
            "No unit has found the cluster's data so far. …",
        ),
        "Most voters are gone or unreachable, so the cluster accepts no writes.",
        "It waits, unless `recover-quorum-loss` is on and their units were removed.",
        "Start the machines, or fix the network. If they are lost for good, "
        "[recover](../how-to/recover-quorum-loss.md) before you remove any unit.",
    ),
    "recovering": Reason(
        "maintenance",
        (
            "Preparing the recovery from …",
            "Recovery is waiting for …",
            "Recovering the cluster from the data of …",
            "No unit has the cluster's data. Restoring the newest stored data",
            "Recovering from the attached disks…",
            "A majority of members was removed. Recovering",
            "A majority of members was removed. Recovering. Waiting for …",
        ),
        "A recovery is in progress, or the units were deployed with disks that hold data.",
        "It starts a new cluster from the newest data, and keeps the other data.",
        "If it waits for a machine that is lost, run `juju remove-unit --force UNIT`.",
    ),
    "not-recovered": Reason(
        "blocked",
        (
            "Recovery from the newest data (…) failed: …",
            "Recovery from the backups, which are newer than …, failed: …",
            "Not recovered: the backups are newer than …, but …",
        ),
        "The newest data cannot be used, for example because a disk is full.",
        "It keeps retrying, and never uses older data by itself.",
        "Fix the cause. To use older data from a unit, run `juju run etcd/leader recover "
        "unit=UNIT`.",
    ),
    "leaving": Reason(
        "maintenance",
        (
            "Leaving the load balancer",
            "Leaving the cluster",
            "Cannot leave yet: …",
            "Saving the last writes to …",
        ),
        "The unit is being removed.",
        "It waits until the others have quorum without it, or the remote has its last writes.",
        "If it cannot leave, start the named machine, or run `juju add-unit etcd`. If the remote "
        "fails, repair it within the time that the status shows.",
    ),
    "corrupt": Reason(
        "blocked",
        ("Data is unusable (…)…", "The data of … is not this cluster's, and is not served…"),
        "A unit's data is damaged, or was replaced by hand, as with `etcdutl snapshot restore`.",
        "It moves the data aside and rejoins once the others have quorum.",
        "Start the other machines. If they are lost, run `recover` if a usable database is left, "
        "and otherwise `restore`.",
    ),
    "different": Reason(
        "blocked",
        (
            "Members hold different data, so writes are blocked. …",
            "… hold different data, and no majority agrees. …",
            "The data of … differs, but may be right: … only copied another member. …",
        ),
        "It is not known which member is wrong. If etcd noticed the difference, a CORRUPT alarm "
        "blocks writes.",
        "Once a majority agrees, the charm replaces the member that differs, and keeps its old "
        "data. A member that only copied another does not count.",
        "See [Members hold different "
        "data](../troubleshooting/index.md#members-hold-different-data).",
    ),
    "hung": Reason(
        "blocked",
        ("… is hung and serves no reads. …",),
        "etcd was restarted three times within an hour, or a restart would cost quorum. A "
        "blocked journald is one cause.",
        "It tries again an hour after the first restart, if the others have quorum.",
        "Start any member that is down, and see "
        "[EtcdMemberStalled](../troubleshooting/alerts.md#etcdmemberstalled). To restart etcd "
        "now, run `juju exec --unit UNIT -- systemctl kill -s KILL etcd`.",
    ),
    "clock": Reason(
        "blocked",
        (
            "Peer certificates are not valid at this machine's time, …",
            "The CAs are not valid at this machine's time, …",
        ),
        "This machine's clock is wrong, or all the others are, or the leader's was far ahead "
        "when it created the CAs.",
        "It replaces a unit's certificates once its clock is right.",
        "Set the clock: `juju ssh UNIT sudo timedatectl set-ntp true`. If the CAs are still not "
        "valid, see [Certificate errors](../troubleshooting/index.md#certificate-errors).",
    ),
    "down": Reason(
        "blocked",
        ("etcd cannot run: …", "etcd is stopped. …"),
        "etcd exits at start-up, for example on a full disk or a port in use, or was stopped "
        "during a pause.",
        "It keeps trying, unless it is paused.",
        "Fix the cause. For details, run `juju ssh UNIT sudo journalctl -u etcd`.",
    ),
    "fenced": Reason(
        "waiting",
        ("Stopped etcd: a restored or recovered cluster runs …",),
        "A restore or recovery has replaced the cluster.",
        "The unit rejoins once Juju reports the new cluster.",
    ),
    "replaced": Reason(
        "blocked",
        ("Stopped etcd: the standby … was promoted. …",),
        "The standby has ordered this application to stop.",
        "",
        "Point all clients to the promoted application, and remove this one. If the promotion "
        "was a mistake, run `juju run etcd/leader reinstate`.",
    ),
    "standby": Reason(
        "active",
        ("Standby: …",),
        "The standby serves no clients, and has verified that it can restore its primary.",
        "",
    ),
    "standby-waiting": Reason(
        "waiting",
        ("Standby: …",),
        "The standby is still downloading or verifying its primary's newest backup.",
        "",
    ),
    "standby-blocked": Reason(
        "blocked",
        ("Standby: …",),
        "The standby lacks some of its primary's data, or cannot check whether it does.",
        "It keeps trying.",
        "Fix the cause. If the primary is lost, `juju run etcd/leader promote --wait=1h` shows "
        "what a promotion would restore.",
    ),
    "promotion-blocked": Reason(
        "blocked",
        ("Not promoted yet: …",),
        "The standby's cluster does not start, its order cannot be written, or another standby "
        "was promoted first.",
        "It keeps trying for about 70 minutes after `promote`, and may still stop the primary.",
        "Fix the cause, or run `promote` again. To keep the primary, remove this application.",
    ),
    "stuck": Reason(
        "blocked",
        (
            "Still a learner: … cannot connect to the peer port …",
            "Failed to join … times within an hour. …",
            "This unit's data was replaced … times within an hour. …",
        ),
        "The unit and a voter cannot connect in both directions, or three repairs have failed "
        "within an hour.",
        "It promotes the learner once it can, and repeats a repair an hour after the first.",
        "Open the peer port between all members. Otherwise replace the unit: run `juju "
        "remove-unit UNIT` and `juju add-unit etcd`.",
    ),
    "conflict": Reason(
        "blocked",
        ("Not started: the disks hold data of different clusters. …",),
        "The charm cannot know which of the attached disks you want.",
        "",
        "Run `juju run etcd/leader recover unit=UNIT` with the unit whose data you want.",
    ),
    "record-outdated": Reason(
        "blocked",
        ("Juju's records are older than etcd's data. …",),
        "The Juju controller was probably restored from a backup.",
        "It leaves etcd running, and makes no repairs, restarts or changes for clients.",
        "Run `juju run etcd/leader recover`, and then the command that it prints.",
    ),
    "awaiting-remote": Reason(
        "waiting",
        ("Waiting until … to start etcd, because …",),
        "This new unit has the volume of a cluster with a standby, and cannot read the remote to "
        "see whether that was promoted.",
        "",
        "If the standby was promoted, fix the remote or remove this unit.",
    ),
    "data-lost": Reason(
        "blocked",
        ("No unit has the cluster's data…",),
        "Every unit has reported that it has no data.",
        "It starts nothing.",
        "If `juju storage` lists a disk with the data, run `juju attach-storage UNIT DISK`. "
        "Otherwise [restore a backup](../how-to/recover-total-loss.md). Without one, run `juju "
        "remove-application etcd` and deploy again.",
    ),
    "takeover-blocked": Reason(
        "blocked",
        (
            "Ready to take over. Run …",
            "Cannot take over: …",
            "Cannot join: …",
            "The takeover was cancelled. …",
            "No quorum during the takeover. …",
            "This member's data is unusable (…), and nothing is replaced during a takeover. …",
            "Cannot remove the old members until most units run a healthy member. …",
        ),
        "The takeover waits for you.",
        "It repairs nothing, and checks a failed precondition about once a minute.",
        "`juju run etcd/leader take-over` lists all preconditions.",
    ),
    "takeover-serving": Reason(
        "active",
        ("Serving alongside the old members …. Move the clients, then …",),
        "All units have joined the old cluster.",
        "It takes backups, but does not repair, defragment or upgrade.",
        "Move the clients to the units, then run `juju run etcd/leader finish-take-over`.",
    ),
    "takeover": Reason(
        "maintenance",
        ("Finishing the takeover: …", "Cancelling the takeover: …"),
        "Every unit must run a hook to finish or cancel the takeover.",
        "",
        "If it waits for a unit whose machine is lost, run `juju remove-unit --force UNIT`.",
    ),
    "certificates": Reason(
        "waiting",
        ("…certificate…", "…CA…"),
        "The CA on `certificates` has not responded. If its response is unusable, the status is "
        "blocked.",
        "etcd keeps any certificate that it has.",
        "Check the CA's application. To use the cluster's own CA instead, run "
        "`juju remove-relation etcd APPLICATION`.",
    ),
    "configuration": Reason(
        "blocked",
        ("Invalid …", "etcd cannot start with …"),
        "An option is not valid, or could mean two things.",
        "Only that option's [group](values.md#refused-values) keeps its previous values. Backups, "
        "repairs and actions continue.",
        "Set the option as the message says. `health` lists every refused value.",
    ),
    "relation": Reason(
        "blocked",
        ("… cannot be read …", "Juju cannot find the secret …", "Juju cannot access the secret …"),
        "Another unit's relation data, or a secret, cannot be read.",
        "etcd keeps running.",
        "Inspect the unit with `juju show-unit UNIT`, or the secret with `juju secrets`.",
    ),
    "client-access": Reason(
        "blocked",
        ("Rejected a request of …", "Authentication is off, so …"),
        "An application on `etcd-client` sent an unusable certificate, or asked for a user or "
        "prefix that is taken. Or an application or a limited certificate needs `authentication`.",
        "Each client keeps any access that it had.",
        "Follow the message. For a rejected request, you can also remove the relation.",
    ),
    "backups": Reason(
        "blocked",
        (
            "Backups …",
            "The newest … is …",
            "The newest backup failed verification: …",
            "Expired backups cannot be deleted: …",
            "The archive of changes is …",
            "The secret in rclone-config cannot be read…",
            "The secret backup-passphrase …",
            "Two s3-credentials relations exist. …",
            "The data of the s3-credentials relation cannot be read",
            "Waiting for … S3 credentials…",
            "… provides no bucket. …",
            "The S3 settings from … are invalid: …",
            "Cannot update the configuration of etcd-keeper and etcd-admin: …",
        ),
        "Backups are failing, out of date or misconfigured. The status is waiting until a "
        "relation provides credentials.",
        "etcd keeps serving, and the keeper retries.",
        "See [Backups fail](../troubleshooting/backups.md).",
    ),
    "keeper": Reason(
        "blocked",
        ("etcd-keeper keeps failing at …",),
        "A task of the keeper has failed for a minute, or been stuck for an hour.",
        "etcd keeps serving.",
        "See [EtcdKeeperTaskFailing](../troubleshooting/alerts.md#etcdkeepertaskfailing).",
    ),
    "packages": Reason(
        "blocked",
        (
            "apt cannot install …",
            "… etcd resource …",
            "The etcd bundled with the charm …",
            "the installation of etcd …",
            "Cannot install etcd in …",
        ),
        "etcd, or a package that backups need, could not be installed.",
        "It retries in each `update-status`. An installed etcd keeps serving.",
        "For details, run `juju ssh UNIT sudo apt-get install PACKAGE`. Without a package "
        "archive, see [Deploy](../how-to/deploy.md#deploy-without-a-package-archive).",
    ),
    "machine": Reason(
        "blocked",
        (
            "This machine's etcd belongs to …",
            "This machine already has an etcd …",
            "… does not own its machine's etcd…",
        ),
        "The machine has an etcd, or its data or configuration, that is not this unit's.",
        "It leaves that etcd alone.",
        "Run `juju add-unit etcd`, then `juju remove-unit UNIT`. Or follow the message to import "
        "that etcd's data.",
    ),
    "machine-tool": Reason(
        "blocked",
        (
            "… cannot be read now…",
            "Cannot continue: …",
            "The charm needs python3.…, but this machine has …",
            "This unit's storage is not mounted at …",
            "Stopped etcd because Juju is detaching its storage, …",
            "…",
        ),
        "A system command or a disk operation failed during a hook.",
        "It leaves etcd as it is, and retries in the next hook.",
        "Fix the cause that the message names.",
    ),
}
"""Every status reason by key. The planner's reasons, one for each `State`, come first."""
