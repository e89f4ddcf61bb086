"""The sections of the reference of options. Each option belongs to exactly one."""

OPTIONS = {
    "Most used": (
        "backup-interval backup-retention archive quota-backend-bytes authentication paused"
    ),
    "Store backups": (
        "backup-remote rclone-config backup-passphrase backup-copy-remote cluster-name"
        " archive-interval archive-retention backup-bandwidth backup-compact s3-encryption"
        " s3-kms-key-id local-snapshot-interval"
    ),
    "Set addresses": "port peer-port metrics-port client-address certificate-extra-sans",
    "Secure access": (
        "shared-prefixes trust-client-authority authority-overlap certificate-key-type"
        " tls-min-version"
    ),
    "Free space": (
        "auto-compaction-retention auto-compaction-mode auto-defrag auto-defrag-free-percent"
        " auto-defrag-free-bytes auto-defrag-window auto-defrag-single-member"
    ),
    "Recover": "recover-nospace recover-quorum-loss recover-total-loss standby-of",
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
