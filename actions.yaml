# src/commands/framework/parameters.py explains the keywords x-choices and x-allow-empty.
# `juju actions` prints each description, so keep it to one short line. The full text is
# x-help, which goes into docs/reference/actions.md.

health:
  description: Report whether the cluster and its backups are healthy.
  x-help: |
    Report the members, raft state, latency, alarms, database size, memory, certificate expiry,
    backup age, etcd versions and recent automatic repairs. The result key summary is for people,
    and the others are for scripts. The key advisories lists everything on this unit that needs
    attention, with the remedies. The key reason names the cause of the unit's status. The keys
    role, operations and paused give the mode. For details, use member-list and endpoint-status.
  additionalProperties: false

check-machine:
  description: Measure whether this unit's disk, memory and network suit etcd.
  x-help: |
    Measure fsync on this unit's data volume and the round trip to each other unit, and compare them
    with etcd's guidance, heartbeat-interval and election-timeout. Also compare the memory with the
    database, and report recent crashes. The action writes less than 5 MiB, is safe on a running
    member, and needs no cluster. Returns ok, summary (what to change), disk, memory, fsync and
    round-trip-ms.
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
    Replace all data with a backup, a point in time or a snapshot file. Run it on the leader. Before
    it stops etcd, the charm verifies the new data and checks that it fits in quota-backend-bytes. A
    failed restore puts the previous data back. The action returns once the restore has started, so
    follow juju status. Returns revision, units, generation (which rises with each restore or
    recovery), authentication (its state afterwards), a warning if that turns off, and backup-id and
    backup-time unless you restore a file. After a loss of data, give time=latest. To get only
    deleted keys back, use undelete. If quorum is lost but a unit has its data, use recover, which
    keeps the writes since the last backup.
  params:
    path:
      type: string
      x-allow-empty: [backup-id, time, revision]
      description: |
        Path on this unit of a snapshot, or of a copied data directory, whose write-ahead log is
        then applied. A relative path starts at /home/ubuntu, where juju scp puts files. The data
        may be packed with gzip, zstd, xz, bzip2, tar or zip. Without path, backup-id, time or
        revision, the charm restores the Juju resource named snapshot.
    backup-id:
      type: string
      x-allow-empty: [path, time, revision]
      description: |
        An ID from list-backups, "latest" for the newest sound backup, or "proven" for the newest
        verified backup. A backup that is damaged, or in doubt, is restored only by its ID. The
        result left-out counts the later revisions. To include them, use time=latest.
        The ID may be that of a local snapshot on any running unit. Without a remote, "latest" is
        the leader's newest local snapshot, and is refused if it would empty the cluster.
    time:
      type: [string, number]
      minimum: 1
      x-allow-empty: [path, backup-id, revision]
      description: |
        "latest" restores everything that can be recovered: the best backup, plus any archived
        changes. For an earlier point in time, give a date and time with a time zone
        (2026-12-18T19:00:00Z), a Unix time, or an age such as 10m or "2 hours ago". Without the
        option archive=true, it must be the time of a backup or a local snapshot in list-backups.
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
        Absolute path of the directory in which each unit keeps the replaced data. The default is
        kept/, next to the data directory.
    skip-backup:
      type: boolean
      default: false
      description: |
        Delete the replaced data once the restored cluster is healthy.
    allow-missing-hash:
      type: boolean
      default: false
      description: |
        Accept a database file without a snapshot's hash, such as a copy of member/snap/db. A
        database inside a folder, a tar file or a zip file does not need this.
    dry-run:
      type: boolean
      default: false
      description: |
        Check the backup or file and return the results, including any warning, but do not restore.
        For a file, fail if a firewall would keep the other units from fetching it.
  additionalProperties: false

