# src/commands/framework/parameters.py explains the keywords x-choices and x-allow-empty.
# `juju actions` prints each description, so keep it to one short line. The full text is
# x-help, which goes into docs/reference/actions.md.

health:
  description: Report whether the cluster and its backups are healthy.
  x-help: |
    abstract gives the verdict, the writes at risk, and recent restores and repairs. summary and
    backups have the details. For scripts, healthy is true or false, reason names the cause of the
    unit's status, advisories lists what needs attention, and role, operations and paused give the
    mode. Your kept export is current if it has the fingerprint in export-fingerprint.
  params:
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Use json to get summary as JSON, with every figure, such as each member's latency.
  additionalProperties: false

check-machine:
  description: Measure whether this unit's disk, memory and network suit etcd.
  x-help: |
    Compare this unit's fsync times, round trips and memory with what etcd needs, and report recent
    crashes. It writes less than 5 MiB, is safe on a running member, and needs no cluster. Returns
    ok, summary (what to change), disk, memory, fsync and round-trip-ms.
  params:
    duration:
      type: [string, integer]
      default: 10s
      description: How long to measure the disk, from 1s to 30s. A number means seconds.
  additionalProperties: false

snapshot:
  description: Save a verified snapshot file on this unit.
  x-help: |
    Save a snapshot on this unit and verify its hash. Returns snapshot.path, snapshot.size (in
    bytes), snapshot.sha256, snapshot.revision, snapshot.version and copy.cmd (a download command).
    For a copy on the backup remote, use create-backup.
  params:
    target:
      type: string
      default: /home/ubuntu/etcd-snapshots
      description: |
        Absolute path of the output directory, which is created if it is missing.
    keys-version:
      type: [string, integer]
      default: v3
      x-allow-empty: true
      description: |
        Accepted for scripts written for the classic etcd charm. Only v3 is supported.
  additionalProperties: false

restore:
  description: Replace all data with a backup, a point in time or a file.
  x-help: |
    Replace all data with a backup, a point in time or a snapshot file. Leader only. It acts at
    once, unless you give dry-run=true. A failed restore puts the previous data back. The action
    returns when the restore has started, with revision, units, generation, authentication (its
    state afterwards), any warning, and for a backup, backup-id and backup-time. For deleted keys,
    prefer undelete. If a unit still has its data, prefer recover.
  params:
    path:
      type: string
      x-allow-empty: [backup-id, time, revision]
      description: |
        A snapshot or a copied data directory on this unit, which may be packed. A relative path
        starts at /home/ubuntu. Without path, backup-id, time or revision, the charm restores the
        Juju resource snapshot.
    backup-id:
      type: string
      x-allow-empty: [path, time, revision]
      description: |
        An ID from list-backups, "latest" for the newest sound backup, or "proven" for the newest
        verified one. Those two stop if there is newer data. The result left-out counts the archived
        changes, which only time and revision restore. Without a remote, "latest" is the leader's
        newest local snapshot.
    time:
      type: [string, number]
      minimum: 1
      x-allow-empty: [path, backup-id, revision]
      description: |
        "latest" restores all that can be recovered: the best backup, plus any archived changes. It
        first saves a running cluster's last writes, and stops if it would leave out newer data. Or
        give a time such as 2026-12-18T19:00:00Z or 10m. Without the archive, it must be that of a
        backup or a local snapshot.
    revision:
      type: integer
      minimum: 1
      description: |
        The last etcd revision to keep. Use the preview action to find that revision.
    cluster-name:
      type: string
      x-allow-empty: [path]
      description: |
        Another cluster's folder in the same backup storage, to use with backup-id, time or
        revision.
    target:
      type: string
      default: ""
      x-allow-empty: true
      description: |
        Absolute path of the directory in which each unit keeps the replaced data, instead of kept/.
    skip-backup:
      type: boolean
      default: false
      description: |
        Delete the replaced data once the restored cluster is healthy.
    allow-empty:
      type: boolean
      default: false
      description: |
        Restore data that holds no keys, although the cluster has some.
    allow-incomplete-log:
      type: boolean
      default: false
      description: |
        Restore a copied data directory although its write-ahead log shows writes that are lost, or
        a folder of Gardener's without its delta snapshots.
    allow-missing-hash:
      type: boolean
      default: false
      description: |
        Accept a bare database file without a snapshot's hash, such as a copy of member/snap/db.
    dry-run:
      type: boolean
      default: false
      description: |
        Only check the data, and return the results and any warning.
  additionalProperties: false

