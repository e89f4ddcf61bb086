"""What the manual says about the keeper's tasks and the state files."""

TASKS = {
    "backups": (
        "Takes scheduled backups. Starts `verification` and `secondary-copy` for them, and "
        "`archiver` and `archive-outbox` for uploads to the change archive."
    ),
    "local-snapshots": "Takes and prunes local snapshots.",
    "maintenance": (
        "Limits history, defragments, and recovers from NOSPACE. During a pause, it only reports "
        "what it would do. Starts `key-scan` to name the largest prefixes."
    ),
    "disk-space": "Notices a filling disk, and has etcd release its write-ahead log.",
    "monitor": "Notices alarms and lost members between hooks.",
    "stall-watchdog": "Notices a hung member.",
    "data-watchdog": "Notices diverged data.",
    "auth-watch": "Notices that authentication was enabled or disabled.",
    "size-recorder": "Records the size and the revision, for `usage` and `undelete`.",
    "disk-watch": "Names a slow disk in the status.",
    "crash-watch": "Records the crashes of etcd.",
    "reboot-watch": "Notices that updated packages ask for a reboot, or containers rule one out.",
    "fencing": "Stops this member if the cluster is restored without it.",
    "metrics-port": "Starts `metrics`, which serves metrics on this machine.",
    "remote-metrics-port": "Starts `remote-metrics`, which serves other machines.",
    "hook-trigger": "Triggers a hook when a task has found something.",
    "task-report": "Reports failing tasks to the charm.",
    "standby-archive": "Downloads the primary's changes.",
    "standby-backups": "Downloads and verifies the primary's backups.",
    "standby-fencing": "Stops this member when the standby is promoted.",
    "standby-fencing-copy": "Looks for a promotion on the second remote.",
    "standby-update": (
        "Sends revocations and new signing keys to the standby. The remote must allow overwrites."
    ),
}
"""The job of each task in `cluster.modes.table.TASKS`."""

