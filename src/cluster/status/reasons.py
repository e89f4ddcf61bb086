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
        "etcd, its certificates or its configuration are not on the machine yet.",
        "It installs the packages and requests certificates.",
    ),
    "founding": Reason(
        "waiting",
        (
            "Waiting to bootstrap the cluster: … of … units ready",
            "Bootstrapping the cluster…",
            "The new cluster lost too many units before its first start. …",
        ),
        "The planned units are not all ready, or are starting the cluster for the first time.",
        "It bootstraps the cluster when all planned units are ready, or after 90 seconds with the "
        "units that are ready by then.",
        "Wait. If a unit never comes up, run `juju remove-unit --force UNIT`.",
    ),
    "held": Reason(
        "blocked",
        ("Not bootstrapped: …",),
        "The backup remote has backups that the charm will not restore automatically, or the "
        "remote cannot be read.",
        "It does not start an empty cluster, because the backups may hold data that you need.",
        "Follow the message: restore a backup, or fix access to the remote. To start a new, empty "
        "cluster instead, set `cluster-name` to an unused name.",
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
        "It adds one learner at a time, with the etcd release that the members run, and promotes "
        "it to a voter when it has caught up.",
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
        "The cluster is serving, or soon will be, but a member or unit has a problem. Several "
        "problems are separated by semicolons.",
        "It removes members that have no unit, and repairs the members that it can. NOSPACE means "
        "that the database is full. Unless `recover-nospace` is false, the charm then compacts, "
        "defragments and disarms the alarm.",
        "Start the machine of a member that is not responding. If its machine is up, see the "
        "status of that member's unit. For a member that belongs to no unit, run "
        "`juju run etcd/leader member-remove member=ID`. If NOSPACE stays, run "
        "`juju ssh UNIT sudo journalctl -u etcd-keeper`.",
    ),
    "database-full": Reason(
        "blocked",
        (
            "Database is full: …. Delete keys…",
            "Database is full of old revisions …",
            "Database is full again after repeated clean-ups. …",
            "Database is full. …",
        ),
        "The database has reached its quota, and the charm cannot make room. etcd serves reads "
        "and deletions, but rejects other writes.",
        "It keeps checking. When keys are deleted, history expires or the quota is raised, it "
        "frees the space and disarms the alarm.",
        "Follow the message. `juju run etcd/leader usage --wait=1h` shows what fills the "
        "database.",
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
        "etcd is being upgraded or downgraded, or a failed release is being rolled back.",
        "It restarts one unit at a time, the raft leader last, and only while all members are "
        "healthy.",
        "Wait. If there is no progress, a member is unhealthy, and `juju status` names it.",
    ),
    "restoring": Reason(
        "maintenance",
        (
            "Preparing the restore: … of … units ready…",
            "Starting the restored cluster…",
            "Opening the restored cluster to clients",
        ),
        "An operator or `recover-total-loss` has started a restore.",
        "It prepares the data on every unit, stops the old cluster and starts the new one. It "
        "lets clients in when the new cluster is healthy. If a unit has not started the new "
        "cluster by the deadline, which the message shows after a minute, the restore continues "
        "without that unit if the others have quorum, and is rolled back otherwise.",
        "Start the machine and the Juju agent of the unit that the message names. If the machine "
        "is lost, run `juju remove-unit --force UNIT`.",
    ),
    "rolled-back": Reason(
        "maintenance",
        ("Restore or recovery failed, returning to the old data: …",),
        "The new cluster failed on a unit, or did not become healthy in time.",
        "It starts the previous data again. No client has reached the new cluster.",
        "Fix the cause that the message names, and try again.",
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
        "A majority of the voters is gone or unreachable, so the cluster accepts no writes.",
        "It waits for the missing voters. It recovers automatically only if `recover-quorum-loss` "
        "is on and the missing units were removed from Juju.",
        "Start the machines, or fix the network. Only if machines are permanently lost, run `juju "
        "run etcd/leader recover`, which only shows a preview. Read it before you remove any "
        "unit. A recovery can lose the newest writes.",
    ),
    "recovering": Reason(
        "maintenance",
        (
            "Preparing the recovery from …",
            "Recovery is waiting for …",
            "Recovering the cluster from the data of …",
            "No unit has the cluster's data. Restoring the newest verified backup",
            "Recovering from the attached disks…",
            "A majority of members was removed. Recovering",
            "A majority of members was removed. Recovering. Waiting for …",
        ),
        "An operator, `recover-quorum-loss` or `recover-total-loss` has started a recovery, or "
        "the units were deployed with disks that hold data.",
        "It starts a new cluster from the disk with the newest data, and keeps the other units' "
        "data.",
        "If it waits for a machine that is lost, run `juju remove-unit --force UNIT`.",
    ),
    "not-recovered": Reason(
        "blocked",
        ("Recovery from the newest data (…) failed: …",),
        "The cluster could not be started from the newest data, for example because the disk is "
        "full or the data is damaged.",
        "It retries every minute. It never uses older data automatically.",
        "Fix the cause that the message names. To use another unit's older data, run "
        "`juju run etcd/leader recover unit=UNIT`.",
    ),
    "leaving": Reason(
        "maintenance",
        ("Leaving the load balancer", "Leaving the cluster", "Cannot leave yet: …"),
        "The unit is being removed.",
        "It removes the unit's member when the others have quorum without it.",
        "If the unit cannot leave, start the machine that the message names, or run "
        "`juju add-unit etcd`.",
    ),
    "corrupt": Reason(
        "blocked",
        ("Data is unusable (…)…",),
        "etcd cannot use this unit's data.",
        "It keeps the data in place until the other members have quorum without this member. It "
        "then moves the data aside and rejoins.",
        "Start the other machines. If they cannot be brought back, run the action that the "
        "message names: `recover` if a usable database file is left, otherwise `restore`.",
    ),
    "different": Reason(
        "blocked",
        (
            "Members hold different data, so writes are blocked. …",
            "… hold different data, and no majority agrees. …",
            "The data of … differs, but may be right: … only copied another member. …",
        ),
        "Members hold different data, and it is not known yet which of them is wrong. If etcd "
        "noticed it, a CORRUPT alarm blocks writes.",
        "If a majority agrees, the charm replaces the member that differs, keeps that member's "
        "old data and disarms the alarm. Otherwise it changes nothing. A member that only copied "
        "another does not count towards the majority.",
        "Start any member that is down. If there is still no majority, compare the members with "
        "`juju run etcd/leader health`. Then run `juju remove-unit UNIT` for the unit with the "
        "wrong data, or `juju run etcd/leader restore time=latest dry-run=true --wait=1h`.",
    ),
    "hung": Reason(
        "blocked",
        ("… is hung and serves no reads. …",),
        "This unit's etcd runs but serves no reads. It was restarted three times within an hour, "
        "or a restart would interrupt quorum. A blocked journald is one cause: etcd waits when it "
        "cannot write its log.",
        "It restarts etcd again once an hour has passed since the first of those restarts, and "
        "the other members have quorum without this member.",
        "Start any member that is down. Check journald, the disk and the network of the machine: "
        "`juju ssh UNIT sudo journalctl -u etcd`. To restart etcd now, run "
        "`juju exec --unit UNIT -- systemctl kill -s KILL etcd`.",
    ),
    "clock": Reason(
        "blocked",
        (
            "Peer certificates are not valid at this machine's time, …",
            "The CAs are not valid at this machine's time, …",
        ),
        "This machine's clock is wrong, or the clocks of all the other machines are wrong. Or the "
        "leader's clock was far ahead when it created the CAs.",
        "It leaves the data as it is, and replaces a unit's certificates once its clock is right.",
        "Set the clock: `juju ssh UNIT sudo timedatectl set-ntp true`. If the CAs are still not "
        "valid, see [Certificate errors](../troubleshooting/index.md#certificate-errors).",
    ),
    "down": Reason(
        "blocked",
        ("etcd cannot run: …", "etcd is stopped. …"),
        "etcd exits at start-up because of its machine, for example because the disk is full or "
        "read-only, or a port is in use. Or etcd was stopped while the charm is paused.",
        "It keeps trying to start etcd, unless it is paused.",
        "Fix the cause that the message names. For details, run "
        "`juju ssh UNIT sudo journalctl -u etcd`.",
    ),
    "fenced": Reason(
        "waiting",
        ("Stopped etcd: a restored or recovered cluster runs …",),
        "A restore or recovery has replaced the cluster, and Juju has not notified this unit of "
        "the new cluster yet.",
        "It keeps etcd stopped. It rejoins once Juju reports the new cluster.",
    ),
    "replaced": Reason(
        "blocked",
        ("Stopped etcd: the standby … was promoted. …",),
        "This application's standby was promoted, and has ordered it to stop through the remote.",
        "It keeps etcd stopped.",
        "Point all clients to the promoted application, and then remove this one. "
        "If the promotion was a mistake, run `juju run etcd/leader reinstate`.",
    ),
    "standby": Reason(
        "active",
        ("Standby: …",),
        "The application is a standby. It serves no clients, and has proved that it can restore "
        "its primary.",
        "It keeps reading the primary's backups and archive.",
    ),
    "standby-waiting": Reason(
        "waiting",
        ("Standby: …",),
        "The standby has not yet proved that it can restore its primary.",
        "It downloads and verifies the newest backup.",
    ),
    "standby-blocked": Reason(
        "blocked",
        ("Standby: …",),
        "The standby lacks some of its primary's data, or cannot check whether it does.",
        "It keeps what it has, and keeps trying.",
        "Fix the cause that the message names. If the primary is lost, run "
        "`juju run etcd/leader promote --wait=1h` to see what a promotion would restore.",
    ),
    "promotion-blocked": Reason(
        "blocked",
        ("Not promoted yet: …",),
        "The standby's cluster does not start, its order to the primary cannot be written, or "
        "another standby was promoted first. The leader's status says which.",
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
        "The unit and a voter cannot connect to each other in both directions. Or, within an "
        "hour, the unit has failed to join three times in a row, or has had its data replaced "
        "three times.",
        "It promotes the learner once the connections work. After three attempts, it tries again "
        "one hour after the first.",
        "Open the peer port between all members. If that is not the cause, replace the unit: run "
        "`juju remove-unit UNIT` and `juju add-unit etcd`.",
    ),
    "conflict": Reason(
        "blocked",
        ("Not started: the disks hold data of different clusters. …",),
        "The attached disks hold data of several clusters, and the charm cannot know which one "
        "you want.",
        "It does not start etcd on any of the disks.",
        "Run `juju run etcd/leader recover unit=UNIT` with the unit whose data you want.",
    ),
    "record-outdated": Reason(
        "blocked",
        ("Juju's records are older than etcd's data. …",),
        "A unit has data from a restore or a recovery that Juju has no record of. This happens "
        "when the Juju controller is restored from a backup.",
        "It leaves etcd running, and makes no repairs, restarts or changes for clients.",
        "Run `juju run etcd/leader recover`, and then the command that it prints.",
    ),
    "awaiting-remote": Reason(
        "waiting",
        ("Waiting until … to start etcd, because …",),
        "This new unit has the volume of a cluster with a standby. It cannot read the backup "
        "remote, so it does not know whether the standby was promoted.",
        "It starts etcd when it can read the remote, or else at the time shown.",
        "If the standby was promoted, fix the remote or remove this unit.",
    ),
    "data-lost": Reason(
        "blocked",
        ("No unit has the cluster's data…",),
        "Every unit has reported that it has none of the cluster's data.",
        "It starts nothing until the operator chooses what to restore.",
        "If `juju storage` lists a disk with the data, run `juju attach-storage UNIT DISK`. "
        "Otherwise run `juju run etcd/leader restore time=latest dry-run=true --wait=1h`, and "
        "then the command that it prints. If there is no backup, run "
        "`juju remove-application etcd` and deploy again for an empty cluster.",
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
        "The option `take-over` is set, and the takeover waits for you.",
        "It starts no cluster of its own, and repairs nothing in the old cluster. It checks a "
        "failed precondition again about once a minute.",
        "Follow the message. Before a takeover, `juju run etcd/leader take-over` lists all "
        "preconditions.",
    ),
    "takeover-serving": Reason(
        "active",
        ("Serving alongside the old members …. Move the clients, then …",),
        "All units have joined the old cluster. Both sets of members serve the same data.",
        "It takes backups. It does not repair, defragment or upgrade any member.",
        "Move the clients to the units, then run `juju run etcd/leader finish-take-over`.",
    ),
    "takeover": Reason(
        "maintenance",
        ("Finishing the takeover: …", "Cancelling the takeover: …"),
        "You have asked to finish or to cancel a takeover.",
        "To finish, it removes the old members and moves to its own peer CA. To cancel, it "
        "removes the units' members. Both wait for every unit to run a hook.",
        "If it waits for a unit whose machine is lost, run `juju remove-unit --force UNIT`.",
    ),
    "certificates": Reason(
        "waiting",
        ("…certificate…", "…CA…"),
        "The CA on the `certificates` relation has not responded. If its response cannot be used, "
        "the status is blocked.",
        "etcd keeps serving with its current certificate. If it has none, it waits.",
        "Check the CA's application. To use the cluster's own CA instead, run "
        "`juju remove-relation etcd APPLICATION`.",
    ),
    "configuration": Reason(
        "blocked",
        ("… set it to …", "etcd cannot start with …"),
        "An option, or a combination of options, is not valid.",
        "etcd keeps running with the previous values.",
        "Set the option as the message says. `juju config etcd` lists all options.",
    ),
    "relation": Reason(
        "blocked",
        ("… cannot be read …", "Juju cannot find the secret …", "Juju cannot access the secret …"),
        "Another unit's relation data, or one of the application's secrets, cannot be read.",
        "It changes nothing, and etcd keeps running.",
        "Inspect the unit with `juju show-unit UNIT`, or the secret with `juju secrets`.",
    ),
    "client-access": Reason(
        "blocked",
        ("Rejected a request of …", "Authentication is off, so applications on etcd-client …"),
        "An application on `etcd-client` sent an unusable certificate, or asked for a user or a "
        "prefix that is already taken. Or `authentication` is false while applications are "
        "related.",
        "It reports the reason on the relation. The application keeps any access that it had, and "
        "all other clients are served.",
        "Correct the certificate or the prefix in that application, or remove the relation.",
    ),
    "backups": Reason(
        "blocked",
        (
            "Backups …",
            "The newest … is …",
            "The newest backup failed verification: …",
            "Expired backups cannot be deleted: …",
            "The archive of changes is …",
            "The secret rclone-config cannot be read: …",
            "Two s3-credentials relations exist. …",
            "The data of the s3-credentials relation cannot be read",
            "Waiting for … S3 credentials…",
            "… provides no bucket. …",
            "The S3 settings from … are invalid: …",
            "Cannot update the configuration of etcd-keeper and etcd-admin: …",
        ),
        "Backups are failing, out of date or misconfigured. The status is waiting while another "
        "application has yet to provide credentials.",
        "etcd keeps serving. The keeper retries, and the status clears when it succeeds.",
        "Fix the cause that the message names. To retry at once, run "
        "`juju run etcd/leader create-backup --wait=1h`. If the earlier backups are missing, or "
        "the cluster went back in time, the message gives the command to run instead.",
    ),
    "keeper": Reason(
        "blocked",
        ("etcd-keeper keeps failing at …",),
        "A background task of the service etcd-keeper has kept failing for a minute or more, or "
        "has been stuck for an hour. The message names the task and its error.",
        "etcd keeps serving. The keeper retries, and the status clears when the task succeeds.",
        "Read `journalctl -u etcd-keeper` on the unit, and fix the cause. If the task is stuck, "
        "run `sudo systemctl restart etcd-keeper` there.",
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
        "It retries on every `update-status` hook. An installed etcd keeps serving.",
        "Fix the cause that the message names. For details, run "
        "`juju ssh UNIT sudo apt-get install PACKAGE`. If the machine cannot reach a package "
        "archive, see [Deploy](../how-to/deploy.md#deploy-without-a-package-archive).",
    ),
    "machine": Reason(
        "blocked",
        (
            "This machine's etcd belongs to …",
            "This machine already has an etcd …",
            "… does not own its machine's etcd…",
        ),
        "The machine has an etcd process, data or configuration that is not this unit's.",
        "It leaves that etcd alone.",
        "Move the unit to another machine: run `juju add-unit etcd`, then "
        "`juju remove-unit UNIT`. Or follow the message to move that etcd aside and import its "
        "data.",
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
