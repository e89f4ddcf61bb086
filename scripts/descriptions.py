"""What the manual says about the keeper's tasks."""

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