STATE_FILES = {
    "/etc/etcd/admin.json": (
        "The endpoints and the state of the cluster, for `etcd-admin`.",
        "`etcd-admin` fails. The next full reconcile writes it again.",
    ),
    "/etc/etcd/http-urls.json": (
        "With `http-port`, the URL of that port for each member's client URL.",
        "Other members' metrics and versions cannot be read until the next full reconcile.",
    ),
    "/etc/etcd/keeper.json": (
        "The keeper's inputs: its configuration, the mode, the options of maintenance, the "
        "scrapers' certificates, and the current and former members.",
        "The keeper's tasks wait until the next full reconcile, and former members are forgotten.",
    ),
    "/etc/etcd/keeper-secrets.json": (
        "The inputs that only root may read: the remotes, the signing keys, the expiry dates to "
        "report, a standby's primary, and a primary's update for its standbys.",
        "Backups fail, rather than go unsigned, until the next full reconcile. There is no "
        "previous remote to fall back on.",
    ),
    "/etc/etcd/tls/checked.json": (
        "When, and against which CAs and addresses, the certificates were last found to be "
        "current.",
        "The certificates are checked again.",
    ),
    "/etc/etcd/tls/heeded": (
        "The list of revoked serial numbers from which the CRL was made.",
        "The CRL is written again.",
    ),
    "/etc/etcd/tls/request.json": (
        "The signing request for an external CA, with its private key.",
        "A new key and request are made.",
    ),
    "/etc/etcd/tls/restart-request": (
        "The leader's last request for a rolling restart. etcd must restart when it changes.",
        "The next hook writes it again.",
    ),
    "/etc/etcd/tls/{name}/facts.json": (
        "The properties of a certificate, so that a hook need not parse it.",
        "The certificate is parsed again.",
    ),
    "/run/etcd-charm/configured": (
        "The fingerprint of the options that etcd's next start reads.",
        "The options count as not written yet.",
    ),
    "/run/etcd-charm/data-check.json": (
        "When the check of this member's data is overdue. It is in memory, because a full disk is"
        " a likely reason for that.",
        "No check is overdue.",
    ),
    "/run/etcd-charm/data-examined": (
        "The result of the last check for damaged data.",
        "The data is checked again.",
    ),
    "/run/etcd-charm/divergence.json": (
        "Says that the member's data differs from that of other members.",
        "No difference is known.",
    ),
    "/run/etcd-charm/etcd-killed": (
        "The charm is killing etcd on purpose, so systemd's report of a failure needs no hook.",
        "One more hook runs.",
    ),
    "/run/etcd-charm/converted-options": (
        "The options that were in force before a refresh, until the leader has recorded them.",
        "They are converted again.",
    ),
    "/run/etcd-charm/failed-options": (
        "The fingerprint of options with which etcd failed at a restart.",
        "Those options may be tried again.",
    ),
    "/run/etcd-charm/hold": (
        "Makes the start script start etcd on restored data in a way that lets clients in later "
        "without a restart.",
        "etcd starts with client access blocked, and is restarted to let clients in.",
    ),
    "/run/etcd-charm/hung-restarts.json": (
        "The monotonic times at which a hung etcd was restarted.",
        "The restarts are counted from zero.",
    ),
    "/run/etcd-charm/idle.json": (
        "What the last full reconcile of an idle unit observed.",
        "The next `update-status` runs a full reconcile.",
    ),
    "/run/etcd-charm/install-problem": (
        "The error of the last attempt to install etcd. Its mtime delays the next attempt.",
        "The last attempt did not fail.",
    ),
    "/run/etcd-charm/joins.json": (
        "The times of this unit's recent attempts to join.",
        "The attempts are counted from zero.",
    ),
    "/run/etcd-charm/keeper-request": (
        "Exists from when the keeper asks for a hook until the next full reconcile begins.",
        "The next `update-status` may end early.",
    ),
    "/run/etcd-charm/keeper-tasks.json": (
        "The keeper's tasks that keep failing.",
        "No task is reported as failing.",
    ),
    "/run/etcd-charm/client-traces.json": (
        "For each client relation, its departed units' addresses, and the connections that are "
        "older than its certificate.",
        "Removing the relation may restart the member without need.",
    ),
    "/run/etcd-charm/suspect-connections.json": (
        "The connections that may be a revoked client's. etcd must restart if one stays open.",
        "The next hook chooses them again, unless the unit has published that none is left.",
    ),
    "/run/etcd-charm/last-writes": (
        "The monotonic time until which a removed unit tries to save its last writes, or 0 once "
        "it has finished.",
        "The next hook of the removal tries again, with the whole time limit.",
    ),
    "/run/etcd-charm/leaving-since": (
        "The monotonic time at which this leaving unit asked to be taken out of the load "
        "balancer.",
        "The unit has not asked yet.",
    ),
    "/run/etcd-charm/load-balancer": (
        "The members that the Juju leader has taken out of the load balancer.",
        "No load balancer is related.",
    ),
    "/run/etcd-charm/missed": (
        "The storage that a hook waited for without success. Later hooks do not wait for it.",
        "The next hook waits for the mount.",
    ),
    "/run/etcd-charm/progress.json": (
        "The progress of the running hook, for `etcd-admin`.",
        "No progress is shown.",
    ),
    "/run/etcd-charm/reason": (
        "The reason key of this unit's status.",
        "The reason is unknown.",
    ),
    "/run/etcd-charm/related-remote.json": (
        "The remote of the `s3-credentials` relation, with its credentials. It outlasts the "
        "relation, for the last writes of a removal.",
        "The next full reconcile writes it again, unless the relation is gone.",
    ),
    "/run/etcd-charm/boot-id": (
        "A random ID of this boot. The machine reboots if `restart reboot=true` has recorded it.",
        "The machine counts as rebooted.",
    ),
    "/run/etcd-charm/export-fingerprint": (
        "The fingerprint of a current export, for `health`.",
        "`health` shows none until the next full reconcile.",
    ),
    "/run/etcd-charm/move-failed.json": (
        "Why the data could not be moved to attached storage.",
        "The move is tried again, which restarts etcd.",
    ),
    "/run/etcd-charm/reboot-asked": (
        "The ID of the round for which the unit has asked Juju to reboot this boot.",
        "The unit asks again.",
    ),
    "/run/etcd-charm/resume": (
        "Lets a timer start etcd, if the machine stays up after etcd was stopped for a reboot.",
        "The next hook starts etcd.",
    ),
    "/run/etcd-charm/reported-release": (
        "The release whose version `juju status` shows.",
        "The version is reported again.",
    ),
    "/run/etcd-charm/since.json": (
        "The start times of the planner's timers.",
        "The timers start again.",
    ),
    "/run/etcd-charm/slow-disk": (
        "The percentage of etcd's syncs that are slow, while there are too many.",
        "The disk is not reported as slow.",
    ),
    "/run/etcd-charm/stall.json": (
        "Why the member serves no reads. The keeper rewrites it every few seconds.",
        "The member is not stalled.",
    ),
    "/run/etcd-charm/status.json": (
        "The status and the advisories of the last hook, for `health`.",
        "No advisories from that hook are shown.",
    ),
    "/run/etcd-charm/tried": (
        "The digests of the latest configurations with which etcd could start.",
        "A configuration is tested again.",
    ),
    "/run/etcd-charm/wake": (
        "A request for a hook. When it appears, systemd removes it and runs the charm.",
        "No hook is requested.",
    ),
    "/run/etcd-charm/wake-due": (
        "The same request as `wake`, from a timer. A later timer replaces it.",
        "No hook is requested.",
    ),
    "/usr/local/lib/etcd-{release}/package.seen": (
        "The sizes and mtimes of the package's binaries when they were staged.",
        "The package's binaries are staged again.",
    ),
    "/usr/local/lib/etcd-{release}/release.sha256": (
        "The digest of the tarball that the release was staged from.",
        "If it is missing, the release is from the distribution's package. If it is damaged, the "
        "tarball is unpacked again.",
    ),
    "/var/lib/etcd-charm/installing": (
        "Marks an unfinished installation, even across a reboot. apt writes `fetched` to it once "
        "the packages are downloaded.",
        "No installation is pending.",
    ),
    "/var/lib/etcd-charm/owner.json": (
        "The unit that owns this machine's etcd.",
        "A unit that has run here before claims the machine again. Any other unit does so only if"
        " it finds no etcd.",
    ),
    "/var/lib/etcd-charm/repairs.json": (
        "The recent repairs and restores of the whole cluster, which `health` shows.",
        "The next full reconcile rebuilds it from the units' databags.",
    ),
    "/var/lib/etcd-charm/source": (
        "The source of etcd at the last attempt to install it.",
        "A change of the source is not noticed until the next installation.",
    ),
    "/var/lib/etcd-charm/{member}-mounted": (
        "Where this unit's storage was last seen mounted.",
        "The charm does not wait for the storage to be mounted again.",
    ),
    "/var/lib/etcd-charm/{member}-stamp.json": (
        "A copy of the stamp of this unit's data.",
        "The next hook writes it again. If the stamp is lost too, the data is not served.",
    ),
    "/var/lib/etcd-charm/{member}-voters.json": (
        "The voters that a quorum last reported, for use after a loss of quorum.",
        "The voters are unknown until there is a quorum.",
    ),
    "/var/lib/etcd-charm/{member}.json": (
        "The last generation that this unit started, and the last restart locks that it used.",
        "The unit has started no generation, and used no lock.",
    ),
    "/var/lib/etcd-keeper/archive.json": (
        "The archiver's progress.",
        "This unit does not archive.",
    ),
    "/var/lib/etcd-keeper/compared.json": (
        "What the comparisons during backups have found about each member.",
        "The watchdog and the archiver do their own checks.",
    ),
    "/var/lib/etcd-keeper/crashes.json": (
        "etcd's crashes of the last day, oldest first.",
        "The keeper finds them in the journal again when it or etcd next starts.",
    ),
    "/var/lib/etcd-keeper/data-confirmed": (
        "Its mtime is when a comparison of hashes last confirmed this member's data. It holds the"
        " machine's boot ID of that time.",
        "If it is missing, the time until the next comparison starts again.",
    ),
    "/var/lib/etcd-keeper/folders/{digest}": (
        "The backups that this unit has seen in one folder of one remote.",
        "If it is missing, the folder is not known to have been in use. If it is damaged, the "
        "folder was in use, but its backups are unknown.",
    ),
    "/var/lib/etcd-keeper/maintenance.json": (
        "What automatic maintenance has done and found. It can name key prefixes.",
        "Maintenance starts again with no history.",
    ),
    "/var/lib/etcd-keeper/order-{place}.json": (
        "After a promotion: a copy of the signed order that stops the former primary.",
        "The order cannot be put back if it disappears from the remote.",
    ),
    "/var/lib/etcd-keeper/revisions.json": (
        "When the cluster reached each sampled revision.",
        "Compaction by age waits for new samples.",
    ),
    "/var/lib/etcd-keeper/sizes": (
        "One line for each measurement of the database: the Unix time, the cluster ID, the bytes "
        "in use and the revision.",
        "Growth is not forecast until there are enough new measurements. Without the archive, "
        "`undelete` and `usage` cannot relate earlier revisions to times.",
    ),
    "/var/lib/etcd-keeper/standby.json": (
        "On a standby: what the mirror can restore, and its problems.",
        "The standby is not ready until the keeper writes it again.",
    ),
    "/var/lib/etcd-keeper/status.json": (
        "The state of the backups, for the charm and the metrics.",
        "The keeper writes it again. If it does not, the status says that it is not reporting.",
    ),
    "/var/lib/etcd-keeper/uploads": (
        "The segments that the running archiver has uploaded. New lines are appended without a "
        "flush.",
        "The keeper lists the archive instead.",
    ),
    "/var/lib/etcd-removed/{name}/owner.json": (
        "The removed unit whose data this is, for the operator.",
        "Nothing: the charm never reads it.",
    ),
    "/var/lib/etcd/backup/standby/update.bin": (
        "On a standby: the primary's newest update, encrypted.",
        "The keeper downloads it again.",
    ),
    "/var/lib/etcd/backup/standby/{id}.json": (
        "On a standby: the manifest of the primary's newest verified backup.",
        "The keeper downloads and verifies a backup again.",
    ),
    "/var/lib/etcd/current/closed": (
        "Makes the start script start etcd with client access blocked.",
        "Clients may connect.",
    ),
    "/var/lib/etcd/current/copies.json": (
        "The last copy of the raft leader's database that was compared with the other members.",
        "Any copy that etcd reports counts as not compared.",
    ),
    "/var/lib/etcd/current/fenced": (
        "Why systemd must not start etcd on the data. It is flushed, and counts even if a full "
        "disk leaves it empty.",
        "If it is missing, etcd may start. If it is damaged, the next generation is taken to have"
        " replaced the data.",
    ),
    "/var/lib/etcd/current/finished": (
        "The last generation whose clean-up after a restore ran on this data.",
        "The clean-up runs again.",
    ),
    "/var/lib/etcd/current/stamp.json": (
        "The generation and the member that the data belongs to.",
        "The next hook or action writes it again from the copy on the machine. If the file is "
        "only unreadable, the hook retries.",
    ),
    "/var/lib/etcd/current/unchecked-copy": (
        "Marks data that came from the raft leader, and has not been compared since.",
        "The data counts like that of any other member.",
    ),
    "/var/lib/etcd/kept/{name}/kept.json": (
        "When and why the data was moved aside.",
        "The data is listed without those details.",
    ),
    "/var/lib/etcd/local-snapshots/{number}/interval": (
        "The seconds between local snapshots when this one was taken.",
        "Six hours are assumed.",
    ),
    "/var/lib/etcd/local-snapshots/{number}/manifest.json": (
        "The manifest of a local snapshot.",
        "The snapshot is not listed.",
    ),
}
"""For the path of each `StateFile`: what it holds, and what it means if it is lost or damaged."""
