# src/commands/framework/parameters.py explains the keywords x-choices and x-allow-empty.

health:
  description: |
    Report the cluster's health: members, raft leader, latency of each endpoint, alarms, raft term
    and index, database size and quota, days until certificates expire, age of the backups, etcd
    versions, and the charm's recent automatic repairs. The result key summary is written for
    people, and the other keys are for scripts. The result key reason names the cause of the unit's
    status, as listed in docs/reference/statuses.md. The keys role, operations and paused give the
    mode; see docs/reference/modes.md.
    Start with this action. For the details of each member, use member-list and endpoint-status.
  additionalProperties: false

check-machine:
  description: |
    Check whether this unit's machine is good enough for etcd. The action measures how long fsync
    takes on the data volume, and the round trip to each other unit. It compares them with etcd's
    guidance and with heartbeat-interval and election-timeout. It writes less than 5 MiB, is safe
    on a running member, and works before there is a cluster. Returns ok, summary (what to change),
    disk, fsync and round-trip-ms. For the state of the cluster, use health instead.
  params:
    duration:
      type: [string, integer]
      default: 10s
      description: How long to measure the disk, from 1s to 30s. A number means seconds.
  additionalProperties: false

snapshot:
  description: |
    Save a snapshot on this unit and verify its hash. Returns snapshot.path, snapshot.size (in
    bytes), snapshot.sha256, snapshot.revision and copy.cmd (a command that downloads the file). Use
    it to take a file off the unit. For a copy on the backup remote, use create-backup.
  params:
    target:
      type: string
      default: /home/ubuntu/etcd-snapshots
      description: |
        Absolute path of the directory to save the snapshot in. It is created if it is missing.
    keys-version:
      type: [string, integer]
      default: v3
      x-allow-empty: true
      description: |
        The etcd API version of the keys to save. Only v3 is supported. The parameter exists so that
        scripts written for the classic etcd charm keep working.
  additionalProperties: false

restore:
  description: |
    Replace the data of every member with the data from a backup, a point in time or a snapshot
    file. Run it on the leader. Before it stops etcd, the charm verifies the new data and checks
    that it fits in quota-backend-bytes. If the restore fails, the previous data is put back. The
    action returns once the restore has started: follow the restore with juju status. The result key
    generation is a counter that rises with every restore or recovery. The key authentication says
    whether etcd's authentication will be on or off afterwards, and warning is set if the restore
    turns it off. The action also returns the keys revision and units. Unless you restore a file, it
    returns backup-id and backup-time too. To get deleted keys back and keep all other data, use
    undelete instead. If quorum is lost but a unit still has its data, use recover, which keeps the
    writes since the last backup.
  params:
    path:
      type: string
      x-allow-empty: [backup-id, time, revision]
      description: |
        Absolute path of a file or folder on this unit that holds one etcd database. This can be a
        snapshot, or a copied data directory, whose write-ahead log is then applied. It may be
        packed with gzip, zstd, xz, bzip2, tar or zip; the charm recognises the format by the file's
        content. If you give none of path, backup-id, time and revision, the charm restores the file
        that is attached as the Juju resource named snapshot.
    backup-id:
      type: string
      x-allow-empty: [path, time, revision]
      description: |
        The backup to restore. Give an ID from list-backups, "latest" for the newest backup, or
        "proven" for the newest verified backup.
    time:
      type: [string, number]
      minimum: 1
      x-allow-empty: [path, backup-id, revision]
      description: |
        The point in time. Give a date and time with a time zone (2026-12-18T19:00:00Z), a Unix
        time, or an age such as 10m or "2 hours ago". Requires the charm option archive=true.
        list-backups shows which times can be restored.
    revision:
      type: integer
      minimum: 1
      description: |
        The last etcd revision to keep. Use the preview action to find that revision.
    cluster-name:
      type: string
      x-allow-empty: [path]
      description: |
        To restore from another cluster's backups, give the name of that cluster's folder in the
        same backup storage. The parameter applies together with backup-id, time or revision. By
        default, this cluster's folder is used.
    target:
      type: string
      default: ""
      x-allow-empty: true
      description: |
        Absolute path of the directory in which each unit keeps the data that the restore replaces.
        If empty, the replaced data goes to the folder kept/ next to the data directory.
    skip-backup:
      type: boolean
      default: false
      description: |
        Delete the data that the restore replaces, once the restored cluster is healthy. By default,
        each unit keeps that data.
    allow-missing-hash:
      type: boolean
      default: false
      description: |
        Accept a database file that lacks the hash which etcd appends to snapshots, such as a copy
        of member/snap/db. You do not need this parameter for a database inside a folder or a packed
        file, such as the classic etcd charm's tarball.
    dry-run:
      type: boolean
      default: false
      description: |
        Check the backup or file and return the results, including any warning, but do not restore.
  additionalProperties: false