generate-client-certificates:
  description: Issue a client certificate, packed with its key and the CA.
  x-help: |
    Issue a client certificate from the cluster's client CA, and pack it into
    /home/ubuntu/etcd_client_credentials.tar.gz with its key, the server CA and a README. Returns
    common-name, serial, expires, access (what the user may do) and copy.cmd (a download command).
    With prefix, read-only or json-gateway, the action also creates the etcd user.
  params:
    common-name:
      type: [string, number, boolean]
      description: |
        The certificate's common name and etcd user: 1 to 64 characters, without a slash. CN=alice
        and /CN=alice both mean alice. Quote a number: 'common-name="123"'. The default is
        "operator", or "client" in a cluster first deployed with an early charm revision.
        Applications on the db relation also use "client".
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
        Limit the user to keys with this prefix, such as /app/, while authentication is on. All
        certificates of one user must have the same limits.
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
        appears only in the tarball. Run this on the leader.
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
    Issue a new certificate with the common name "client" and an RSA key, in the classic etcd
    charm's layout. /home/ubuntu/etcd_credentials.tar.gz holds the folder etcd_credentials with
    client.crt, client.key, ca.crt and README.txt. Prefer generate-client-certificates, which
    returns the same keys.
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
    List this unit's certificates and the CAs that it knows, with subject, issuer, key usages and
    expiry date. The JSON also has the SANs, the renewal date and the purpose. For the certificates
    that were issued to clients, use list-client-certificates.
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
    Make all members reject new connections with a certificate from list-client-certificates. This
    cannot be undone. Run it on the leader.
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
    Show the permissions that each issued certificate and related application has with
    authentication on. Run it before you turn authentication on. Returns authentication (the current
    state), clients, and affected (the users whose certificates would stop working with etcd's JSON
    gateway).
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
    Replace one of the cluster's own CAs while the cluster keeps serving. Without confirm=true, the
    action only shows which certificates are replaced, how many restarts are needed, and which
    clients need new certificates. Run it on the leader. An expiring CA needs no rotation: the charm
    renews it with the same key.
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
    End the wait that authority-overlap sets, once every client trusts the new CA and has a new
    certificate. Members then switch to the new CA and drop the old one, restarting one at a time.
    The action also ends the wait for an etcd-client application in another model, and revokes the
    certificates that etcd-client applications have replaced. If the status asks you to restart
    clients, it confirms that you have. Run it on the leader.
  additionalProperties: false

member-list:
  description: List etcd's members.
  x-help: |
    List etcd's members, with ID, name, URLs, availability zone, and whether each is a learner. Also
    returns a warning if the members are in several zones, but losing one zone would cost the
    cluster its quorum. For the addresses to give to clients, use endpoints.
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
    there is one, or else the voting members. The action works without quorum.
  params:
    format:
      type: string
      default: text
      x-allow-empty: true
      description: |
        Output format: text (URLs separated by commas), json, shell (a variable for etcdctl), srv
        (DNS records for a zone file), or kube-apiserver (command-line flags for the Kubernetes API
        server).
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
        Print the members' own addresses, even if the cluster has a load balancer or a
        client-address.
  additionalProperties: false

endpoint-status:
  description: Show each member's version, size and raft state.
  x-help: |
    Show the status of each endpoint: member ID, version, storage version (etcd 3.6 and later),
    database size and bytes in use, raft role, applied index, and errors. With format=json, also
    the raft term and index. Also returns cluster-version. To check whether the cluster is healthy,
    use health.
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
    Show what fills the database: each prefix's keys, size, history, write rate and leases. The
    action reads this unit's database file, so it works under a NOSPACE alarm and without quorum.
    Returns usage (the table), revision, keys, forecast and, in bytes, db-size, db-in-use, quota,
    room (the quota, or less on a small disk), disk-free, wal-bytes, live-bytes and history-bytes.
    It adds seconds-to-quota if the database will fill its room within a year.
  params:
    prefix:
      type: [string, integer]
      default: ""
      x-allow-empty: true
      description: |
        Show only keys with this prefix, and count depth from its end.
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

move-leader:
  description: Transfer raft leadership to another voting member.
  params:
    to:
      type: [string, integer]
      default: ""
      x-allow-empty: true
      description: |
        The new raft leader, as a unit name (etcd/1), member name (etcd-1) or member ID. The default
        is the most up-to-date voting member.
  additionalProperties: false

recover:
  description: Rebuild a cluster that has lost quorum, from one unit's data.
  x-help: |
    Rebuild the cluster from one unit's data after a majority of the members is permanently lost.
    Run it on the leader. Without confirm=true, the action only shows what would be lost and which
    members can be reached. Read that before you remove any unit, because you may still need its
    disk. Then remove the lost units with juju remove-unit --force, or the recovery waits for them.
    Make sure that the lost machines are powered off: a running majority accepts writes
    until it contacts the new cluster, and those writes are lost. Writes after any damage in the
    unit's write-ahead log may be lost too. If no unit has the data, or to go back in time, use
    restore. If Juju's records are older than etcd's data, as after a restore of the controller,
    this action only updates the records.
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
    Join the running cluster that the option take-over names. Run it on the leader. Without
    confirm=true, the action changes nothing, and returns the old members, their size, each
    precondition under checks, and ready (true or false). With confirm=true, it saves a verified
    snapshot, and the units then join one at a time. To copy a cluster that can be stopped, use
    restore instead.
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
    Remove the old members of a takeover, and move to the cluster's own peer CA. Run it on the
    leader. Without confirm=true, the action only shows the requests that each old member receives,
    and names under in-use those that have watches or writes. The cluster keeps trusting the old
    client CA until you run the action again with drop-old-ca=true.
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
        After a finished takeover, stop trusting the old client CA and stop presenting its
        certificates. First give every client the files from generate-client-certificates.
  additionalProperties: false

