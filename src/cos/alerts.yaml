# Alert rules of one application, as Prometheus reads them. %%juju_topology%% becomes the matchers that
# name the model and the application. Limits of etcd's own metrics are those of its mixin.
groups:
  - name: etcd
    rules:
      - alert: EtcdMemberDown
        expr: >-
          (etcd_charm_member_up{%%juju_topology%%}
          unless ignoring (reason) etcd_charm_status{reason="joining",%%juju_topology%%}) == 0
          unless etcd_charm_member_closed{%%juju_topology%%} == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdmemberdown
          summary: etcd of {{ $labels.juju_unit }} does not answer
          description: "`juju status` says what is wrong, and what ends it."
      - alert: EtcdMemberSilent
        expr: >-
          avg by (juju_model, juju_model_uuid, juju_application, member)
          (etcd_charm_member_answers{%%juju_topology%%}) <= 0.5
        for: 3m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdmembersilent
          summary: The member {{ $labels.member }} of {{ $labels.juju_application }} does not answer
          description: >-
            Start its machine, or mend the network to it. Where the machine is gone for good:
            `juju remove-unit --force UNIT`.
      - alert: EtcdMembersMissing
        expr: >-
          max by (juju_model, juju_model_uuid, juju_application)
          (etcd_charm_members_answering{%%juju_topology%%})
          < count by (juju_model, juju_model_uuid, juju_application)
          (count by (juju_model, juju_model_uuid, juju_application, member)
          (etcd_charm_member_answers{%%juju_topology%%}))
        for: 10m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdmembersmissing
          summary: Only {{ $value }} members of {{ $labels.juju_application }} answer
          description: "`juju status` says which one does not, and what to do."
      - alert: EtcdQuorumAtRisk
        expr: >-
          max by (juju_model, juju_model_uuid, juju_application)
          (etcd_charm_quorum_margin{%%juju_topology%%}) == 0
          and max by (juju_model, juju_model_uuid, juju_application)
          (etcd_charm_members{%%juju_topology%%} - etcd_charm_learners{%%juju_topology%%}) > 2
        for: 3m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdquorumatrisk
          summary: The next member of {{ $labels.juju_application }} that is lost stops all writes
          description: "`juju status` says which member does not answer. Bring it back, or replace its unit."
      - alert: EtcdQuorumLost
        expr: >-
          max by (juju_model, juju_model_uuid, juju_application)
          (etcd_charm_quorum_margin{%%juju_topology%%}) < 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdquorumlost
          summary: No quorum of the members of {{ $labels.juju_application }} answers, and nobody can write
          description: "`juju status` says what to do."
      - alert: EtcdNothingScraped
        expr: absent(etcd_charm_member_up{%%juju_topology%%})
        for: 10m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdnothingscraped
          summary: No unit of {{ $labels.juju_application }} publishes metrics
          description: All machines may be down, or the agents on them. `juju status` shows them.
      - alert: EtcdNotScraped
        expr: up{%%juju_topology%%} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdnotscraped
          summary: The metrics of {{ $labels.juju_unit }} cannot be read
          description: "`juju ssh {{ $labels.juju_unit }} systemctl status etcd-keeper` says why."
      - alert: EtcdNoLeader
        expr: etcd_server_has_leader{%%juju_topology%%} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdnoleader
          summary: etcd of {{ $labels.juju_unit }} knows no leader
          description: It takes no write. `juju status` says what to do.
      - alert: EtcdLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{%%juju_topology%%}[15m]) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdleaderchanges
          summary: etcd of {{ $labels.juju_unit }} saw {{ $value | printf "%.0f" }} leaders come in 15 minutes
          description: Disks or the network are slower than election-timeout bears.
      - alert: EtcdSlowFsync
        expr: >-
          histogram_quantile(0.99,
          rate(etcd_disk_wal_fsync_duration_seconds_bucket{%%juju_topology%%}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdslowfsync
          summary: The disk of {{ $labels.juju_unit }} takes {{ $value | humanizeDuration }} for the log (p99)
          description: Give etcd's data a faster disk, or one of its own (the data storage).
      - alert: EtcdSlowCommit
        expr: >-
          histogram_quantile(0.99,
          rate(etcd_disk_backend_commit_duration_seconds_bucket{%%juju_topology%%}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdslowcommit
          summary: The disk of {{ $labels.juju_unit }} takes {{ $value | humanizeDuration }} for the database (p99)
          description: Give etcd's data a faster disk, or one of its own (the data storage).
      - alert: EtcdDatabaseNearQuota
        expr: >-
          etcd_mvcc_db_total_size_in_bytes{%%juju_topology%%}
          / etcd_server_quota_backend_bytes{%%juju_topology%%} > 0.9
        for: 10m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcddatabasenearquota
          summary: The database of {{ $labels.juju_unit }} fills {{ $value | humanizePercentage }} of its quota
          description: >-
            At the quota the whole cluster refuses writes. Run
            `juju run {{ $labels.juju_application }}/leader compact`, then
            `juju run {{ $labels.juju_application }}/leader defrag --wait=1h`, or raise
            quota-backend-bytes.
      - alert: EtcdDiskNearlyFull
        expr: etcd_charm_disk_free_bytes{%%juju_topology%%} < 1073741824
        for: 10m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcddisknearlyfull
          summary: Only {{ $value | humanize1024 }}B are free on the disk of etcd's data of {{ $labels.juju_unit }}
          description: >-
            At a full disk etcd stops. `juju ssh {{ $labels.juju_unit }} sudo du -xhd2 /var/lib/etcd
            /home/ubuntu` shows what takes it.
      - alert: EtcdDatabaseFragmented
        expr: >-
          etcd_mvcc_db_total_size_in_use_in_bytes{%%juju_topology%%}
          / etcd_mvcc_db_total_size_in_bytes{%%juju_topology%%} < 0.5
          and etcd_mvcc_db_total_size_in_bytes{%%juju_topology%%} > 104857600
        for: 1h
        labels: {severity: info}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcddatabasefragmented
          summary: Over half of the database file of {{ $labels.juju_unit }} is free
          description: "`juju run {{ $labels.juju_application }}/leader defrag --wait=1h` gives the space back."
      - alert: EtcdAlarmArmed
        expr: etcd_charm_alarms{%%juju_topology%%} > 0
        labels: {severity: critical}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdalarmarmed
          summary: The alarm {{ $labels.alarm }} is armed
          description: The cluster refuses writes. `juju status` says what to do.
      - alert: EtcdMemberStalled
        expr: >-
          max without (fault)
          (etcd_charm_member_fault{fault=~"hung|slow-disk|busy",%%juju_topology%%}) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdmemberstalled
          summary: etcd on {{ $labels.juju_unit }} runs but serves no reads
          description: "`juju status` says whether it is hung, busy or waiting for its disk."
      - alert: EtcdMemberDiverged
        expr: etcd_charm_member_fault{fault=~"diverged|disputed",%%juju_topology%%} == 1
        labels: {severity: critical}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdmemberdiverged
          summary: The data on {{ $labels.juju_unit }} differs from that of other members
          description: >-
            Clients of this member may read wrong data. The charm replaces the member if a
            majority agrees. Otherwise `juju status` says what to do.
      - alert: EtcdLearnerStays
        expr: >-
          max by (juju_model, juju_model_uuid, juju_application)
          (etcd_charm_learners{%%juju_topology%%}) > 0
          unless max by (juju_model, juju_model_uuid, juju_application)
          (changes(etcd_charm_members{%%juju_topology%%}[30m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdlearnerstays
          summary: A member of {{ $labels.juju_application }} has been a learner for an hour
          description: >-
            It does not catch up. `juju status` names it: look at its disk, and at
            the network to it.
      - alert: EtcdOutdated
        expr: etcd_charm_outdated{%%juju_topology%%} == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdoutdated
          summary: etcd {{ $labels.version }} of {{ $labels.juju_unit }} is out of support or lacks fixes
          description: "`juju run {{ $labels.juju_unit }} health` says which ones, and which release to attach."
      - alert: EtcdMemberCountMismatch
        expr: >-
          max by (juju_model, juju_model_uuid, juju_application)
          (etcd_charm_members{%%juju_topology%%})
          != max by (juju_model, juju_model_uuid, juju_application)
          (etcd_charm_units{%%juju_topology%%})
          unless max by (juju_model, juju_model_uuid, juju_application)
          (changes(etcd_charm_members{%%juju_topology%%}[30m])
          + changes(etcd_charm_units{%%juju_topology%%}[30m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdmembercountmismatch
          summary: >-
            {{ $labels.juju_application }} has {{ $value }} members in etcd, and another number of
            units in Juju
          description: "`juju status` says which unit does not join or does not leave."
      - alert: EtcdCertificateEnds
        expr: >-
          etcd_charm_certificate_days{certificate!~".+-authority",%%juju_topology%%} < 14
          and etcd_charm_certificate_left_ratio{%%juju_topology%%} < 0.2
        for: 10m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdcertificateends
          summary: The {{ $labels.certificate }} certificate of {{ $labels.juju_unit }} ends in {{ $value | printf "%.1f" }} days
          description: >-
            It should have been renewed when a third of its lifetime was left. `juju status`
            says why, of the unit or of the application on the certificates relation.
      - alert: EtcdAuthorityEnds
        expr: >-
          etcd_charm_certificate_days{certificate=~".+-authority",%%juju_topology%%} < 365
          and etcd_charm_certificate_left_ratio{%%juju_topology%%} < 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdauthorityends
          summary: The {{ $labels.certificate }} of {{ $labels.juju_unit }} ends in {{ $value | printf "%.1f" }} days
          description: >-
            Whatever it signed ends with it. `juju run {{ $labels.juju_unit }} certificates` shows it.
            Give the application on the certificates relation another one well before, so that
            clients can learn it.
      - alert: EtcdAuthorityEndsSoon
        expr: >-
          etcd_charm_certificate_days{certificate=~".+-authority",%%juju_topology%%} < 30
          and etcd_charm_certificate_left_ratio{%%juju_topology%%} < 0.2
        for: 10m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdauthorityendssoon
          summary: The {{ $labels.certificate }} of {{ $labels.juju_unit }} ends in {{ $value | printf "%.1f" }} days
          description: >-
            Whatever it signed ends with it. `juju run {{ $labels.juju_unit }} certificates` shows it.
            Give the application on the certificates relation another one.
  - name: etcd-backup
    rules:
      - alert: EtcdBackupTooOld
        expr: >-
          min by (juju_model, juju_model_uuid, juju_application)
          (etcd_backup_exposed_seconds{%%juju_topology%%})
          > 120 + 2 * max by (juju_model, juju_model_uuid, juju_application)
          (etcd_backup_worst_case_seconds{%%juju_topology%%})
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdbackuptooold
          summary: >-
            The writes of the last {{ $value | humanizeDuration }} are in no backup of
            {{ $labels.juju_application }}
          description: "`juju run {{ $labels.juju_application }}/leader health` says why. +Inf: there is no backup."
      - alert: EtcdBackupFails
        expr: etcd_backup_failures{%%juju_topology%%} >= 3
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdbackupfails
          summary: "{{ $value }} tries of {{ $labels.juju_unit }} to take a backup failed in a row"
          description: "`juju run {{ $labels.juju_unit }} health` says why."
      - alert: EtcdArchiveLate
        expr: >-
          max by (juju_model, juju_model_uuid, juju_application)
          (etcd_archive_lag_seconds{%%juju_topology%%})
          > 60 + 2 * max by (juju_model, juju_model_uuid, juju_application)
          (etcd_archive_interval_seconds{%%juju_topology%%})
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdarchivelate
          summary: The archive of {{ $labels.juju_application }} lacks the changes of {{ $value | humanizeDuration }}
          description: "`juju run {{ $labels.juju_application }}/leader health` says why."
      - alert: EtcdArchiveStopped
        expr: >-
          max by (juju_model, juju_model_uuid, juju_application)
          (etcd_archive_interval_seconds{%%juju_topology%%})
          unless max by (juju_model, juju_model_uuid, juju_application)
          (etcd_archive_lag_seconds{%%juju_topology%%})
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdarchivestopped
          summary: No unit archives the changes of {{ $labels.juju_application }}
          description: "`juju run {{ $labels.juju_application }}/leader health` says why."
      - alert: EtcdArchiveNotProven
        expr: >-
          min by (juju_model, juju_model_uuid, juju_application)
          (etcd_archive_proven_age_seconds{%%juju_topology%%})
          - min by (juju_model, juju_model_uuid, juju_application)
          (etcd_backup_proven_age_seconds{%%juju_topology%%})
          > 7200 + 3 * max by (juju_model, juju_model_uuid, juju_application)
          (etcd_backup_interval_seconds{%%juju_topology%%})
        for: 1h
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdarchivenotproven
          summary: >-
            The archive of {{ $labels.juju_application }} is proven {{ $value | humanizeDuration }} less
            far than backups
          description: "`juju run {{ $labels.juju_application }}/leader health` says why. Backups can be restored."
      - alert: EtcdArchiveNotCopied
        expr: >-
          min by (juju_model, juju_model_uuid, juju_application)
          (etcd_archive_copy_age_seconds{%%juju_topology%%})
          > 3600 + 2 * max by (juju_model, juju_model_uuid, juju_application)
          (etcd_archive_interval_seconds{%%juju_topology%%})
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdarchivenotcopied
          summary: >-
            The second remote of {{ $labels.juju_application }} lacks the changes of the last
            {{ $value | humanizeDuration }}
          description: "`juju run {{ $labels.juju_application }}/leader health` says why. The archive goes on."
      - alert: EtcdBackupNotProven
        expr: >-
          min by (juju_model, juju_model_uuid, juju_application)
          (etcd_backup_proven_age_seconds{%%juju_topology%%})
          > 172800 + 2 * max by (juju_model, juju_model_uuid, juju_application)
          (etcd_backup_interval_seconds{%%juju_topology%%} > 0)
        for: 1h
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdbackupnotproven
          summary: The newest proven backup of {{ $labels.juju_application }} is {{ $value | humanizeDuration }} old
          description: >-
            `juju run {{ $labels.juju_application }}/leader verify-backup --wait=1h` proves one now, or says
            why it cannot be restored.
      - alert: EtcdProofFailed
        expr: etcd_backup_last_error{%%juju_topology%%, of="proof"} > 0
        labels: {severity: critical}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdprooffailed
          summary: The newest backup of {{ $labels.juju_application }} could not be proven
          description: >-
            {{ $labels.error }}. `juju run {{ $labels.juju_application }}/leader create-backup --wait=1h`
            takes another one.
      - alert: EtcdBackupNotCopied
        expr: >-
          min by (juju_model, juju_model_uuid, juju_application)
          (etcd_backup_copy_age_seconds{%%juju_topology%%})
          - min by (juju_model, juju_model_uuid, juju_application)
          (etcd_backup_proven_age_seconds{%%juju_topology%%})
          > 3600 + 2 * max by (juju_model, juju_model_uuid, juju_application)
          (etcd_backup_interval_seconds{%%juju_topology%%} > 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/troubleshooting/alerts.md#etcdbackupnotcopied
          summary: >-
            The second remote of {{ $labels.juju_application }} lacks the backups of the last
            {{ $value | humanizeDuration }}
          description: "`juju run {{ $labels.juju_application }}/leader health` says why. Backups go on."
