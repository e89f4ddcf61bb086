# The Grafana dashboard, in a short form that src/relations/cos.py expands. Panels fill the grid in
# order, and are time series unless they have a type. `field` is Grafana's `fieldConfig.defaults`.
# `queries` maps each legend to its query. A query selects the chosen applications with a percent
# sign and `chosen`, and names the labels of an application with a percent sign and `app`.
title: etcd
uid: etcd-charm
tags: [etcd, charm]
schemaVersion: 39
editable: true
graphTooltip: 1
refresh: 1m
time: {from: now-6h, to: now}
annotations: {list: []}
templating:
  list:
    - {name: prometheusds, type: datasource, query: prometheus, label: Prometheus, refresh: 1}
    - &variable
      name: juju_model
      label: Model
      query: label_values(etcd_charm_member_up, juju_model)
      type: query
      datasource: {type: prometheus, uid: "${prometheusds}"}
      refresh: 2
      includeAll: true
      multi: true
      current: {text: All, value: $__all}
      allValue: .*
    - <<: *variable
      name: juju_application
      label: Application
      query: label_values(etcd_charm_member_up, juju_application)
panels:
  - title: Is it healthy?
    type: stat
    gridPos: {w: 7, h: 8}
    description: >-
      Run `juju status` for the cause and the fix. An application that stops reporting is shown as
      Down for three days.
    options: {colorMode: background, textMode: value_and_name, orientation: horizontal}
    field:
      mappings:
        - type: value
          options:
            "0": {text: Down, color: red}
            "1": {text: Rejects writes, color: red}
            "2": {text: One failure from an outage, color: orange}
            "3": {text: Degraded, color: yellow}
            "4": {text: Needs attention, color: yellow}
            "5": {text: Changing, color: blue}
            "6": {text: Standby, color: green}
            "7": {text: Healthy, color: green}
    queries:
      # The first line that has a result for an application decides. Only a standby may lack a leader.
      "{{juju_application}}": >-
        0 * group by (%app) (last_over_time(etcd_charm_member_up{%chosen}[3d]))
        unless on (%app) (etcd_server_has_leader{%chosen} == 1 or etcd_standby_problem{%chosen})
        or 1 * group by (%app) (etcd_charm_alarms{%chosen} > 0)
        or 2 * group by (%app) (etcd_charm_member_answers{%chosen} == 0)
        and max by (%app) (etcd_charm_quorum_margin{%chosen}) == 0
        or 3 * group by (%app) (etcd_charm_member_answers{%chosen} == 0 or etcd_charm_member_fault{%chosen} == 1
        or etcd_charm_status{reason="degraded",%chosen})
        or 4 * group by (%app) (
        ALERTS{alertname=~"Etcd.+",alertstate="firing",severity!="info",%chosen}
        or etcd_standby_problem{%chosen} == 1
        or etcd_charm_status{%chosen,
        reason!~"healthy|standby|takeover-serving|installing|founding|joining|leaving|upgrading|restoring|recovering|takeover|standby-waiting"})
        or 5 * group by (%app) (etcd_charm_status{reason!~"healthy|standby|takeover-serving",%chosen})
        or 6 * group by (%app) (etcd_standby_problem{%chosen})
        or 7 * group by (%app) (etcd_charm_member_up{%chosen})
  - title: What can be lost right now?
    type: stat
    gridPos: {w: 7, h: 8}
    description: >-
      The most recent writes that are lost if every unit is lost now. It counts the backups and the
      archive on the remote, as of their last check, but not local snapshots. For a standby, it is
      what a promotion loses.
    options: {colorMode: background, textMode: value_and_name, orientation: horizontal}
    field:
      unit: s
      decimals: 0
      color: {mode: fixed, fixedColor: blue}
      mappings: [{type: value, options: {"1000000000": {text: Everything, color: red}}}]
    queries:
      # Only one unit knows the archive. Its last report counts while another unit takes over, but
      # not after it has found a hole.
      "{{juju_application}}": >-
        clamp(min by (%app) (
        timestamp(etcd_charm_saved_timestamp_seconds{%chosen}) - etcd_charm_saved_timestamp_seconds{%chosen}
        or (time() - max by (%app) (max_over_time(etcd_charm_saved_timestamp_seconds{%chosen}[3m]))
        unless on (%app) etcd_backup_needed{%chosen} == 1)
        or etcd_standby_lag_seconds{%chosen}), 0, 1e9)
  - title: What happened in the last day?
    type: stat
    gridPos: {w: 10, h: 8}
    description: How long ago each kind of event last happened, to about a minute.
    options: {colorMode: none, textMode: value_and_name, orientation: horizontal}
    field: {unit: s, decimals: 0, noValue: Nothing}
    queries:
      "{{juju_application}}: restore, recovery or promotion": >-
        time() - max_over_time(timestamp(max by (%app) (etcd_charm_generation{%chosen})
        < max by (%app) (last_over_time(etcd_charm_generation{%chosen}[1m] @ end())))[1d:1m])
      "{{juju_application}}: crash of etcd": >-
        time() - max by (%app) (etcd_charm_last_crash_timestamp_seconds{%chosen})
      "{{juju_application}}: start of a member": >-
        time() - max by (%app) (process_start_time_seconds{%chosen} and etcd_server_has_leader{%chosen}) < 86400
      "{{juju_application}}: new raft leader": >-
        time() - max by (%app) (max_over_time(timestamp(etcd_server_leader_changes_seen_total{%chosen}
        > etcd_server_leader_changes_seen_total{%chosen} offset 1m)[1d:1m]))
      "{{juju_application}}: alert {{alertname}}": >-
        time() - max_over_time(timestamp(group by (%app, alertname)
        (ALERTS{alertname=~"Etcd.+",alertstate="firing",%chosen}))[1d:1m])

  - {title: Backups and standbys, type: row, gridPos: &row {w: 24, h: 1}}
  - title: Writes that can be lost
    description: The figure of the first row. There is no line while everything can be lost.
    field: {unit: s}
    queries:
      "{{juju_application}}": >-
        clamp_min(min by (%app) (
        timestamp(etcd_charm_saved_timestamp_seconds{%chosen}) - etcd_charm_saved_timestamp_seconds{%chosen}
        or (time() - max by (%app) (max_over_time(etcd_charm_saved_timestamp_seconds{%chosen}[3m]))
        unless on (%app) etcd_backup_needed{%chosen} == 1)), 0) < 1e9
  - title: Revisions in neither a backup nor the archive
    field: &count {unit: short, decimals: 0}
    queries:
      # The unit that archives knows best. There is no line while another unit takes over.
      "{{juju_application}}": >-
        (min by (%app) (etcd_charm_unsaved_revisions{%chosen} and etcd_archive_lag_seconds{%chosen})
        or min by (%app) (etcd_charm_unsaved_revisions{%chosen})
        unless on (%app) last_over_time(etcd_archive_lag_seconds{%chosen}[3m])) < Inf
  - title: Backup age
    field: {unit: s}
    queries:
      "{{juju_application}}: newest": min by (%app) (etcd_backup_age_seconds{%chosen}) < Inf
      "{{juju_application}}: newest verified": min by (%app) (etcd_backup_proven_age_seconds{%chosen}) < Inf
      "{{juju_application}}: second remote": min by (%app) (etcd_backup_copy_age_seconds{%chosen}) < Inf
      "{{juju_application}}: last check of the archive": >-
        time() - max by (%app) (etcd_charm_saved_checked_timestamp_seconds{%chosen} > 0
        and etcd_archive_lag_seconds{%chosen})
  - title: Archive lag
    description: There is no line while no unit archives.
    field: {unit: s}
    queries:
      # A unit that comes back after a crash repeats its old lag for up to a minute.
      "{{juju_application}}": min by (%app) (etcd_archive_lag_seconds{%chosen})
      "{{juju_application}}: second remote": min by (%app) (etcd_archive_copy_age_seconds{%chosen}) < Inf
  - title: How far back any point in time can be restored
    field: {unit: s}
    queries:
      "{{juju_application}}": max by (%app) (etcd_archive_window_seconds{%chosen})
  - title: Standby lag
    field: {unit: s, noValue: No standby}
    queries:
      "{{juju_unit}}": etcd_standby_lag_seconds{%chosen} < Inf

  - {title: Members, type: row, gridPos: *row}
  - title: Responding members
    field: *count
    queries:
      "{{juju_application}}: responding": max by (%app) (etcd_charm_members_answering{%chosen})
      "{{juju_application}}: members": max by (%app) (etcd_charm_members{%chosen})
      "{{juju_application}}: with a leader": sum by (%app) (etcd_server_has_leader{%chosen})
      "{{juju_application}}: needed for quorum": >-
        floor(max by (%app) (etcd_charm_members{%chosen} - etcd_charm_learners{%chosen}) / 2) + 1
  - title: Alarms
    description: The members with each alarm. While there is one, the cluster rejects writes.
    field: *count
    queries:
      "{{juju_application}}: {{alarm}}": max by (%app, alarm) (etcd_charm_alarms{%chosen})
      "{{juju_application}}: NOSPACE cleared in the last hour": >-
        max by (%app) (etcd_charm_nospace_recoveries{%chosen}) > 0
  - title: Leader changes in 15 minutes
    field: *count
    queries:
      "{{juju_application}}": round(max by (%app) (increase(etcd_server_leader_changes_seen_total{%chosen}[15m])))

  - {title: Requests, type: row, gridPos: *row}
  - title: Requests per second
    field: {unit: reqps}
    queries:
      "{{juju_application}}: {{grpc_method}}": >-
        sum by (%app, grpc_method) (rate(grpc_server_handled_total{
        grpc_method=~"Range|RangeStream|Put|Txn|DeleteRange|LeaseGrant|LeaseRevoke",%chosen}[5m]))
  - title: Failed requests per second
    field: {unit: reqps}
    queries:
      "{{juju_unit}}": >-
        sum by (%app, juju_unit) (rate(grpc_server_handled_total{
        grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded",
        grpc_method=~"Range|RangeStream|Put|Txn|DeleteRange|LeaseGrant|LeaseRevoke",%chosen}[5m]))
  - title: Request time, p99
    field: {unit: s}
    queries:
      "{{juju_unit}}": >-
        histogram_quantile(0.99, sum by (%app, juju_unit, le) (rate(grpc_server_handling_seconds_bucket{
        grpc_method=~"Range|RangeStream|Put|Txn|DeleteRange|LeaseGrant|LeaseRevoke",%chosen}[5m])))
  - title: Proposals committed per second
    field: {unit: ops}
    queries:
      "{{juju_unit}}": rate(etcd_server_proposals_committed_total{%chosen}[5m])
  - title: Proposals pending and failed
    field: *count
    queries:
      "{{juju_unit}} pending": etcd_server_proposals_pending{%chosen}
      "{{juju_unit}} failed in 5 min": increase(etcd_server_proposals_failed_total{%chosen}[5m])
  - title: Watchers
    field: *count
    queries:
      "{{juju_unit}}": etcd_debugging_mvcc_watcher_total{%chosen}
      "{{juju_unit}} behind": etcd_debugging_mvcc_slow_watcher_total{%chosen}

  - {title: Database, type: row, gridPos: *row}
  - title: Database size
    field: {unit: bytes}
    queries:
      "{{juju_unit}} file": etcd_mvcc_db_total_size_in_bytes{%chosen}
      "{{juju_unit}} in use": etcd_mvcc_db_total_size_in_use_in_bytes{%chosen}
  - title: Share of the quota
    description: The largest database file. At 100%, the cluster rejects writes.
    field: {unit: percentunit, custom: {axisSoftMax: 1}}
    queries:
      "{{juju_application}}": >-
        max by (%app) (etcd_mvcc_db_total_size_in_bytes{%chosen} / etcd_server_quota_backend_bytes{%chosen})
  - title: Keys
    field: *count
    queries:
      "{{juju_application}}": max by (%app) (etcd_debugging_mvcc_keys_total{%chosen})

  - {title: Machines, type: row, gridPos: *row}
  - title: Free disk space
    field: {unit: bytes}
    queries:
      "{{juju_unit}}": etcd_charm_disk_free_bytes{%chosen}
  - title: Resident memory of etcd
    field: {unit: bytes}
    queries:
      "{{juju_unit}}": process_resident_memory_bytes{%chosen} and etcd_server_has_leader{%chosen}
  - title: Crashes of etcd in the last day
    field: *count
    queries:
      "{{juju_unit}}": etcd_charm_crashes{%chosen}
  - title: WAL fsync, p99
    field: {unit: s}
    queries:
      "{{juju_unit}}": histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{%chosen}[5m]))
  - title: Database commit, p99
    field: {unit: s}
    queries:
      "{{juju_unit}}": histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket{%chosen}[5m]))
  - title: Round trip to the slowest peer
    field: {unit: s}
    queries:
      "{{juju_unit}}": >-
        max without (To) (rate(etcd_network_peer_round_trip_time_seconds_sum{%chosen}[5m])
        / rate(etcd_network_peer_round_trip_time_seconds_count{%chosen}[5m]))

  - {title: Maintenance, type: row, gridPos: *row}
  - title: Units in each state of automatic maintenance
    gridPos: &quarter {w: 6, h: 8}
    field: *count
    queries:
      "{{juju_application}}: {{state}}": count by (%app, state) (etcd_charm_maintenance{%chosen})
  - title: Failing background tasks of the keeper
    gridPos: *quarter
    field: {<<: *count, noValue: None}
    queries:
      "{{juju_unit}}: {{task}}": etcd_charm_task_failing{%chosen} > 0
  - title: Overdue checks of the members' data
    gridPos: *quarter
    field: {unit: s}
    queries:
      "{{juju_unit}}": etcd_charm_data_check_overdue_seconds{%chosen}
  - title: Days until the first certificate expires
    gridPos: *quarter
    field: {unit: none, decimals: 0}
    queries:
      "{{juju_application}}": min by (%app) (etcd_charm_certificate_days{%chosen})
