"""The sections of the references of options and actions. Each belongs to exactly one."""

OPTIONS = {
    "Most used": (
        "backup-interval backup-retention archive quota-backend-bytes authentication paused"
    ),
    "Store backups": (
        "backup-remote rclone-config backup-passphrase backup-copy-remote cluster-name"
        " archive-interval archive-retention backup-bandwidth backup-compact s3-encryption"
        " s3-kms-key-id local-snapshot-interval"
    ),
    "Set addresses": "port http-port peer-port metrics-port client-address certificate-extra-sans",
    "Secure access": (
        "shared-prefixes trust-client-authority authority-overlap certificate-key-type"
        " tls-min-version"
    ),
    "Free space": (
        "auto-compaction-retention auto-compaction-mode auto-defrag auto-defrag-free-percent"
        " auto-defrag-free-bytes auto-defrag-window auto-defrag-single-member"
    ),
    "Recover": "recover-nospace recover-quorum-loss recover-total-loss standby-of drill",
    "Upgrade etcd": "upgrade-policy etcd-source",
    "Tune etcd": (
        "heartbeat-interval election-timeout max-request-bytes max-txn-ops snapshot-count"
        " watch-progress-notify-interval lease-checkpoints log-level extra-settings"
    ),
    "Migrate": (
        "take-over take-over-credentials channel management_port heartbeat_interval"
        " election_timeout snapshot_count"
    ),
}


ACTIONS = {
    "Most used": (
        "health generate-client-certificates create-backup list-backups restore upgrade"
    ),
    "Inspect the cluster": "member-list endpoint-status usage check-machine report",
    "Connect clients": (
        "endpoints list-client-certificates revoke-client-certificate check-authentication"
    ),
    "Manage CAs": "certificates rotate-ca finish-rotation",
    "Manage backups": "snapshot verify-backup pin-backup unpin-backup delete-backup",
    "Find and undo a mistake": "history preview diff-backup undelete",
    "Repair and maintain": (
        "recover restart member-remove move-leader compact defrag alarm-list alarm-disarm"
    ),
    "Control an upgrade": "pre-upgrade-check pause-upgrade resume-upgrade downgrade",
    "Run a standby": "export-credentials promote reinstate",
    "Take over a cluster": "take-over finish-take-over cancel-take-over",
    "Classic charm": "package-client-credentials debug",
}