generate-client-certificates:
  description: Issue a client certificate, packed with its key and the CA.
  x-help: |
    Issue a client certificate, and pack it with its key and the server CA into
    /home/ubuntu/etcd_client_credentials.tar.gz. Returns common-name, serial, expires, copy.cmd (a
    download command) and access (what the holder can do).
  params:
    common-name:
      type: [string, number, boolean]
      description: |
        The common name and etcd user: 1 to 64 characters, without a slash. CN=alice and /CN=alice
        mean alice. The default is "operator". Applications on db use "client".
    validity-days:
      type: integer
      minimum: 1
      maximum: 3650
      default: 365
      description: How long the certificate is valid, in days.
    key-type:
      type: string
      x-choices: [ec, rsa]
      default: ec
      description: |
        Type of the private key: ec (P-256), or rsa (3072 bits) for clients that support only RSA.
    prefix:
      type: string
      description: |
        Limit the user to keys with this prefix, such as /app/. Limits need authentication to be on,
        except with json-gateway. All certificates of one user must have the same limits.
    read-only:
      type: boolean
      default: false
      description: Let the user read and watch keys, but not write them.
    json-gateway:
      type: boolean
      default: false
      description: |
        Issue credentials for a client of etcd's JSON gateway, such as Patroni, APISIX or curl: a
        certificate without a common name, and a password for the user in common-name. The password
        appears only in the tarball, and the result login says whether it is new. Run this on the
        leader.
    metrics:
      type: boolean
      default: false
      description: |
        Issue a certificate that can only read metrics-port, for a Prometheus outside Juju. The
        tarball, /home/ubuntu/etcd_prometheus.tar.gz, also holds the scrape configuration, alert
        rules and dashboard. The default common name is "prometheus". Run this on the leader.
  additionalProperties: false

package-client-credentials:
  description: Issue a client certificate in the classic charm's layout.
  x-help: |
    Issue a certificate for "client" with an RSA key, in the classic charm's layout:
    /home/ubuntu/etcd_credentials.tar.gz, with client.crt, client.key, ca.crt and README.txt in the
    folder etcd_credentials. Prefer generate-client-certificates, which returns the same keys.
  params:
    validity-days:
      type: integer
      minimum: 1
      maximum: 3650
      default: 365
      description: How long the certificate is valid, in days.
  additionalProperties: false

certificates:
  description: List this unit's certificates and CAs.
  x-help: |
    List this unit's certificates and CAs, with subject, issuer, key usages and expiry. The JSON
    adds the SANs, renewal date and purpose. For clients, use list-client-certificates.
  params:
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

list-client-certificates:
  description: List the client certificates that actions have issued.
  x-help: |
    List the client certificates that actions have issued, with serial number, common name, dates,
    issuing unit and state. The state is "believed" (etcd accepts it), "revoked", "replaced" (its CA
    was rotated), "metrics-only" or "expired". An expired certificate stays for 30 days, unless you
    revoke it or issue another with its name.
  params:
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

revoke-client-certificate:
  description: Revoke a client certificate. This cannot be undone.
  x-help: |
    Make all members reject a certificate from list-client-certificates. The members then restart
    one at a time, as for restart, which ends its open connections. Leader only. This cannot be
    undone.
  params:
    serial:
      type: string
      default: ""
      x-allow-empty: true
      description: The serial number in hexadecimal, as shown by list-client-certificates.
    common-name:
      type: string
      default: ""
      x-allow-empty: true
      description: |
        Revoke all certificates with this common name. Give either serial or common-name.
  additionalProperties: false

