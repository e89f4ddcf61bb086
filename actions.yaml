health:
  description: |
    Report the cluster's health: members, raft leader, latency of each endpoint, alarms, raft term
    and index, database size and quota, days until certificates expire, age of the backups, and
    etcd versions. The result summary is written for people, and the other results for scripts. The
    result reason is one of the keys in docs/reference/statuses.md.
  additionalProperties: false

snapshot:
  description: |
    Save a snapshot on this unit and verify its hash. Returns snapshot.path, snapshot.size (in
    bytes), snapshot.sha256, snapshot.revision, and copy.cmd, a command that downloads the file.
  params:
    target:
      type: string
      default: /home/ubuntu/etcd-snapshots
      description: |
        Absolute path of the directory to save the snapshot in. It is created if it is missing.
    keys-version:
      type: [string, integer]
      default: v3
      description: Accepted for scripts written for the classic etcd charm. Only v3 is supported.
  additionalProperties: false

restore:
  description: |
    Replace the data of every member with a backup, a point in time or a snapshot file. Run it on
    the leader. The source is verified, and checked against quota-backend-bytes, before etcd is
    stopped. If the restore fails, the previous data is put back. The action returns once the
    restore has started: follow it with juju status. Returns generation, revision, units,
    authentication (on or off after the restore), backup-id and backup-time (unless the source is a
    file), and a warning if the restore turns authentication off.
  params:
    path:
      type: string
      description: |
        Absolute path of a file or folder on this unit that holds one etcd database: a snapshot, plain or
        packed with gzip, zstd, xz, bzip2, tar or zip, or a copied data directory. The format is recognised
        by content. If path, backup-id, time and revision are all missing, the snapshot resource is
        restored. An empty path or backup-id counts as missing.
    backup-id:
      type: string
      description: |
        A backup's ID as shown by list-backups, latest for the newest backup, or proven for the
        newest verified backup.
    time:
      type: [string, number]
      minimum: 1
      description: |
        The point in time, with a time zone (2026-12-18T19:00:00Z), as Unix time, or as an age such
        as 10m or "2 hours ago". Requires archive=true. list-backups shows which times can be
        restored.
    revision:
      type: integer
      minimum: 1
      description: The last etcd revision to keep. Use preview to find it.
    cluster-name:
      type: string
      default: ""
      description: |
        The folder of another cluster on the same remote, for backup-id, time and revision. If
        empty, this cluster's folder is used.
    target:
      type: string
      default: ""
      description: |
        Absolute path of a directory on each unit in which the replaced data is kept. If empty, it
        is kept in the folder kept/ next to the data directory.
    skip-backup:
      type: boolean
      default: false
      description: Delete the replaced data once the restored cluster is healthy.
    allow-missing-hash:
      type: boolean
      default: false
      description: |
        Accept a single file without etcd's hash at its end, such as a copied member/snap/db. A database
        in an archive or a folder, such as the classic charm's tarball, does not need this.
    dry-run:
      type: boolean
      default: false
      description: Check the source and return the results, with any warning, but do not restore.
  additionalProperties: false

generate-client-certificates:
  description: |
    Create a private key and a client certificate signed by the cluster's client CA, and pack them
    with the server CA certificate and a README into /home/ubuntu/etcd_client_credentials.tar.gz.
    Returns common-name, serial, expires, and copy.cmd, a command that downloads the file. With
    prefix, read-only or json-gateway, it also creates the etcd user and returns its access.
  params:
    common-name:
      type: [string, number, boolean]
      description: |
        Common name of the certificate, which is the etcd user when authentication is on: 1 to 64
        characters, without a slash. CN=alice and /CN=alice both mean alice. Quote a name that YAML
        would read as a number: 'common-name="123"'. The default is operator. On a cluster first
        deployed with an early charm revision, the default remains client, the name that
        applications on the db relation also use.
    validity-days:
      type: integer
      minimum: 1
      maximum: 3650
      default: 365
      description: How long the certificate is valid, in days.
    key-type:
      type: string
      enum: [ec, rsa]
      default: ec
      description: |
        Type of the private key: ec (P-256), or rsa (3072 bits) for clients that support only RSA.
    prefix:
      type: string
      default: ""
      description: |
        Limit the user to the keys that start with this text, such as /app/. The limit is enforced
        while authentication is on. All certificates of one user must have the same limits.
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
        is only in the archive. Run this on the leader.
  additionalProperties: false