cancel-take-over:
  description: Leave the cluster that is being taken over.
  x-help: |
    Remove the units' members from a cluster that is being taken over, and leave that cluster as it
    was. Run it on the leader, before finish-take-over. Without confirm=true, the action only shows
    the requests that each unit's member receives, and names under in-use those that have writes.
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
    Disarm all alarms. etcd rejects writes while a NOSPACE alarm is active. The charm clears that
    alarm by itself, unless the option recover-nospace is false. This action fails while a database
    is still full, so free space with the compact and defrag actions first.
  additionalProperties: false

compact:
  description: Discard the history of all keys. This cannot be undone.
  x-help: |
    Discard the history of all keys before a revision, in the whole cluster. This cannot be undone,
    and watchers that are behind that revision get an error. etcd reuses the freed space, but the
    file shrinks only when it is defragmented.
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
  additionalProperties: false

defrag:
  description: Shrink the members' database files, one at a time.
  x-help: |
    Defragment the members' databases one at a time, with the raft leader last. Returns the size of
    each database before and after, in bytes. A member serves no requests while it is defragmented.
    If it has over 32 MiB in use, it is restarted and hidden from clients, so that they use the
    others. Where that is not possible, its clients wait, and the result has a warning. The
    action fails if a member is unhealthy, is a learner or keeps sending snapshots. It also fails
    if this unit's disk has no room for a second copy of the data in use. While the NOSPACE alarm is
    active, members that are down are skipped instead. It is refused during a restore. Unless that
    alarm is active, it is also refused during an upgrade, a CA rotation, a rolling restart, and
    while a unit joins or leaves.
  params:
    member:
      type: [string, integer]
      default: ""
      x-allow-empty: true
      description: |
        Defragment only this member, given as a unit name (etcd/1), member name (etcd-1) or member
        ID.
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

upgrade:
  description: Upgrade all units to the staged etcd release.
  x-help: |
    Upgrade all units to the staged etcd release, through the bundled releases in between. A staged
    release is installed but not yet running. If none is staged, a cluster that still runs the
    distribution's package by default moves to the bundled release. Run the action on the leader.
    Without confirm=true, it only prints the route and runs the pre-upgrade checks. For each
    release, every unit first takes a snapshot and tests the release on a copy of its data. The
    members then restart one at a time, with the raft leader last. If a release fails, all units
    return to the previous release automatically.
  params:
    confirm:
      type: boolean
      default: false
      description: Start the upgrade.
  additionalProperties: false

downgrade:
  description: Downgrade all units to etcd's previous minor version.
  x-help: |
    Downgrade all units to the previous minor version of etcd: from 3.7 to 3.6, or from 3.6 to 3.5.
    First attach the older release as the etcd resource. Run the action on the leader. etcd converts
    its data to the older storage version before any member restarts. Apart from that, a downgrade
    has the same steps as the upgrade action.
  params:
    confirm:
      type: boolean
      default: false
      description: Start the downgrade.
  additionalProperties: false

pre-upgrade-check:
  description: Run only the checks of an upgrade or a downgrade.
  x-help: |
    Run only the checks of an upgrade or a downgrade, as those actions do without confirm=true. Run
    it on the leader.
  additionalProperties: false

pause-upgrade:
  description: Pause an upgrade or a downgrade.
  x-help: |
    Pause an upgrade or a downgrade. No further unit switches to the new etcd release until you run
    resume-upgrade. Run it on the leader.
  additionalProperties: false

resume-upgrade:
  description: Resume a paused upgrade or downgrade.
  x-help: Resume a paused upgrade or downgrade. Run it on the leader.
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
    start-over:
      type: boolean
      default: false
      description: |
        Use the backup folder although its earlier backups are missing, and resume scheduled backups.
        Give this only if you emptied the folder on purpose, and not if its disk is unmounted.
  additionalProperties: false

list-backups:
  description: List the backups, snapshots and times that can be restored.
  x-help: |
    List the backups and all units' local snapshots, newest first, with where each one is and
    whether it is verified. With the option archive=true, the action also shows which times can be
    restored. With format=json, the result backups has every detail of the remote's backups, or
    without a remote, of this unit's local snapshots. The result local-snapshots names all other
    local snapshots.
  params:
    cluster-name:
      type: string
      default: ""
      x-allow-empty: true
      description: |
        To read another cluster's backups, give the name of that cluster's folder in the same backup
        storage. If empty, this cluster's folder is used.
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

preview:
  description: Show the changes just before and after a point in time.
  x-help: |
    Show the changes just before and after a point in time, with revision, time and key. It needs
    archive=true. Use it to find the last revision before a mistake, for restore or undelete. If you
    know the keys but not the time, use history.
  params:
    time:
      type: [string, number]
      minimum: 1
      x-allow-empty: [revision]
      description: |
        The point in time. Give a date and time with a time zone (2026-12-18T19:00:00Z), a Unix
        time, or an age such as 10m or "2 hours ago". It needs the option archive=true, and
        list-backups shows the available times.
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
      x-allow-empty: true
      description: |
        To read another cluster's backups, give the name of that cluster's folder in the same backup
        storage. If empty, this cluster's folder is used.
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