check-authentication:
  description: Show what each client may do with authentication on.
  x-help: |
    Show what each issued certificate and related application may do with authentication on. Returns
    authentication (the current state), clients, and affected (users whose certificates would stop
    working with etcd's JSON gateway).
  params:
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

rotate-ca:
  description: Replace one of the cluster's own CAs.
  x-help: |
    Replace one of the cluster's own CAs while it keeps serving. Leader only. An expiring CA needs
    no rotation.
  params:
    domain:
      type: string
      x-choices: [peer, client]
      description: |
        Which CA to replace: peer (for connections between members) or client (for client
        certificates).
    confirm:
      type: boolean
      default: false
      description: Start the rotation.
  required: [domain]
  additionalProperties: false

finish-rotation:
  description: Stop waiting for clients to move to a new CA or certificate.
  x-help: |
    End the wait of authority-overlap, once every client trusts the new CA and has a new
    certificate. Leader only. The members then drop the old CA. It also ends the wait for
    etcd-client applications in other models, revokes their replaced certificates, and confirms a
    restart of clients that the status asked for.
  additionalProperties: false

member-list:
  description: List etcd's members.
  x-help: |
    List etcd's members, with ID, name, URLs, zone, and whether each is a learner. It warns if
    losing one of several zones would cost quorum. For clients' addresses, use endpoints.
  params:
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

endpoints:
  description: Show the addresses to give to clients.
  x-help: |
    Return the addresses for clients in the key endpoints: the load balancer or client-address if
    there is one, or else the voting members. With the option http-port, the key http-endpoints has
    the members' addresses for the JSON gateway. The action works without quorum.
  params:
    format:
      type: string
      default: text
      x-allow-empty: true
      description: |
        text (URLs separated by commas), http (the same for the JSON gateway), json, shell (a
        variable for etcdctl), srv (DNS records), or kube-apiserver (its command-line flags).
    domain:
      type: string
      default: ""
      x-allow-empty: true
      description: |
        The DNS domain for format=srv. By default, names are relative to the zone.
    members:
      type: boolean
      default: false
      description: |
        Print the members' own addresses, even with a load balancer or a client-address.
  additionalProperties: false

endpoint-status:
  description: Show each member's version, size and raft state.
  x-help: |
    Show each member's ID, version, storage version, database size, bytes in use, raft role, applied
    index and errors, and the cluster-version. The JSON adds the raft term and index.
  params:
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

usage:
  description: Show what fills the database.
  x-help: |
    Show what fills the database: each prefix's keys, size, history, write rate and leases. It works
    under a NOSPACE alarm and without quorum. Returns usage (the table), revision, keys, forecast,
    any seconds-to-quota and, in bytes, db-size, db-in-use, quota, room, disk-free, wal-bytes,
    live-bytes and history-bytes.
  params:
    prefix:
      type: [string, integer]
      default: ""
      x-allow-empty: true
      description: |
        Show only keys with this prefix, and count depth from its end.
    since:
      type: [string, integer]
      description: |
        Rank the prefixes by what they gained since an age such as 24h, a date and time with a zone,
        or a revision. Adds the results since-revision and since-time.
    depth:
      type: integer
      minimum: 1
      maximum: 20
      default: 2
      description: |
        The number of slash-separated parts to group keys by. With depth=2, the key
        /registry/pods/default/web counts towards /registry/pods/.
    top:
      type: integer
      minimum: 1
      maximum: 1000
      default: 20
      description: The number of prefixes to show.
    sort:
      type: string
      x-choices: [size, keys, history, writes, leases]
      default: size
      description: |
        What to rank the prefixes by: size, keys, history, writes or leases. The size of a prefix
        includes its history.
    sample:
      type: [string, integer, boolean]
      default: 5s
      description: |
        How long to measure the write rate, up to 10m. A number means seconds. With 0, the write
        rate is left out.
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

report:
  description: Save logs and status, without secrets, for a support request.
  x-help: |
    Save a tarball for a support request, with statuses, health, members, logs, configuration and
    metrics, but no etcd keys, values or secrets. It works while etcd is down. Returns path, size
    (in bytes), message, command (a download command) and missing (any parts that could not be
    collected).
  params:
    target:
      type: string
      default: /home/ubuntu
      description: |
        Absolute path of the output directory, which is created if it is missing.
    since:
      type: [string, integer]
      default: 1d
      description: |
        How far back the logs go, such as 2h or 7d. The report holds at most 20000 lines of each
        log.
  additionalProperties: false

debug:
  description: |
    The classic etcd charm's name for report.
  params:
    target:
      type: string
      default: /home/ubuntu
      description: |
        See report.
    since:
      type: [string, integer]
      default: 1d
      description: |
        See report.
  additionalProperties: false

member-remove:
  description: Remove an etcd member that belongs to no unit.
  x-help: |
    Remove an etcd member that belongs to no unit. Fails if the remaining members would lose
    quorum. To remove a unit's member, use juju remove-unit.
  params:
    member:
      type: [string, integer]
      description: The member to remove, as its name or its ID. See member-list.
  required: [member]
  additionalProperties: false

restart:
  description: Restart etcd on every unit, or reboot every machine, one at a time.
  x-help: |
    Restart etcd on every unit, one at a time, and only while the other members keep quorum. With
    one or two units, requests pause briefly. Leader only. Follow it in juju status.
  params:
    reboot:
      type: boolean
      default: false
      description: |
        Reboot the machines instead, with everything else on them. Each waits for healthy members,
        apt and a needed backup. Refused if a machine hosts Juju's LXD containers. With one or two
        units, etcd is down during each reboot. A restart without this cancels the reboots that
        have not begun.
  additionalProperties: false

move-leader:
  description: Transfer raft leadership to another voting member.
  params:
    to:
      type: [string, integer]
      default: ""
      x-allow-empty: true
      description: |
        A unit (etcd/1), member (etcd-1) or member ID. The default is the most up-to-date voter.
  additionalProperties: false

recover:
  description: Rebuild a cluster that has lost quorum, from one unit's data.
  x-help: |
    Rebuild the cluster from one unit's data after a majority is permanently lost. Leader only. Read
    the preview before you remove any unit. Writes that this data lacks are lost. If no unit has the
    data, use restore. After a restore of the Juju controller, this action only updates Juju's
    records.
  params:
    unit:
      type: string
      default: ""
      x-allow-empty: true
      description: |
        The unit whose data is used, such as etcd/0. The default is the unit with the newest
        usable data, among those whose machines are up.
    confirm:
      type: boolean
      default: false
      description: |
        Start the recovery. First power off the lost machines, and remove their units.
  additionalProperties: false

take-over:
  description: Join the running cluster that the option take-over names.
  x-help: |
    Join the running cluster that the option take-over names. Leader only. The preview returns the
    old members, their size, checks and ready. The action saves a verified snapshot, and the units
    then join.
  params:
    confirm:
      type: boolean
      default: false
      description: Start the takeover.
    target:
      type: string
      default: /home/ubuntu/etcd-snapshots
      description: Absolute path of the directory to save the snapshot in.
  additionalProperties: false

finish-take-over:
  description: Remove the old members of a takeover.
  x-help: |
    Remove the old members of a takeover, and move to the cluster's own peer CA. Leader only. The
    preview shows each old member's requests, and under in-use those with watches or writes.
  params:
    confirm:
      type: boolean
      default: false
      description: Make the change. It cannot be undone.
    force:
      type: boolean
      default: false
      description: Remove the old members even if they still have clients.
    drop-old-ca:
      type: boolean
      default: false
      description: |
        After a finished takeover, stop trusting the old client CA and presenting its certificates.
        First give every client the files from generate-client-certificates.
  additionalProperties: false

cancel-take-over:
  description: Leave the cluster that is being taken over.
  x-help: |
    Remove the units' members, and leave the old cluster as it was. Leader only, before
    finish-take-over. The preview shows each unit's requests, and under in-use those with writes.
  params:
    confirm:
      type: boolean
      default: false
      description: Cancel the takeover.
    force:
      type: boolean
      default: false
      description: Remove the units' members even if clients still write to them.
  additionalProperties: false

alarm-list:
  description: List the active alarms.
  x-help: List the active alarms (NOSPACE, CORRUPT) and the members that raised them.
  additionalProperties: false

alarm-disarm:
  description: Disarm all alarms.
  x-help: |
    Disarm all alarms. It fails while a database is still full, so run compact and defrag first.
    With recover-nospace, the charm does all this by itself.
  additionalProperties: false

compact:
  description: Discard the history of all keys. This cannot be undone.
  x-help: |
    Discard the history of all keys before a revision. It acts at once, and cannot be undone.
    Watchers behind that revision get an error. The file shrinks only with defrag. The archiver
    first uploads that history, and the action fails if that takes more than 40 seconds.
  params:
    revision:
      type: [string, integer]
      minimum: 0
      default: 0
      description: |
        The oldest revision to keep. 0 means the current revision, which keeps only the latest
        version of each key.
    physical:
      type: boolean
      default: true
      description: Wait until the discarded revisions are removed from the database file.
    force:
      type: boolean
      default: false
      description: Also discard history that is not archived. Those points in time may be lost.
  additionalProperties: false

defrag:
  description: Shrink the members' database files, one at a time.
  x-help: |
    Defragment the members one at a time, the raft leader last. Returns each size before and after,
    in bytes. A member with over 32 MiB in use is restarted and hidden from clients, or else the
    result has a warning. The action needs healthy members, except under NOSPACE, and disk space for
    a second copy.
  params:
    member:
      type: [string, integer]
      default: ""
      x-allow-empty: true
      description: |
        Defragment only this unit (etcd/1), member (etcd-1) or member ID.
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

upgrade:
  description: Upgrade all units to the next etcd release.
  x-help: |
    Upgrade all units to the staged etcd release, through the bundled releases in between. Leader
    only. If none is staged, a cluster on the distribution's package by default moves to the bundled
    3.6, and one on 3.6 can move to 3.7. The preview prints the route and runs the checks.
  params:
    confirm:
      type: boolean
      default: false
      description: Start the upgrade.
    to:
      type: [string, number]
      description: |
        The version at which the route must end, such as 3.7. The move to the bundled 3.7 needs it.
  additionalProperties: false

downgrade:
  description: Downgrade all units to etcd's previous minor version.
  x-help: |
    Downgrade all units from etcd 3.7 to 3.6, or from 3.6 to 3.5, with the steps of upgrade. Leader
    only. First attach the older release as the etcd resource, unless you leave the bundled 3.7.
  params:
    confirm:
      type: boolean
      default: false
      description: Start the downgrade.
  additionalProperties: false

pre-upgrade-check:
  description: Run only the checks of an upgrade or a downgrade.
  x-help: |
    Run only the checks of an upgrade or a downgrade, as their previews do. Leader only.
  additionalProperties: false

pause-upgrade:
  description: Pause an upgrade or a downgrade.
  x-help: |
    Let no further unit switch to the new etcd release until you run resume-upgrade. Leader only.
  additionalProperties: false

resume-upgrade:
  description: Resume a paused upgrade or downgrade.
  x-help: |
    Resume a paused upgrade or downgrade. Leader only.
  additionalProperties: false

create-backup:
  description: Take a backup now and upload it to the backup remote.
  x-help: |
    Take a backup now and upload it to the backup remote. Returns its ID as backup.id. To save a
    file on this unit without a remote, use snapshot.
  params:
    take-over:
      type: boolean
      default: false
      description: |
        Take over the backup folder of an application that is permanently gone. This application's
        backup-retention may then delete all backups in it, including those listed as foreign.
    stop-owner:
      type: boolean
      default: false
      description: |
        With take-over, take the folder even if its owner is running. That ends the owner's backups.
    start-over:
      type: boolean
      default: false
      description: |
        Accept that earlier backups are missing. That resumes scheduled backups, and ends the alert
        about vanished ones. Give this only if they are gone for good.
  additionalProperties: false

list-backups:
  description: List the backups, snapshots and times that can be restored.
  x-help: |
    List the backups and all units' local snapshots, newest first, and with the archive, the times
    that can be restored. With format=json, the result backups has every detail of the remote's
    backups, or without a remote, of the local snapshots, this unit's first.
  params:
    cluster-name:
      type: string
      default: ""
      x-allow-empty: true
      description: |
        Another cluster's folder in the same backup storage, to read instead of this cluster's.
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

preview:
  description: Show the changes just before and after a point in time.
  x-help: |
    Show the changes just before and after a point in time, to find the last revision before a
    mistake. It needs the archive. If you know the keys but not the time, use history.
  params:
    time:
      type: [string, number]
      minimum: 1
      x-allow-empty: [revision]
      description: |
        The point in time: a date and time with a zone (2026-12-18T19:00:00Z), a Unix time, or an
        age such as 10m. Without the archive, it must be the time of a backup or a local snapshot.
        list-backups shows the available times.
    revision:
      type: integer
      minimum: 1
      description: |
        The point in time as an etcd revision, instead of time.
    count:
      type: integer
      minimum: 1
      maximum: 1000
      default: 10
      description: Number of changes to show on each side of the point in time.
    cluster-name:
      type: string
      default: ""
      x-allow-empty: true
      description: |
        Another cluster's folder in the same backup storage, to read instead of this cluster's.
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

history:
  description: Show the most recent changes to keys.
  x-help: |
    Show the most recent changes to keys. It needs the archive. The result truncated says whether
    count left out earlier ones, and unarchived-revisions how far the archive is behind. For the net
    difference, use diff-backup.
  params:
    prefix:
      type: string
      default: ""
      x-allow-empty: true
      description: |
        Include only keys with this prefix.
    since:
      type: [string, number]
      minimum: 1
      default: 1d
      description: |
        Show changes from this time on, such as 10m or 2026-12-18T19:00:00Z.
    count:
      type: integer
      minimum: 1
      maximum: 1000
      default: 100
      description: Maximum number of changes to show.
    cluster-name:
      type: string
      default: ""
      x-allow-empty: true
      description: |
        Another cluster's folder in the same backup storage, to read instead of this cluster's.
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

diff-backup:
  description: Show which keys differ from a point in time or a snapshot file.
  x-help: |
    Show which keys were added, changed and deleted since a point in time or a snapshot file. To see
    each single change, use history.
  params:
    time:
      type: [string, number]
      minimum: 1
      x-allow-empty: [revision, path]
      description: |
        The point in time: a date and time with a zone (2026-12-18T19:00:00Z), a Unix time, or an
        age such as 10m. Without the archive, it must be the time of a backup or a local snapshot.
        list-backups shows the available times.
    revision:
      type: integer
      minimum: 1
      description: |
        The point in time as an etcd revision, instead of time.
    prefix:
      type: string
      default: ""
      x-allow-empty: true
      description: |
        Include only keys with this prefix.
    count:
      type: integer
      minimum: 0
      maximum: 1000
      default: 100
      description: Maximum number of keys to show.
    path:
      type: string
      default: ""
      x-allow-empty: true
      description: |
        A snapshot on this unit, in any format that restore accepts.
    save-to:
      type: string
      default: ""
      x-allow-empty: true
      description: |
        Absolute path of a new file on the unit that receives all differences. Each line is a JSON
        object, with the key and the values in base64.
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

undelete:
  description: Bring back deleted keys, or revert overwritten ones.
  x-help: |
    Restore deleted keys, selected by prefix, namespace or include, as they were just before their
    most recent deletion. With time or revision, restore all that were deleted since. Existing keys
    keep their values, unless you add overwrite.
  params:
    time:
      type: [string, number]
      minimum: 1
      x-allow-empty: [revision]
      description: |
        The point in time: a date and time with a zone (2026-12-18T19:00:00Z), a Unix time, or an
        age such as 10m. Without the archive, it must be the time of a backup or a local snapshot.
        list-backups shows the available times.
    revision:
      type: integer
      minimum: 1
      description: |
        The point in time as an etcd revision, instead of time.
    overwrite:
      type: boolean
      default: false
      description: |
        Also put back the values and leases that were overwritten since the time or revision. Keys
        that were created since then, or written after the preview, are left alone. So are the keys
        of a running client, unless prefix or include gives the whole name.
    undo:
      type: boolean
      default: false
      description: |
        Take back a revert, even an interrupted one. Add this to the revert's own command. Keys that
        a client has written since are left alone.
    until:
      type: integer
      minimum: 1
      description: |
        Undo only the changes up to this revision. The command in a preview sets it.
    prefix:
      type: string
      description: Restore only keys with this prefix.
    namespace:
      type: [string, integer]
      description: |
        Restore a Kubernetes namespace and everything in it, by default as it was just before its
        deletion began. If the API server's --etcd-prefix is not /registry, give it as prefix.
    include:
      type: [string, array]
      items: {type: string}
      description: |
        Restore only keys that match one of these comma-separated shell patterns, such as
        /registry/secrets/*. A * also matches slashes.
    exclude:
      type: [string, array]
      items: {type: string}
      description: |
        Skip keys that match one of these patterns, written as for include.
    save-to:
      type: string
      x-allow-empty: true
      description: |
        Absolute path of a new file on the unit that lists all restored and skipped keys.
    confirm:
      type: boolean
      default: false
      description: Restore the keys.
  additionalProperties: false

verify-backup:
  description: Verify a backup by restoring it into a temporary etcd.
  x-help: |
    Verify a backup by restoring it into a temporary etcd on this unit. To check that it can be
    restored into this cluster, use restore with dry-run=true.
  params:
    backup-id:
      type: string
      default: latest
      x-allow-empty: true
      description: |
        An ID from list-backups, "latest" for the newest backup, or "proven" for the newest verified
        backup.
  additionalProperties: false

delete-backup:
  description: Delete a backup or a local snapshot.
  x-help: |
    Delete a backup from both remotes, or a local snapshot of this unit. It acts at once. On a
    remote, it refuses the newest verified backup, a pinned one, and one that point-in-time restore
    depends on. The result unreachable lists the revisions that can no longer be restored, and
    copy-stays says why a copy is left.
  params:
    backup-id:
      type: string
      description: The backup's ID, as shown by list-backups.
  required: [backup-id]
  additionalProperties: false

pin-backup:
  description: Protect a backup from deletion until you run unpin-backup.
  x-help: |
    Protect a backup from deletion until you run unpin-backup. It does not count towards the limits
    of backup-retention. A local snapshot cannot be pinned. etcd-admin also records who pinned it.
  params:
    backup-id:
      type: string
      description: The backup's ID, as shown by list-backups.
    label:
      type: string
      description: |
        The reason for keeping the backup, in up to 200 characters. list-backups shows it.
  required: [backup-id, label]
  additionalProperties: false

unpin-backup:
  description: Let backup-retention delete a pinned backup again.
  x-help: |
    Undo pin-backup, so that backup-retention may delete the backup again.
  params:
    backup-id:
      type: string
      description: The backup's ID, as shown by list-backups.
  required: [backup-id]
  additionalProperties: false

export-credentials:
  description: Put all that a recovery or a standby needs into a Juju secret.
  x-help: |
    Put the client CA, the passphrases, the remotes with their credentials, and the options into a
    Juju secret, which gives full access to this cluster and its backups. Leader only. From now on,
    this cluster stops if an application is promoted with that secret. Returns secret-id, folder,
    fingerprint, any warning, and copy.cmd, which saves the secret to the file that you must keep.
  params:
    saved:
      type: string
      description: |
        The fingerprint in the file that you have saved. Nothing is exported. The action fails if
        that file is out of date. Otherwise the status stops asking you to save it.
  additionalProperties: false

reinstate:
  description: Start this primary again after a mistaken promotion.
  x-help: |
    Start this replaced primary again on its old data, after a mistaken promotion. Leader only.
    First remove the promoted application: nothing stops it, and its writes are not copied back. The
    preview returns overrules (the promotion), obstacles, warning and run.
  params:
    confirm:
      type: boolean
      default: false
      description: Start the members. This confirms that the promoted application is stopped.
    force:
      type: boolean
      default: false
      description: |
        Start the members despite the obstacles in the preview. If the promoted application still
        runs, both clusters accept writes.
  additionalProperties: false

promote:
  description: Make this standby the cluster, and stop its primary.
  x-help: |
    Make this standby the cluster, with the newest archived data, and order the primary to stop if
    the remote's credentials allow it. Leader only. Clients keep their certificates, users and
    passwords. The preview returns revision, restorable-to, lost, obstacles, options (those of the
    primary that this application lacks) and run (the command that promotes). The promotion returns
    fenced and endpoints.
  params:
    confirm:
      type: boolean
      default: false
      description: Promote the standby. This cannot be undone.
    force:
      type: boolean
      default: false
      description: |
        Promote despite the obstacles in the preview.
    planned:
      type: boolean
      default: false
      description: |
        You have stopped the primary's clients. A running primary is then no obstacle, if its
        archive is current and it can be ordered to stop.
    rehearsal:
      type: boolean
      default: false
      description: Become a drill, as with the option drill. The primary keeps running.
  additionalProperties: false