package-client-credentials:
  description: |
    Create client credentials in the layout of the classic etcd charm:
    /home/ubuntu/etcd_credentials.tar.gz holds the folder etcd_credentials with client.crt, client.key,
    ca.crt and README.txt. Each run issues a new certificate with the common name client and an RSA key.
    Returns the same results as generate-client-certificates, which lets you choose the name.
  params:
    validity-days:
      type: integer
      minimum: 1
      maximum: 3650
      default: 365
      description: How long the certificate is valid, in days.
  additionalProperties: false

certificates:
  description: |
    List this unit's certificates and the CAs that it knows, with subject, issuer, SANs, key
    usages, expiry date, renewal date and purpose.
  params:
    format:
      type: string
      enum: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

list-client-certificates:
  description: |
    List the unexpired client certificates issued by generate-client-certificates and
    package-client-credentials, with serial number, common name, issue and expiry dates, issuing
    unit and state. The state is believed (etcd accepts it), revoked, or replaced (its CA was
    rotated).
  params:
    format:
      type: string
      enum: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

revoke-client-certificate:
  description: |
    Revoke a certificate that list-client-certificates shows. All members reject it from its next
    connection on. This cannot be undone: issue a new certificate instead. Run it on the leader.
  params:
    serial:
      type: string
      default: ""
      description: The serial number in hexadecimal, as shown by list-client-certificates.
    common-name:
      type: string
      default: ""
      description: |
        Revoke all certificates with this common name. Give either serial or common-name.
  additionalProperties: false

check-authentication:
  description: |
    Show whether authentication is on, and what each issued certificate and related application may
    do while it is. Run it before you turn authentication on. Returns authentication, clients, and
    affected, the users whose certificates the JSON gateway then rejects. It changes nothing.
  params:
    format:
      type: string
      enum: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

rotate-ca:
  description: |
    Replace one of the cluster's own CAs while the cluster keeps serving. Without confirm=true,
    only show which certificates are replaced, how many restarts are needed, and which clients need
    new certificates. Run it on the leader. A CA is also rotated automatically when less than a
    fifth of its lifetime remains.
  params:
    domain:
      type: string
      enum: [peer, client]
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
  description: |
    End the waiting period of a CA change (see authority-overlap) now. Use it once every client
    trusts the new CA and has a new certificate. Members switch to the new CA and stop trusting the
    old CA, restarting one at a time. Run it on the leader.
  additionalProperties: false

member-list:
  description: |
    List etcd's members, with ID, name, URLs, availability zone, and whether each is a learner.
    Also returns a warning if the members are in several zones but quorum depends on one of them.
  params:
    format:
      type: string
      enum: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

endpoints:
  description: |
    Print the endpoints that clients should use: the stable address if there is one, or else the
    voting members. It works without quorum. Returns endpoints.
  params:
    format:
      type: string
      default: text
      description: |
        text (URLs separated by commas), json, shell (a variable for etcdctl), srv (DNS records for
        a zone file), or kube-apiserver (its command-line flags).
    domain:
      type: string
      default: ""
      description: The domain for format=srv. If empty, the names are relative to the zone.
    members:
      type: boolean
      default: false
      description: Print the members even if there is a stable address.
  additionalProperties: false

endpoint-status:
  description: |
    Show the status of each endpoint: member ID, version, storage version (etcd 3.6 and later),
    database size and bytes in use, raft role, term, index and applied index, and errors. Also
    returns cluster-version.
  params:
    format:
      type: string
      enum: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