generate-client-certificates:
  description: |
    Create a private key and a client certificate signed by the cluster's client CA. The action
    packs them into /home/ubuntu/etcd_client_credentials.tar.gz, together with the server CA
    certificate and a README. Returns common-name, serial, expires, access (what the user may do)
    and copy.cmd (a command that downloads the file). If you give prefix, read-only or json-gateway,
    the action also creates the etcd user.
  params:
    common-name:
      type: [string, number, boolean]
      description: |
        Common name of the certificate: 1 to 64 characters, without a slash. When authentication is
        on, this name is the client's etcd user. CN=alice and /CN=alice both mean alice. Quote a
        name that YAML would read as a number: 'common-name="123"'. The default name is "operator".
        If the cluster was first deployed with an early revision of this charm, the default name is
        "client". Applications on the db relation also use the name "client".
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
        Limit the user to the keys that start with this text, such as /app/. The limit is enforced
        while authentication is on. All certificates of one user must have the same limits. Without
        this parameter, the user may access all keys.
    read-only:
      type: boolean
      default: false
      description: Let the user read and watch keys, but not write them.
    json-gateway:
      type: boolean
      default: false
      description: |
        Issue credentials for a client of etcd's JSON gateway, such as Patroni, APISIX or curl. The
        client gets a certificate without a common name, and a password for the etcd user that the
        common-name parameter names. The password appears only in the tarball, not in the action's
        results. With this parameter, run the action on the leader.
    metrics:
      type: boolean
      default: false
      description: |
        Issue a certificate for a Prometheus outside Juju. It can read the metrics on metrics-port,
        and cannot connect to etcd. The tarball is /home/ubuntu/etcd_prometheus.tar.gz, and also
        holds the scrape configuration, the alert rules and the dashboard. The default common name
        is "prometheus". With this parameter, run the action on the leader.
  additionalProperties: false

package-client-credentials:
  description: |
    Create client credentials in the file layout of the classic etcd charm. The tarball
    /home/ubuntu/etcd_credentials.tar.gz holds the folder etcd_credentials with client.crt,
    client.key, ca.crt and README.txt. Each run issues a new certificate with the common name
    "client" and an RSA key. Use it only for scripts that expect this layout, and otherwise use
    generate-client-certificates. Both actions return the same result keys.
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
    List this unit's certificates and the CAs that it knows, with subject, issuer, SANs, key usages,
    expiry date, renewal date and purpose. For the certificates that were issued to clients, use
    list-client-certificates.
  params:
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

list-client-certificates:
  description: |
    List the unexpired client certificates that generate-client-certificates and
    package-client-credentials have issued. Each row has the serial number, common name, issue and
    expiry dates, issuing unit and state. The state "believed" means that etcd accepts the
    certificate. The other states are "revoked", and "replaced" for a certificate whose CA has been
    rotated.
  params:
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

revoke-client-certificate:
  description: |
    Revoke a certificate that list-client-certificates shows. All members then reject new
    connections that use the certificate. A revocation cannot be undone; to give the client access
    again, issue a new certificate. Run it on the leader.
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
  description: |
    Show whether etcd's authentication is on. Also show which permissions each issued certificate
    and each related application has when authentication is on. Run this action before you turn
    authentication on; it changes nothing. Returns the keys authentication, clients and affected.
    The key affected lists the users whose certificates stop working with etcd's JSON gateway once
    authentication is on.
  params:
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

