# Prometheus alert rules for one application. %%juju_topology%% is replaced by label matchers for the
# model and the application. A rule on a rate waits for longer than its window, so that one short
# event, such as a restart, cannot fire it.
groups:
  - name: etcd
    rules:
      - alert: EtcdMemberDown
        expr: >-
          (etcd_charm_member_up{%%juju_topology%%}
          unless ignoring (reason) etcd_charm_status{reason=~"joining|standby.*",%%juju_topology%%}) == 0
          unless etcd_charm_member_closed{%%juju_topology%%} == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: etcd on {{ $labels.juju_unit }} is not responding
          description: Run `juju status` to see the cause and the fix.
      - alert: EtcdMemberSilent
        expr: >-
          avg by (juju_model, juju_model_uuid, juju_application, member)
          (etcd_charm_member_answers{%%juju_topology%%}) <= 0.5
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.member }} of {{ $labels.juju_application }} is unreachable
          description: >-
            Start its machine, or fix the network to it. If the machine is lost for good, follow
            `juju status`, which says whether its unit can be removed yet.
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
          summary: Only {{ $value }} members of {{ $labels.juju_application }} are responding
          description: Run `juju status` to see which member is missing and what to do.
      - alert: EtcdQuorumAtRisk
        expr: >-
          max by (juju_model, juju_model_uuid, juju_application)
          (etcd_charm_quorum_margin{%%juju_topology%%}) == 0
          and max by (juju_model, juju_model_uuid, juju_application)
          (etcd_charm_members{%%juju_topology%%} - etcd_charm_learners{%%juju_topology%%}) > 2
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.juju_application }} will lose quorum if one more member fails"
          description: Run `juju status` to find the unreachable member. Bring it back, or replace its unit.
      - alert: EtcdQuorumLost
        expr: >-
          max by (juju_model, juju_model_uuid, juju_application)
          (etcd_charm_quorum_margin{%%juju_topology%%}) < 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.juju_application }} has lost quorum and cannot accept writes"
          description: Run `juju status` to see how to recover.
      - alert: EtcdNothingScraped
        expr: absent(etcd_charm_member_up{%%juju_topology%%})
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: No metrics are arriving from any unit of {{ $labels.juju_application }}
          description: All machines, or their monitoring agents, may be down. Check `juju status`.
      - alert: EtcdNotScraped
        expr: up{%%juju_topology%%} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Cannot scrape the metrics of {{ $labels.juju_unit }}
          description: Run `juju ssh {{ $labels.juju_unit }} systemctl status etcd-keeper` to see why.
      - alert: EtcdKeeperTaskFailing
        expr: etcd_charm_task_failing{%%juju_topology%%} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The background task {{ $labels.task }} keeps failing on {{ $labels.juju_unit }}
          description: Run `juju ssh {{ $labels.juju_unit }} sudo journalctl -u etcd-keeper` to see why.
      - alert: EtcdCrashed
        expr: >-
          etcd_charm_crashes{%%juju_topology%%}
          * ignoring (cause) group_left (cause) (etcd_charm_last_crash_timestamp_seconds{%%juju_topology%%} > bool 0)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "etcd on {{ $labels.juju_unit }} crashed in the last day: {{ $labels.cause }}"
          description: "Crashes in that time: {{ $value }}. Run `juju run {{ $labels.juju_unit }} health`."
      - alert: EtcdPaused
        expr: >-
          max by (juju_model, juju_model_uuid, juju_application)
          (max_over_time(etcd_charm_paused{%%juju_topology%%}[10m])) == 1
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: The automation of {{ $labels.juju_application }} has been paused for four hours
          description: >-
            The charm repairs nothing while it is paused. If the maintenance is over, run
            `juju config {{ $labels.juju_application }} paused=false`.
      - alert: EtcdNoLeader
        expr: etcd_server_has_leader{%%juju_topology%%} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: etcd on {{ $labels.juju_unit }} has no leader
          description: This member cannot accept writes. Run `juju status` to see what to do.
      # A member hands over leadership when it restarts, so each restart excuses one change. An
      # upgrade or a CA rotation can restart a member twice. More restarts may be crashes.
      - alert: EtcdLeaderChanges
        expr: >-
          increase(etcd_server_leader_changes_seen_total{%%juju_topology%%}[15m]) >= 4
          unless increase(etcd_server_leader_changes_seen_total{%%juju_topology%%}[15m])
          - scalar(sum(clamp_max(changes(process_start_time_seconds{%%juju_topology%%}[20m]), 2))) < 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: etcd on {{ $labels.juju_unit }} saw {{ $value | printf "%.0f" }} leader changes in 15 minutes
          description: The disks or the network may be too slow for the configured election-timeout.
      # Watches are left out, because etcd counts a closed watch as Unavailable. So are mistakes of
      # clients, such as a denied permission or a compacted revision.
      - alert: EtcdFailedRequests
        expr: >-
          sum without (grpc_type, grpc_service, grpc_method, grpc_code) (rate(grpc_server_handled_total{
          grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded",
          grpc_method=~"Range|RangeStream|Put|Txn|DeleteRange|LeaseGrant|LeaseRevoke",%%juju_topology%%}[5m]))
          / sum without (grpc_type, grpc_service, grpc_method, grpc_code) (rate(grpc_server_handled_total{
          grpc_method=~"Range|RangeStream|Put|Txn|DeleteRange|LeaseGrant|LeaseRevoke",%%juju_topology%%}[5m])) > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: etcd on {{ $labels.juju_unit }} fails {{ $value | humanizePercentage }} of requests
          description: >-
            Clients get errors from this member. To look for the cause, run
            `juju run {{ $labels.juju_unit }} health`.
      - alert: EtcdSlowRequests
        expr: >-
          histogram_quantile(0.99, sum without (grpc_type, grpc_service, grpc_method)
          (rate(grpc_server_handling_seconds_bucket{
          grpc_method=~"Range|RangeStream|Put|Txn|DeleteRange|LeaseGrant|LeaseRevoke",%%juju_topology%%}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Requests to {{ $labels.juju_unit }} take {{ $value | humanizeDuration }} (p99)
          description: >-
            The disk or the network is slow, or clients read large ranges. Run
            `juju run {{ $labels.juju_unit }} check-machine`.
      - alert: EtcdFailedProposals
        expr: >-
          increase(etcd_server_proposals_failed_total{%%juju_topology%%}[5m]) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: etcd on {{ $labels.juju_unit }} failed to commit {{ $value | printf "%.0f" }} writes in five minutes
          description: >-
            Writes time out, or their clients give up. To look for the cause, run
            `juju run {{ $labels.juju_unit }} health`.
      # etcd probes a peer only twice a minute, which is too rare for a percentile.
      - alert: EtcdSlowPeers
        expr: >-
          max without (To) (rate(etcd_network_peer_round_trip_time_seconds_sum{%%juju_topology%%}[5m])
          / rate(etcd_network_peer_round_trip_time_seconds_count{%%juju_topology%%}[5m])) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A round trip from {{ $labels.juju_unit }} to a peer takes {{ $value | humanizeDuration }}
          description: >-
            This delays writes, and can cause elections. To see which peer is slow, run
            `juju run {{ $labels.juju_unit }} check-machine`.
      - alert: EtcdSlowFsync
        expr: >-
          histogram_quantile(0.99,
          rate(etcd_disk_wal_fsync_duration_seconds_bucket{%%juju_topology%%}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: WAL fsync on {{ $labels.juju_unit }} takes {{ $value | humanizeDuration }} (p99)
          description: Move etcd's data to a faster or dedicated disk by attaching the `data` storage.
      - alert: EtcdSlowCommit
        expr: >-
          histogram_quantile(0.99,
          rate(etcd_disk_backend_commit_duration_seconds_bucket{%%juju_topology%%}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Database commits on {{ $labels.juju_unit }} take {{ $value | humanizeDuration }} (p99)
          description: Move etcd's data to a faster or dedicated disk by attaching the `data` storage.
      # The shorter window excludes a single step, such as an import or a restore.
      # The charm discards history at 75% of the quota, so growth alone is no fault. It is one if
      # keys are added, if compactions do not stop it, or if it has passed that point.
      - alert: EtcdDatabaseFillingUp
        expr: >-
          predict_linear(etcd_mvcc_db_total_size_in_bytes{%%juju_topology%%}[1h], 4 * 3600)
          > etcd_server_quota_backend_bytes{%%juju_topology%%}
          and predict_linear(etcd_mvcc_db_total_size_in_bytes{%%juju_topology%%}[15m], 4 * 3600)
          > etcd_server_quota_backend_bytes{%%juju_topology%%}
          and (
          etcd_debugging_mvcc_keys_total{%%juju_topology%%}
          > 1.1 * min_over_time(etcd_debugging_mvcc_keys_total{%%juju_topology%%}[1h]) + 100
          or changes(etcd_debugging_mvcc_compact_revision{%%juju_topology%%}[15m]) > 0
          or etcd_mvcc_db_total_size_in_use_in_bytes{%%juju_topology%%}
          > 0.8 * etcd_server_quota_backend_bytes{%%juju_topology%%}
          )
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: The database on {{ $labels.juju_unit }} will reach its quota within four hours
          description: >-
            The whole cluster then rejects writes. To see what fills the database, run
            `juju run {{ $labels.juju_application }}/leader usage --wait=1h`.
      # etcd reuses free pages, so the file's size matters only when one request can pass the quota.
      - alert: EtcdDatabaseNearQuota
        expr: >-
          etcd_mvcc_db_total_size_in_use_in_bytes{%%juju_topology%%}
          / etcd_server_quota_backend_bytes{%%juju_topology%%} > 0.9
          or etcd_mvcc_db_total_size_in_bytes{%%juju_topology%%}
          / etcd_server_quota_backend_bytes{%%juju_topology%%} > 0.98
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The database on {{ $labels.juju_unit }} uses {{ $value | humanizePercentage }} of its quota
          description: >-
            When the quota is reached, the whole cluster rejects writes. The charm discards old
            revisions by itself, but it never deletes keys. To see what fills the database, run
            `juju run {{ $labels.juju_application }}/leader usage --wait=1h`.
      - alert: EtcdDatabaseWasFull
        expr: etcd_charm_nospace_recoveries{%%juju_topology%%} > 0
        labels: {severity: warning}
        annotations:
          summary: The database on {{ $labels.juju_unit }} reached its quota within the last hour
          description: >-
            The cluster rejected writes until the charm had freed space. The database will fill up
            again unless you raise the quota or write less.
      - alert: EtcdDiskNearlyFull
        expr: etcd_charm_disk_free_bytes{%%juju_topology%%} < 1073741824
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Only {{ $value | humanize1024 }}B is free on the data disk of {{ $labels.juju_unit }}
          description: >-
            etcd stops when the disk is full. To see what uses the space, run
            `juju ssh {{ $labels.juju_unit }} sudo du -xhd2 /var/lib/etcd /home/ubuntu`.
      - alert: EtcdDatabaseFragmented
        expr: >-
          etcd_mvcc_db_total_size_in_use_in_bytes{%%juju_topology%%}
          / etcd_mvcc_db_total_size_in_bytes{%%juju_topology%%} < 0.5
          and etcd_mvcc_db_total_size_in_bytes{%%juju_topology%%}
          - etcd_mvcc_db_total_size_in_use_in_bytes{%%juju_topology%%} > 104857600
          unless on (juju_model_uuid, juju_unit)
          etcd_charm_maintenance{state="outside-window",%%juju_topology%%}
        for: 1h
        labels: {severity: info}
        annotations:
          summary: Over half of the database file on {{ $labels.juju_unit }} is unused
          description: >-
            Automatic defragmentation has been due for an hour but has not run. For the reason, see
            the `state` label of the metric etcd_charm_maintenance. To reclaim the space now, run
            `juju run {{ $labels.juju_application }}/leader defrag --wait=1h`.
      - alert: EtcdAlarmArmed
        expr: etcd_charm_alarms{%%juju_topology%%} > 0
        labels: {severity: critical}
        annotations:
          summary: etcd has raised the {{ $labels.alarm }} alarm
          description: >-
            The cluster rejects writes. For NOSPACE, the charm compacts, defragments and disarms
            the alarm by itself if it can. Run `juju status` to see whether you must act.
      - alert: EtcdMemberStalled
        expr: >-
          max without (fault)
          (etcd_charm_member_fault{fault=~"hung|slow-disk|busy",%%juju_topology%%}) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: etcd on {{ $labels.juju_unit }} runs but serves no reads
          description: Run `juju status` to see whether it is hung, busy or waiting for its disk.
      - alert: EtcdMemberDiverged
        expr: etcd_charm_member_fault{fault=~"diverged|disputed",%%juju_topology%%} == 1
        labels: {severity: critical}
        annotations:
          summary: The data on {{ $labels.juju_unit }} differs from that of other members
          description: >-
            Clients of this member may read wrong data. The charm replaces the member if a
            majority agrees on the data. Otherwise run `juju status` to see what to do.
      - alert: EtcdDataCheckOverdue
        # The cause is a label that can change, so the wait is in the expression instead of `for`.
        expr: >-
          etcd_charm_data_check_problem{%%juju_topology%%} and ignoring (cause)
          etcd_charm_data_check_overdue_seconds{%%juju_topology%%} offset 15m > 0
        labels: {severity: warning}
        annotations:
          summary: The check of the data on {{ $labels.juju_unit }} is overdue
          description: >-
            Damage to this member's data would go unnoticed: {{ $labels.cause }}.
            Run `juju run {{ $labels.juju_unit }} health`.
      - alert: EtcdLearnerStays
        expr: >-
          max by (juju_model, juju_model_uuid, juju_application)
          (etcd_charm_learners{%%juju_topology%%}) > 0
          unless max by (juju_model, juju_model_uuid, juju_application)
          (changes(etcd_charm_members{%%juju_topology%%}[30m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: A member of {{ $labels.juju_application }} has been a learner for an hour
          description: >-
            The learner is not catching up. Run `juju status` to find it, then check its disk and
            network.
      - alert: EtcdOutdated
        expr: etcd_charm_outdated{%%juju_topology%%} == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: etcd {{ $labels.version }} on {{ $labels.juju_unit }} is unsupported or lacks fixes
          description: Run `juju run {{ $labels.juju_unit }} health` to see the missing fixes and the release to attach.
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
          summary: >-
            {{ $labels.juju_application }} has {{ $value }} etcd members but a different number of
            Juju units
          description: Run `juju status` to see which unit is failing to join or leave.
      - alert: EtcdExpiryNeedsAction
        expr: etcd_charm_deadline_days{%%juju_topology%%}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: On {{ $labels.juju_unit }}, {{ $labels.subject }} has {{ $value | printf "%.1f" }} days left
          description: "{{ $labels.remedy }}."
      - alert: EtcdCertificateEnds
        expr: >-
          etcd_charm_certificate_days{certificate!~".+-authority",%%juju_topology%%} < 14
          and etcd_charm_certificate_left_ratio{%%juju_topology%%} < 0.2
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The {{ $labels.certificate }} certificate of {{ $labels.juju_unit }} expires in {{ $value | printf "%.1f" }} days
          description: >-
            Automatic renewal was due when a third of the certificate's lifetime was left, but has
            not happened. In `juju status`, check this unit and the application on the certificates relation.
      - alert: EtcdAuthorityEnds
        expr: >-
          etcd_charm_certificate_days{certificate=~".+-authority",%%juju_topology%%} < 365
          and etcd_charm_certificate_left_ratio{%%juju_topology%%} < 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A CA of {{ $labels.juju_unit }} ({{ $labels.certificate }}) expires in {{ $value | printf "%.1f" }} days
          description: >-
            When the CA expires, every certificate that it signed stops working. For details, run
            `juju run {{ $labels.juju_unit }} certificates`. If the CA comes from the certificates
            relation, replace it in that application early, so that clients have time to trust the
            new CA.
      - alert: EtcdAuthorityEndsSoon
        expr: >-
          etcd_charm_certificate_days{certificate=~".+-authority",%%juju_topology%%} < 30
          and etcd_charm_certificate_left_ratio{%%juju_topology%%} < 0.2
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: A CA of {{ $labels.juju_unit }} ({{ $labels.certificate }}) expires in {{ $value | printf "%.1f" }} days
          description: >-
            When the CA expires, every certificate that it signed stops working. For details, run
            `juju run {{ $labels.juju_unit }} certificates`. If the CA comes from the certificates
            relation, replace it in that application now.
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
          summary: >-
            Writes to {{ $labels.juju_application }} in the last {{ $value | humanizeDuration }} are
            not backed up
          description: >-
            Run `juju run {{ $labels.juju_application }}/leader health` to see why. If the summary shows
            +Inf, there is no backup at all.
      - alert: EtcdBackupFails
        expr: etcd_backup_failures{%%juju_topology%%} >= 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The last {{ $value }} backup attempts on {{ $labels.juju_unit }} failed
          description: Run `juju run {{ $labels.juju_unit }} health` to see why.
      - alert: EtcdBackupsMissing
        expr: etcd_backup_mismatch{cause="missing",%%juju_topology%%} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The backup folder has lost its backups, as seen from {{ $labels.juju_unit }}
          description: >-
            This unit takes no backups. Mount the folder's disk, or put the backups back. If you
            deleted them on purpose, run
            `juju run {{ $labels.juju_application }}/leader create-backup start-over=true --wait=1h`.
      - alert: EtcdBackupsVanished
        expr: etcd_backup_vanished{%%juju_topology%%} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Backups vanished before their retention ended, as seen from {{ $labels.juju_unit }}
          description: >-
            Something other than the charm deleted or damaged backups, their copies or archive
            segments. Check the store's access log and expiry rules, and replace its key if that may be stolen.
      - alert: EtcdBackupNeeded
        expr: >-
          max by (juju_model, juju_model_uuid, juju_application)
          (etcd_backup_needed{%%juju_topology%%}) == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The newest writes to {{ $labels.juju_application }} may not be restorable until the next backup
          description: >-
            The archive has a hole, or the last backup is in doubt, and no new backup has ended that.
            Run `juju run {{ $labels.juju_application }}/leader health` to see why.
      - alert: EtcdBehindItsBackups
        expr: >-
          max by (juju_model, juju_model_uuid, juju_application)
          (etcd_backup_mismatch{cause="reverted",%%juju_topology%%}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster {{ $labels.juju_application }} went back in time, and takes no backups
          description: >-
            Its backups have writes that it lacks, as after a revert to a VM snapshot. Run
            `juju status` for the commands that keep its current data or the backed-up data.
      - alert: EtcdArchiveLate
        expr: >-
          max by (juju_model, juju_model_uuid, juju_application)
          (etcd_archive_lag_seconds{%%juju_topology%%})
          > 60 + 2 * max by (juju_model, juju_model_uuid, juju_application)
          (etcd_archive_interval_seconds{%%juju_topology%%})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The change archive of {{ $labels.juju_application }} is {{ $value | humanizeDuration }} behind
          description: Run `juju run {{ $labels.juju_application }}/leader health` to see why.
      - alert: EtcdArchiveStopped
        expr: >-
          max by (juju_model, juju_model_uuid, juju_application)
          (etcd_archive_interval_seconds{%%juju_topology%%})
          unless max by (juju_model, juju_model_uuid, juju_application)
          (etcd_archive_lag_seconds{%%juju_topology%%})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No unit of {{ $labels.juju_application }} is archiving changes
          description: Run `juju run {{ $labels.juju_application }}/leader health` to see why.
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
          summary: >-
            The change archive of {{ $labels.juju_application }} was last verified
            {{ $value | humanizeDuration }} earlier than its backups
          description: Backups can still be restored, but a restore to a point in time may fail. Run `juju run {{ $labels.juju_application }}/leader health` to see the cause.
      - alert: EtcdArchiveNotCopied
        expr: >-
          min by (juju_model, juju_model_uuid, juju_application)
          (etcd_archive_copy_age_seconds{%%juju_topology%%})
          > 3600 + 2 * max by (juju_model, juju_model_uuid, juju_application)
          (etcd_archive_interval_seconds{%%juju_topology%%})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            The change archive on the secondary remote of {{ $labels.juju_application }} is
            {{ $value | humanizeDuration }} behind
          description: Archiving to the primary remote continues. Run `juju run {{ $labels.juju_application }}/leader health` to see the cause.
      - alert: EtcdBackupNotProven
        expr: >-
          min by (juju_model, juju_model_uuid, juju_application)
          (etcd_backup_proven_age_seconds{%%juju_topology%%})
          > 172800 + 2 * max by (juju_model, juju_model_uuid, juju_application)
          (etcd_backup_interval_seconds{%%juju_topology%%} > 0)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The newest verified backup of {{ $labels.juju_application }} is {{ $value | humanizeDuration }} old
          description: >-
            Run `juju run {{ $labels.juju_application }}/leader verify-backup --wait=1h` to verify a
            backup now, or to see why it cannot be restored.
      - alert: EtcdProofFailed
        expr: etcd_backup_last_error{%%juju_topology%%, of="proof"} > 0
        labels: {severity: critical}
        annotations:
          summary: The newest backup of {{ $labels.juju_application }} failed verification
          description: >-
            {{ $labels.error }}. To take a new backup, run
            `juju run {{ $labels.juju_application }}/leader create-backup --wait=1h`.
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
          summary: >-
            The backups on the secondary remote of {{ $labels.juju_application }} are
            {{ $value | humanizeDuration }} behind
          description: Backups to the primary remote continue. Run `juju run {{ $labels.juju_application }}/leader health` to see the cause.
      - alert: EtcdStandbyLate
        expr: >-
          etcd_standby_lag_seconds{%%juju_topology%%}
          > 300 + 3 * etcd_standby_interval_seconds{%%juju_topology%%}
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The standby {{ $labels.juju_unit }} is {{ $value | humanizeDuration }} behind its primary
          description: A promotion now would lose that much. Run `juju status` for the standby and for the primary.
      - alert: EtcdStandbyNeedsAttention
        expr: >-
          etcd_standby_problem{%%juju_topology%%}
          + etcd_standby_export_outdated{%%juju_topology%%} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The standby {{ $labels.juju_unit }} may not be able to replace its primary
          description: Run `juju status` for the standby to see why.