usage:
  description: |
    Show what fills the database: keys, current size, history, write rate and leases by prefix, and
    a forecast of when quota-backend-bytes is reached. It reads this unit's database file, so it
    also works under a NOSPACE alarm and without quorum. Returns usage (the table), revision, keys,
    forecast, seconds-to-quota (if that is less than a year), and in bytes db-size, db-in-use,
    quota, live-bytes and history-bytes.
  params:
    prefix:
      type: [string, integer]
      default: ""
      description: Show only keys with this prefix. The depth is counted from its end.
    depth:
      type: integer
      minimum: 1
      maximum: 20
      default: 2
      description: |
        The number of slash-separated parts to group keys by. With 2, /registry/pods/default/web
        counts towards /registry/pods/.
    top:
      type: integer
      minimum: 1
      maximum: 1000
      default: 20
      description: The number of prefixes to show.
    sort:
      type: string
      default: size
      description: Rank the prefixes by size (including history), keys, history, writes or leases.
    sample:
      type: [string, integer]
      default: 5s
      description: |
        How long to measure the write rate, up to 10m. A number means seconds. With 0, the write
        rate is left out.
    format:
      type: string
      enum: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

report:
  description: |
    Save a tarball on this unit for a support request: statuses, health, members, recent logs,
    configuration and metrics. It holds no etcd keys or values, and no secrets. It also works while
    etcd is down. Returns path, size (in bytes), message, command, which downloads the file, and
    missing, if some parts could not be collected.
  params:
    target:
      type: string
      default: /home/ubuntu
      description: |
        Absolute path of the directory to save the report in. It is created if it is missing.
    since:
      type: [string, integer]
      default: 1d
      description: How far back the logs go, such as 2h or 7d. Each has at most 20000 lines.
  additionalProperties: false

debug:
  description: Another name for report, for users of the classic etcd charm.
  params:
    target:
      type: string
      default: /home/ubuntu
      description: |
        Absolute path of the directory to save the report in. It is created if it is missing.
    since:
      type: [string, integer]
      default: 1d
      description: How far back the logs go, such as 2h or 7d. Each has at most 20000 lines.
  additionalProperties: false

member-remove:
  description: |
    Remove an etcd member that belongs to no unit. Fails if the remaining members would lose
    quorum. To remove a unit's member, use juju remove-unit.
  params:
    member:
      type: [string, integer]
      description: The member to remove, as its name or its ID. See member-list.
  required: [member]
  additionalProperties: false

move-leader:
  description: Transfer raft leadership to another voting member.
  params:
    to:
      type: [string, integer]
      default: ""
      description: |
        The new raft leader, as a unit name (etcd/1), a member name (etcd-1) or a member ID. If
        empty, the most up-to-date voting member is chosen.
  additionalProperties: false

recover:
  description: |
    Rebuild the cluster from one surviving unit's data after a majority of the members is
    permanently lost. Run it on the leader. First remove the lost units with juju remove-unit
    --force, because the recovery waits for them. Without confirm=true, only show what would be
    lost and which other members can be reached. Make sure that unreachable members are off: a
    majority that is still running keeps accepting writes until it reaches the new cluster, and
    those writes are lost. If the unit's write-ahead log is damaged, its database file is used.
  params:
    unit:
      type: string
      default: ""
      description: |
        The unit whose data is used, such as etcd/0. If empty, the unit with the newest data is
        used.
    confirm:
      type: boolean
      default: false
      description: Start the recovery.
  additionalProperties: false

alarm-list:
  description: List the active alarms (NOSPACE, CORRUPT) and the members that raised them.
  additionalProperties: false

alarm-disarm:
  description: |
    Disarm all alarms. etcd rejects writes while a NOSPACE alarm is active. The charm clears that
    alarm by itself, unless recover-nospace is false. This action fails while a database is still
    full, so free space with compact and defrag first.
  additionalProperties: false

compact:
  description: |
    Discard the history of all keys before a revision, in the whole cluster. This cannot be undone,
    and watchers that are further behind get a compaction error. The space becomes reusable inside
    the database. auto-defrag or the defrag action returns it to the file system.
  params:
    revision:
      type: integer
      minimum: 0
      default: 0
      description: |
        The oldest revision to keep. 0 means the current revision, which keeps only the latest
        version of each key.
    physical:
      type: boolean
      default: true
      description: Wait until the discarded revisions are removed from the database file.
  additionalProperties: false