history:
  description: Show the most recent changes to keys.
  x-help: |
    Show the most recent changes to keys, with revision, time and key. It needs archive=true. The
    result key truncated says whether count left out earlier changes. For the changes around a known
    time, use preview. For the net difference, use diff-backup.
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
      x-allow-empty: true
      description: |
        To read another cluster's backups, give the name of that cluster's folder in the same backup
        storage. If empty, this cluster's folder is used.
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

diff-backup:
  description: Show which keys differ from a point in time or a snapshot file.
  x-help: |
    Show which keys were added, changed and deleted since a point in time or a snapshot file. The
    old data is restored into a temporary etcd on this unit. To see each single change, use history.
  params:
    time:
      type: [string, number]
      minimum: 1
      x-allow-empty: [revision, path]
      description: |
        The point in time. Give a date and time with a time zone (2026-12-18T19:00:00Z), a Unix
        time, or an age such as 10m or "2 hours ago". Without the option archive=true, it must be
        the time of a backup or a local snapshot in list-backups.
    revision:
      type: integer
      minimum: 1
      description: The point in time as an etcd revision. Give either time or revision.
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
        A snapshot on this unit, in any format that restore accepts. With time or revision, path
        instead means save-to.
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
  description: Bring back deleted keys, without overwriting any.
  x-help: |
    Restore deleted keys. Select them with the parameter prefix, namespace or include. The action
    finds their most recent deletion, and uses the values from just before it. With time or
    revision, it restores all that were deleted since that point. Keys that exist now are never
    overwritten, and a key whose lease has expired is not restored. Without confirm=true, the action
    only shows which keys would be restored and which would be skipped. To undo overwritten values
    too, use restore, which replaces all data.
  params:
    time:
      type: [string, number]
      minimum: 1
      x-allow-empty: [revision]
      description: |
        The point in time. Give a date and time with a time zone (2026-12-18T19:00:00Z), a Unix
        time, or an age such as 10m or "2 hours ago". Without the option archive=true, it must be
        the time of a backup or a local snapshot in list-backups.
    revision:
      type: integer
      minimum: 1
      description: The point in time as an etcd revision. Give at most one of time and revision.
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
        /registry/secrets/*. A * also matches slashes. Kubernetes events and leader-election leases
        are skipped, unless prefix or a pattern names their path, such as /registry/events/.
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
    Verify a backup by restoring it into a temporary etcd on this unit. The cluster is not changed.
    To check that a backup or a file can be restored into this cluster, use restore with
    dry-run=true.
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
    Delete a backup from the remote and from backup-copy-remote, or delete a local snapshot of this
    unit. On a remote, the action refuses to delete the newest verified backup, a pinned backup, or
    a backup that point-in-time restore depends on.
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
    of backup-retention. A local snapshot cannot be pinned.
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
  description: Put the keys that a standby needs into a Juju secret.
  x-help: |
    Put what a standby at another site needs into a Juju secret: the client CA with its private key,
    the records of client certificates, and the keys that sign backups. A reader of that secret
    has full access to this cluster. From now on, this cluster stops if its standby is promoted. It
    needs archive=true. Returns secret-id, folder and copy.cmd (a command that saves the secret to a
    file). Run this action on the leader, and again after `rotate-ca domain=client`.
  additionalProperties: false

reinstate:
  description: Start this primary again after a mistaken promotion.
  x-help: |
    Start this replaced primary again on its old data, after its standby was promoted by mistake.
    First remove the promoted application: nothing stops it, and its writes are not copied back.
    The action refuses while the remote shows that the promoted application may be running. Without
    confirm=true, it only returns overrules (the promotion), obstacles, warning and run. Run this
    action on the leader.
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
    Make this standby the cluster, with the newest data that its primary has archived. Clients keep
    their certificates, users and passwords. If the credentials of the remote allow it, the primary
    is ordered to stop. Without confirm=true, the action only returns revision, restorable-to, lost,
    obstacles and run (the command that promotes). Run this action on the leader. To replace the
    data of a running cluster, use restore instead.
  params:
    confirm:
      type: boolean
      default: false
      description: Promote the standby. This cannot be undone.
    force:
      type: boolean
      default: false
      description: |
        Promote despite the obstacles in the preview, such as a primary that may be running, writes
        that cannot be restored, or revocations that have not arrived.
    rehearsal:
      type: boolean
      default: false
      description: Leave the primary running, and write nothing to its folder on the remote.
  additionalProperties: false