rotate-ca:
  description: |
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
  description: |
    End the waiting period of a CA change now. The option authority-overlap sets this period, which
    gives clients time to switch to the new CA. Use the action once every client trusts the new CA
    and has a new certificate. Members then switch to the new CA and stop trusting the old CA,
    restarting one at a time. The action also ends the wait for an etcd-client application in
    another model to confirm a change, and revokes the certificates that etcd-client applications
    have replaced. If the status asks you to restart clients, it confirms that you have. Run it on
    the leader.
  additionalProperties: false

member-list:
  description: |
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
  description: |
    Print the endpoints that clients should use. If the cluster has a stable address, from a load
    balancer or the client-address option, the action prints that address. Otherwise it prints the
    addresses of the voting members. The action works without quorum. The output is in the result
    key endpoints.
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
        The DNS domain of the records that format=srv prints. If empty, the records have names that
        are relative to the DNS zone.
    members:
      type: boolean
      default: false
      description: |
        Print the members' own addresses, even if the cluster has a load balancer or a
        client-address.
  additionalProperties: false

endpoint-status:
  description: |
    Show the status of each endpoint: member ID, version, storage version (etcd 3.6 and later),
    database size and bytes in use, raft role, term, index and applied index, and errors. Also
    returns cluster-version. To check whether the cluster is healthy, use health.
  params:
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

usage:
  description: |
    Show what fills the database. For each key prefix, a table gives the number of keys, their
    current size, the size of their history, the write rate and the number of leases. The action
    also forecasts when the database will reach quota-backend-bytes. It reads this unit's database
    file, so it works even under a NOSPACE alarm and without quorum. Returns usage (the table),
    revision, keys and forecast. The results db-size, db-in-use, quota, live-bytes and history-bytes
    are in bytes. If the database will reach its quota within a year, the action also returns
    seconds-to-quota.
  params:
    prefix:
      type: [string, integer]
      default: ""
      x-allow-empty: true
      description: |
        Show only keys with this prefix. The depth parameter then counts only the parts of a key
        that follow the prefix.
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
      type: [string, integer]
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
  description: |
    Save a tarball on this unit for a support request: statuses, health, members, recent logs,
    configuration and metrics. It holds no etcd keys or values, and no secrets. It also works while
    etcd is down. Returns path, size (in bytes), message and command (a command that downloads the
    file). If some parts of the report could not be collected, the result key missing lists them.
  params:
    target:
      type: string
      default: /home/ubuntu
      description: |
        Absolute path of the directory to save the report in. It is created if it is missing.
    since:
      type: [string, integer]
      default: 1d
      description: |
        How far back the logs go, such as 2h or 7d. The report holds at most 20000 lines of each
        log.
  additionalProperties: false

debug:
  description: |
    Another name for the report action, for users of the classic etcd charm. The two are identical;
    prefer report.
  params:
    target:
      type: string
      default: /home/ubuntu
      description: |
        Absolute path of the directory to save the report in. It is created if it is missing.
    since:
      type: [string, integer]
      default: 1d
      description: |
        How far back the logs go, such as 2h or 7d. The report holds at most 20000 lines of each
        log.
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
      x-allow-empty: true
      description: |
        The new raft leader, as a unit name (etcd/1), a member name (etcd-1) or a member ID. If
        empty, the most up-to-date voting member is chosen.
  additionalProperties: false

recover:
  description: |
    Rebuild the cluster from one surviving unit's data after a majority of the members is
    permanently lost. Run it on the leader. First remove the lost units with juju remove-unit
    --force, or else the recovery waits for those units to stop their members. Without confirm=true,
    the action only shows what would be lost and which other members can be reached. Make sure that
    the unreachable members are powered off. If a majority of the old members is still running, it
    keeps accepting writes until it makes contact with the new cluster. Those writes are lost. If
    the surviving unit's write-ahead log is damaged, the writes after the damage may be lost. If no
    unit has the data, or to go back to earlier data, use restore instead.
  params:
    unit:
      type: string
      default: ""
      x-allow-empty: true
      description: |
        The unit whose data is used, such as etcd/0. If empty, the unit with the newest data is
        used.
    confirm:
      type: boolean
      default: false
      description: Start the recovery.
  additionalProperties: false