defrag:
  description: |
    Defragment the members' databases one at a time, the raft leader last, and return the sizes
    before and after in bytes. A member serves no requests while it is defragmented. Fails if a
    member is unhealthy, is a learner or is sending a snapshot, or if this unit's disk has no room
    for a second copy of the data in use.
  params:
    member:
      type: [string, integer]
      default: ""
      description: |
        Defragment only this member, given as a unit name (etcd/1), a member name (etcd-1) or a
        member ID. If empty, all members are defragmented.
    format:
      type: string
      enum: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

upgrade:
  description: |
    Upgrade all units to the staged etcd release, which comes from the etcd resource or from the
    distribution. Run it on the leader. Without confirm=true, only run the pre-upgrade checks. Each
    unit first takes a snapshot and tests the release on a copy of its data. The members then
    restart one at a time, the raft leader last. If the release fails, it is rolled back
    automatically.
  params:
    confirm:
      type: boolean
      default: false
      description: Start the upgrade.
  additionalProperties: false

downgrade:
  description: |
    Downgrade all units to the staged release of the previous minor version: from 3.7 to 3.6, or
    from 3.6 to 3.5. Run it on the leader. etcd first converts its data to the earlier storage
    version. The remaining steps are those of the upgrade action.
  params:
    confirm:
      type: boolean
      default: false
      description: Start the downgrade.
  additionalProperties: false

pre-upgrade-check:
  description: |
    Run the checks that an upgrade or a downgrade must pass, and show their results. Nothing is
    changed. Run it on the leader.
  additionalProperties: false

pause-upgrade:
  description: |
    Pause an upgrade or a downgrade. No further unit switches to the new etcd release until you run
    resume-upgrade. Run it on the leader.
  additionalProperties: false

resume-upgrade:
  description: Resume a paused upgrade or downgrade. Run it on the leader.
  additionalProperties: false

create-backup:
  description: Take a backup now and upload it to the backup remote. Returns its ID as backup.id.
  params:
    take-over:
      type: boolean
      default: false
      description: |
        Take ownership of a backup folder that belongs to another application. backup-retention
        then applies to that application's backups too, and may delete them. Use it only if the
        other application is permanently gone.
  additionalProperties: false

list-backups:
  description: |
    List the backups on the remote, with ID, time, revision, database size and backup size (in
    bytes), etcd version and cluster ID. Also shows whether each backup is verified, signed by this
    application, copied to backup-copy-remote, or pinned. With archive=true, also shows which times
    can be restored.
  params:
    cluster-name:
      type: string
      default: ""
      description: |
        The folder of another cluster on the same remote. If empty, this cluster's folder is used.
    format:
      type: string
      enum: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

preview:
  description: |
    Show the archived changes around a point in time, with revision, time and key. Use it to find
    the last revision before a mistake, then pass that revision to restore or undelete. Nothing is
    changed.
  params:
    time:
      type: [string, number]
      minimum: 1
      description: |
        The point in time, with a time zone (2026-12-18T19:00:00Z), as Unix time, or as an age such
        as 10m or "2 hours ago".
    revision:
      type: integer
      minimum: 1
      description: The point in time as an etcd revision. Give either time or revision.
    count:
      type: integer
      minimum: 1
      maximum: 1000
      default: 10
      description: Number of changes to show on each side of the point in time.
    cluster-name:
      type: string
      default: ""
      description: |
        The folder of another cluster on the same remote. If empty, this cluster's folder is used.
    format:
      type: string
      enum: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