take-over:
  description: |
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
  description: |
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
  description: |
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
  description: List the active alarms (NOSPACE, CORRUPT) and the members that raised them.
  additionalProperties: false

alarm-disarm:
  description: |
    Disarm all alarms. etcd rejects writes while a NOSPACE alarm is active. The charm clears that
    alarm by itself, unless the option recover-nospace is false. This action fails while a database
    is still full, so free space with the compact and defrag actions first.
  additionalProperties: false

compact:
  description: |
    Discard the history of all keys before a revision, in the whole cluster. This cannot be undone.
    A watcher that has not yet reached that revision gets a compaction error. etcd can reuse the
    freed space, but the database file does not shrink until it is defragmented, either
    automatically (auto-defrag) or by the defrag action.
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
  description: |
    Defragment the members' databases one at a time, with the raft leader last. Returns the size of
    each database before and after, in bytes. A member serves no requests while it is defragmented.
    The action fails if a member is unhealthy, is a learner or is sending a snapshot. It also fails
    if this unit's disk has no room for a second copy of the data in use. While the NOSPACE alarm is
    active, members that are down are skipped instead.
  params:
    member:
      type: [string, integer]
      default: ""
      x-allow-empty: true
      description: |
        Defragment only this member, given as a unit name (etcd/1), a member name (etcd-1) or a
        member ID. If empty, all members are defragmented.
    format:
      type: string
      x-choices: [table, json]
      default: table
      description: Output format, table or json.
  additionalProperties: false

upgrade:
  description: |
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
  description: |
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
  description: |
    Run the checks that an upgrade or a downgrade must pass, and show their results. Nothing is
    changed. Run it on the leader. This is the same as running upgrade or downgrade without
    confirm=true.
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
  description: |
    Take a backup now and upload it to the backup remote. Returns its ID as backup.id. To save a
    file on this unit without a remote, use snapshot.
  params:
    take-over:
      type: boolean
      default: false
      description: |
        Take ownership of a backup folder that belongs to another application. This application's
        backup-retention option then applies to the other application's backups too, and may delete
        them. Use take-over only if the other application is permanently gone.
  additionalProperties: false