history:
  description: |
    Show the most recent archived changes, with revision, time and key. The result truncated says
    whether earlier changes were left out because of count. Nothing is changed.
  params:
    prefix:
      type: string
      default: ""
      description: Include only keys with this prefix. If empty, all keys are included.
    since:
      type: [string, number]
      minimum: 1
      default: 1d
      description: |
        Show changes from this time on. Give a time with a time zone, Unix time, or an age such as
        10m.
    count:
      type: integer
      minimum: 1
      maximum: 1000
      default: 100
      description: Maximum number of changes to show.
    cluster-name:
      type: string
      default: ""
      description: |
        The folder of another cluster on the same remote. If empty, this cluster's folder is used.
    format:
      type: string
      enum: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

diff-backup:
  description: |
    Show which keys were added, changed and deleted since a point in time, or since a snapshot file
    was taken. The old data is restored into a temporary etcd on this unit. Nothing is changed.
  params:
    time:
      type: [string, number]
      minimum: 1
      description: |
        The point in time, with a time zone (2026-12-18T19:00:00Z), as Unix time, or as an age such
        as 10m or "2 hours ago".
    revision:
      type: integer
      minimum: 1
      description: The point in time as an etcd revision. Give either time or revision.
    prefix:
      type: string
      default: ""
      description: Include only keys with this prefix. If empty, all keys are included.
    count:
      type: integer
      minimum: 0
      maximum: 1000
      default: 100
      description: Maximum number of keys to show.
    path:
      type: string
      default: ""
      description: |
        Without time and revision, the snapshot on this unit to compare, in any form that restore accepts.
        With time or revision, the same as save-to.
    save-to:
      type: string
      default: ""
      description: |
        Absolute path of a new file on the unit that receives all differences. Each line is a JSON
        object, with the key and the values in base64.
    format:
      type: string
      enum: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

undelete:
  description: |
    Restore the keys that existed at a point in time and have been deleted since. Select them with
    prefix, namespace or include. Keys that exist now are never overwritten, and a key whose lease
    has expired is not restored. Without confirm=true, only show what would be restored and skipped.
  params:
    time:
      type: [string, number]
      minimum: 1
      description: |
        The point in time, with a time zone (2026-12-18T19:00:00Z), as Unix time, or as an age such
        as 10m or "2 hours ago".
    revision:
      type: integer
      minimum: 1
      description: The point in time as an etcd revision. Give either time or revision.
    prefix:
      type: string
      description: Restore only keys with this prefix.
    namespace:
      type: [string, integer]
      description: |
        Restore a Kubernetes namespace and everything in it. Without time or revision, it is
        restored as it was just before its deletion began. If the API server's --etcd-prefix is not
        /registry, give that as the prefix.
    include:
      type: [string, array]
      items: {type: string}
      description: |
        Restore only keys that match one of these shell-style patterns, separated by commas, such
        as /registry/secrets/*. A * also matches slashes. Kubernetes events and leader-election
        leases are restored only if the prefix or a pattern names them.
    exclude:
      type: [string, array]
      items: {type: string}
      description: Skip keys that match one of these patterns. They are written as for include.
    save-to:
      type: string
      description: The absolute path of a new file on the unit, to list all restored and skipped keys.
    confirm:
      type: boolean
      default: false
      description: Restore the keys.
  additionalProperties: false

verify-backup:
  description: |
    Verify a backup by restoring it into a temporary etcd on this unit. The cluster is not changed.
  params:
    backup-id:
      type: string
      default: latest
      description: |
        A backup's ID as shown by list-backups, latest for the newest backup, or proven for the
        newest verified backup. An empty value means latest.
  additionalProperties: false

delete-backup:
  description: |
    Delete a backup from the remote, and its copy from backup-copy-remote. Fails for the newest
    verified backup, a pinned backup, and a backup that the archive needs.
  params:
    backup-id:
      type: string
      description: |
        The backup's ID, as shown by list-backups. An empty value means the newest backup.
  required: [backup-id]
  additionalProperties: false

pin-backup:
  description: |
    Keep a backup until you run unpin-backup. backup-retention neither counts nor deletes a pinned
    backup.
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
  description: Remove a backup's pin, so that backup-retention applies to it again.
  params:
    backup-id:
      type: string
      description: The backup's ID, as shown by list-backups.
  required: [backup-id]
  additionalProperties: false