list-backups:
  description: |
    List the backups on the remote, with ID, time, revision, database size and backup size (in
    bytes), etcd version and cluster ID. Also shows whether each backup is verified, signed by this
    application, copied to backup-copy-remote, or pinned (protected from deletion). With the option
    archive=true, the action also shows which times can be restored.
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
  description: |
    Show the changes to keys just before and after a point in time, with revision, time and key. The
    changes come from the archive, which the option archive=true turns on. Use this action to find
    the last revision before a mistake, then pass that revision to restore or undelete. Nothing is
    changed. If you know the keys but not the time, use history.
  params:
    time:
      type: [string, number]
      minimum: 1
      x-allow-empty: [revision]
      description: |
        The point in time. Give a date and time with a time zone (2026-12-18T19:00:00Z), a Unix
        time, or an age such as 10m or "2 hours ago".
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
  description: |
    Show the most recent changes to keys, with revision, time and key. The changes come from the
    archive, which the option archive=true turns on. The result key truncated says whether earlier
    changes were left out because there were more than the count parameter allows. Nothing is
    changed. To see all changes around a known time, use preview. For the net difference between
    then and now, use diff-backup.
  params:
    prefix:
      type: string
      default: ""
      x-allow-empty: true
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
  description: |
    Show which keys were added, changed and deleted since a point in time, or since a snapshot file
    was taken. For the comparison, the old data is restored into a temporary etcd on this unit. The
    cluster is not changed. To see each single change and its time, use history.
  params:
    time:
      type: [string, number]
      minimum: 1
      x-allow-empty: [revision, path]
      description: |
        The point in time. Give a date and time with a time zone (2026-12-18T19:00:00Z), a Unix
        time, or an age such as 10m or "2 hours ago".
    revision:
      type: integer
      minimum: 1
      description: The point in time as an etcd revision. Give either time or revision.
    prefix:
      type: string
      default: ""
      x-allow-empty: true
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
      x-allow-empty: true
      description: |
        The path of a snapshot on this unit to compare the cluster with, in any format that the
        restore action accepts. If you also give time or revision, path instead names the output
        file, as save-to does.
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
  description: |
    Restore the keys that existed at a point in time and have been deleted since. Select the keys
    with the parameter prefix, namespace or include. Keys that exist now are never overwritten, and
    a key whose lease has expired is not restored. Without confirm=true, the action only shows which
    keys would be restored and which would be skipped. To undo overwritten values too, use restore,
    which replaces all data.
  params:
    time:
      type: [string, number]
      minimum: 1
      x-allow-empty: [revision]
      description: |
        The point in time. Give a date and time with a time zone (2026-12-18T19:00:00Z), a Unix
        time, or an age such as 10m or "2 hours ago".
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
        Restore a Kubernetes namespace and everything in it. If you give no time or revision, the
        namespace is restored as it was just before its deletion began. If the API server's
        --etcd-prefix is not /registry, also set the prefix parameter to the value of that flag.
    include:
      type: [string, array]
      items: {type: string}
      description: |
        Restore only keys that match one of these shell-style patterns, such as /registry/secrets/*.
        Separate the patterns with commas. A * also matches slashes. Kubernetes events and
        leader-election leases are skipped, unless the prefix parameter or one of these patterns
        names their path, such as /registry/events/.
    exclude:
      type: [string, array]
      items: {type: string}
      description: |
        Skip keys that match one of these patterns. The patterns have the same syntax as in the
        include parameter.
    save-to:
      type: string
      x-allow-empty: true
      description: |
        Absolute path of a new file on the unit. The action lists all restored and skipped keys in
        that file.
    confirm:
      type: boolean
      default: false
      description: Restore the keys.
  additionalProperties: false

verify-backup:
  description: |
    Verify a backup by restoring it into a temporary etcd on this unit. The cluster is not changed.
    To check that a backup or a file can be restored into this cluster, use restore with
    dry-run=true.
  params:
    backup-id:
      type: string
      default: latest
      x-allow-empty: true
      description: |
        The backup to verify. Give an ID from list-backups, "latest" for the newest backup, or
        "proven" for the newest verified backup. An empty value means "latest".
  additionalProperties: false

delete-backup:
  description: |
    Delete a backup from the remote, and its copy from backup-copy-remote. The action refuses to
    delete the newest verified backup, a pinned backup, or a backup that point-in-time restore
    depends on.
  params:
    backup-id:
      type: string
      description: The backup's ID, as shown by list-backups.
  required: [backup-id]
  additionalProperties: false

pin-backup:
  description: |
    Protect a backup from deletion until you run unpin-backup. The rules in the backup-retention
    option never delete a pinned backup, and do not count it towards their limits.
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
  description: |
    Undo pin-backup, so that the rules in the backup-retention option may delete the backup again.
  params:
    backup-id:
      type: string
      description: The backup's ID, as shown by list-backups.
  required: [backup-id]
  additionalProperties: false

export-credentials:
  description: |
    Put what a standby at another site needs into a Juju secret: the client CA with its private key,
    the records of client certificates, and the keys that sign backups. A reader of that secret
    has full access to this cluster. From now on, this cluster stops if its standby is promoted. It
    needs archive=true. Returns secret-id, folder and copy.cmd (a command that saves the secret to a
    file). Run this action on the leader, and again after `rotate-ca domain=client`.
  additionalProperties: false

reinstate:
  description: |
    Start this replaced primary again on its old data, after its standby was promoted by mistake.
    First remove the promoted application: nothing stops it, and its writes are not copied back.
    Without confirm=true, the action only returns overrules (the promotion), warning and run. Run
    this action on the leader.
  params:
    confirm:
      type: boolean
      default: false
      description: Start the members. This confirms that the promoted application is stopped.
  additionalProperties: false

promote:
  description: |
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
        Promote despite the obstacles in the preview: the primary may be running, the remote cannot
        be read or shows writes that cannot be restored, or another standby was promoted.
    rehearsal:
      type: boolean
      default: false
      description: Leave the primary running, and write nothing to its folder on the remote.
  additionalProperties: false
