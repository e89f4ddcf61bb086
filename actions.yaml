health:
  description: |
    Say how the cluster is, in words and as keys: members, leader, health and latency of every endpoint,
    alarms, raft term and index, database size and quota, days left on the certificates, the age of the backups,
    the version of every member, the cluster's (the one that all members can do), and from etcd 3.6 on the
    store's. The key reason is that of docs/reference/statuses.md.
  additionalProperties: false

snapshot:
  description: |
    Save a snapshot on this unit, check its hash, and answer with snapshot.path, snapshot.size (bytes),
    snapshot.sha256, snapshot.revision, and copy.cmd, the command that fetches it.
  params:
    target:
      type: string
      default: /home/ubuntu/etcd-snapshots
      description: Directory on the unit to save it in, an absolute path; made when it is missing.
    keys-version:
      type: [string, integer]
      default: v3
      description: Accepted for scripts written for the classic etcd charm. Only v3 is possible.
  additionalProperties: false

restore:
  description: |
    Restore a snapshot on every member, in place, as a new generation of the cluster. The snapshot is
    verified before anything stops, and a restore that fails puts the old cluster back. Run it on the
    leader. The action answers when the restore is under way; juju status tells its end. It returns
    generation, revision, units, authentication (on or off after the restore), for a backup or a point in
    time backup-id and backup-time, and a warning if the restore turns authentication off. A database that
    does not fit quota-backend-bytes is rejected.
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
      description: A backup on the remote, as list-backups names it, latest or proven.
    time:
      type: [string, number]
      minimum: 1
      description: |
        The moment to go back to, with its zone, such as 2026-12-18T19:00:00Z, or how long ago, such as
        10m. It needs archive=true; list-backups shows how far back that goes.
    revision:
      type: integer
      minimum: 1
      description: The last revision that stays; preview shows the changes around a moment.
    cluster-name:
      type: string
      default: ""
      description: |
        Folder of another cluster on the same remote, for backup-id, time and revision. Empty is this
        one's.
    target:
      type: string
      default: ""
      description: |
        Directory on every unit that keeps the replaced data, an absolute path. Empty: kept/ beside the
        data.
    skip-backup:
      type: boolean
      default: false
      description: Drop the replaced data once the restored cluster is healthy.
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
    Create a private key and a client certificate signed by the cluster's client CA, and pack them with
    the servers' CA and a README into /home/ubuntu/etcd_client_credentials.tar.gz. Returns common-name,
    serial, expires, and copy.cmd, the command that fetches the file.
  params:
    common-name:
      type: [string, number, boolean]
      description: |
        Common name of the certificate, which is the etcd user when authentication is on: 1 to 64
        characters, no slash. CN=alice and /CN=alice both mean alice. Quote a name that YAML reads as a
        number: 'common-name="123"'. The default is operator, or client (the name of applications on db)
        on a cluster first deployed with a revision that had that default.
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
      description: The private key, ec (P-256), or rsa (3072 bits) for clients that know nothing else.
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
    List this unit's certificates and every authority that it knows: subject, issuer, names and addresses
    that it covers, usages, when it ends and in how many days, when the charm renews it, and what needs it.
  params:
    format:
      type: string
      enum: [table, json]
      default: table
      description: A table for people, or JSON for programs.
  additionalProperties: false

list-client-certificates:
  description: |
    List the client certificates that generate-client-certificates handed out and that have not ended:
    serial number, common name, when it was made and ends, by which unit, and whether it is believed,
    revoked, or replaced together with its authority.
  params:
    format:
      type: string
      enum: [table, json]
      default: table
      description: A table for people, or JSON for programs.
  additionalProperties: false

revoke-client-certificate:
  description: |
    Have every member refuse a client certificate that generate-client-certificates handed out, from
    its next connection on. Run it on the leader. It cannot be taken back: hand out another one.
  params:
    serial:
      type: string
      default: ""
      description: Serial number, hexadecimal, as list-client-certificates shows it.
    common-name:
      type: string
      default: ""
      description: All certificates with this common name, instead of one by its serial number.
  additionalProperties: false

rotate-ca:
  description: |
    Replace one of the cluster's own authorities, with no member lost and no request failed. Without
    confirm=true, say what that takes: certificates, restarts, and clients that want new ones. Run it on
    the leader. An authority that has less than a fifth of its life left is replaced without being asked.
  params:
    domain:
      type: string
      enum: [peer, client]
      description: The authority that members know each other by, or the one that knows clients.
    confirm:
      type: boolean
      default: false
      description: Whether to begin.
  required: [domain]
  additionalProperties: false

finish-rotation:
  description: |
    Say that every client has learnt the new authority: members show what it signed, and what
    authority-overlap keeps believed is dropped now, by restarts of one member at a time. Run it on the leader.
  additionalProperties: false

member-list:
  description: List the members that etcd knows, with ID, name, addresses, and whether each is a learner.
  params:
    format:
      type: string
      enum: [table, json]
      default: table
      description: A table for people, or JSON for programs.
  additionalProperties: false

endpoint-status:
  description: |
    Show every endpoint's ID, version, storage version (from etcd 3.6 on), database size and part in use
    (bytes), leader, learner, raft term, index and applied index, and errors; and the cluster version.
  params:
    format:
      type: string
      enum: [table, json]
      default: table
      description: A table for people, or JSON for programs.
  additionalProperties: false

member-remove:
  description: Remove a member that belongs to no unit. Refused where it would cost the quorum.
  params:
    member:
      type: [string, integer]
      description: The member's ID in hexadecimal, or its name.
  required: [member]
  additionalProperties: false

move-leader:
  description: Hand raft leadership to another voting member.
  params:
    to:
      type: [string, integer]
      default: ""
      description: The new leader's ID in hexadecimal, or its name. Empty, the most advanced voter.
  additionalProperties: false

recover:
  description: |
    After the majority of the members is lost for good, found the cluster anew from the surviving disk that
    holds most. Take the units of the lost machines out of Juju first, by juju remove-unit --force: the
    recovery waits for them. Without confirm it only says what would be lost, which other members it reaches, and what
    to make sure of where it does not: a majority that runs on out of reach takes writes until it meets the new
    cluster. Run it on the leader.
  params:
    unit:
      type: string
      default: ""
      description: The unit whose disk is used, such as etcd/0. Empty, the one that holds most.
    confirm:
      type: boolean
      default: false
      description: Do it.
  additionalProperties: false

alarm-list:
  description: List the armed alarms (NOSPACE, CORRUPT) and their members.
  additionalProperties: false

alarm-disarm:
  description: |
    Disarm all alarms. Writes are refused while a NOSPACE alarm is armed; compact and defrag make room.
    Refused while a database is still full.
  additionalProperties: false

compact:
  description: |
    Forget the history of keys before a revision, in the whole cluster. Watchers that are further behind
    get a compaction error. The space becomes free inside the database; defrag gives it back to the disk.
  params:
    revision:
      type: integer
      minimum: 0
      default: 0
      description: The first revision that stays. 0, the newest, leaves only the last version of each key.
    physical:
      type: boolean
      default: true
      description: Answer when what is forgotten is off the database's pages.
  additionalProperties: false

defrag:
  description: |
    Defragment the database of the members, one at a time and the raft leader last, and answer with the
    sizes before and after (bytes). A member answers nobody meanwhile. Refused while a member is not
    healthy, is a learner, or gives a snapshot, and where this unit's disk has no room for a second copy
    of what is in use.
  params:
    member:
      type: [string, integer]
      default: ""
      description: The only member to defragment, its ID in hexadecimal or its name. Empty, all.
    format:
      type: string
      enum: [table, json]
      default: table
      description: A table for people, or JSON for programs.
  additionalProperties: false

upgrade:
  description: |
    Have all units run the release of etcd that they have staged: that of the etcd resource, or the
    distribution's. Without confirm, say what has to hold for it and whether it does. Each unit first
    takes a snapshot and tries the release on a copy of its data; then one after another restarts, the
    raft leader last. A release that fails is taken back by itself. Run it on the leader.
  params:
    confirm:
      type: boolean
      default: false
      description: Begin.
  additionalProperties: false

downgrade:
  description: |
    Have all units run the earlier minor version of etcd that they have staged: from 3.7 to 3.6, or from
    3.6 to 3.5. Etcd first writes its data so that the earlier version reads it; else as upgrade. Run it on
    the leader.
  params:
    confirm:
      type: boolean
      default: false
      description: Begin.
  additionalProperties: false

pre-upgrade-check:
  description: Say what has to hold for an upgrade or a downgrade, and whether it does. Run it on the leader.
  additionalProperties: false

pause-upgrade:
  description: Let no further unit switch to another release of etcd until resume-upgrade. Run it on the leader.
  additionalProperties: false

resume-upgrade:
  description: Go on with a paused upgrade. Run it on the leader.
  additionalProperties: false

create-backup:
  description: Take a backup now and store it on the remote. Answers with its id.
  params:
    take-over:
      type: boolean
      default: false
      description: |
        Make the folder on the remote this application's, though another one owns it: its backups
        count as this one's for backup-retention from then on. Only when that one is gone for good.
  additionalProperties: false

list-backups:
  description: |
    List the backups on the remote, with id, time, revision, size of the database and of the backup
    (bytes), etcd version, cluster, whether each was proven by restoring it, whether this application
    sealed its manifest, whether it has a copy on backup-copy-remote, and who pinned it and why.
  params:
    cluster-name:
      type: string
      default: ""
      description: Folder of another cluster on the same remote. Empty is this one's.
    format:
      type: string
      enum: [table, json]
      default: table
      description: A table for people, or JSON for programs.
  additionalProperties: false

preview:
  description: |
    Show the changes around a moment, from the archive, with revision, time, and key, to find the last
    revision before a mistake, which restore takes as revision. Nothing is changed.
  params:
    time:
      type: [string, number]
      minimum: 1
      description: The moment, with its zone, such as 2026-12-18T19:00:00Z, or how long ago, such as 10m.
    revision:
      type: integer
      minimum: 1
      description: A revision, instead of a time.
    count:
      type: integer
      minimum: 1
      maximum: 1000
      default: 10
      description: How many changes to show before the moment, and how many after it.
    cluster-name:
      type: string
      default: ""
      description: Folder of another cluster on the same remote. Empty is this one's.
    format:
      type: string
      enum: [table, json]
      default: table
      description: A table for people, or JSON for programs.
  additionalProperties: false

history:
  description: |
    Show the last changes of keys, from the archive, with revision, time and key. The result truncated
    says whether count left out earlier changes. Nothing is changed.
  params:
    prefix:
      type: string
      default: ""
      description: How the keys begin. Empty, all keys.
    since:
      type: [string, number]
      minimum: 1
      default: 1d
      description: The time from which on, as for preview.
    count:
      type: integer
      minimum: 1
      maximum: 1000
      default: 100
      description: How many changes to show at most.
    cluster-name:
      type: string
      default: ""
      description: Folder of another cluster on the same remote. Empty is this one's.
    format:
      type: string
      enum: [table, json]
      default: table
      description: A table for people, or JSON for programs.
  additionalProperties: false

diff-backup:
  description: |
    Show which keys were added, changed and deleted since a point in time, or since a snapshot file was
    taken. The old data is restored into a scratch etcd on this unit. Nothing is changed.
  params:
    time:
      type: [string, number]
      minimum: 1
      description: The moment, with its zone, such as 2026-12-18T19:00:00Z, or how long ago, such as 10m.
    revision:
      type: integer
      minimum: 1
      description: A revision, instead of a time.
    prefix:
      type: string
      default: ""
      description: How the keys begin. Empty, all keys.
    count:
      type: integer
      minimum: 0
      maximum: 1000
      default: 100
      description: How many keys to show.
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
        Absolute path of a new file on the unit for all differences. Each is a line of JSON, with the key
        and the values in base64.
    format:
      type: string
      enum: [table, json]
      default: table
      description: A table for people, or JSON for programs.
  additionalProperties: false

undelete:
  description: |
    Bring back keys that were there at a moment and were deleted since. What was written since stays as
    it is, and what ended with a lease does not come back. Without confirm, it says what it would do.
  params:
    time:
      type: [string, number]
      minimum: 1
      description: The moment, with its zone, such as 2026-12-18T19:00:00Z, or how long ago, such as 10m.
    revision:
      type: integer
      minimum: 1
      description: A revision, instead of a time.
    prefix:
      type: string
      description: How the keys begin.
    confirm:
      type: boolean
      default: false
      description: Do it.
  required: [prefix]
  additionalProperties: false

verify-backup:
  description: Prove a backup by restoring it into a scratch etcd on this unit.
  params:
    backup-id:
      type: string
      default: latest
      description: The backup, as list-backups names it, latest or proven. Empty means latest.
  additionalProperties: false

delete-backup:
  description: |
    Delete a backup from the remote, and its copy. Refused for the newest proven one, for one that is pinned,
    and for one that the archive needs.
  params:
    backup-id:
      type: string
      description: The backup, as list-backups names it. Empty means the latest backup.
  required: [backup-id]
  additionalProperties: false

pin-backup:
  description: Keep a backup until unpin-backup lets it go. backup-retention neither counts nor removes it.
  params:
    backup-id:
      type: string
      description: The backup, as list-backups names it.
    label:
      type: string
      description: Why it stays, in up to 200 characters. list-backups shows it.
  required: [backup-id, label]
  additionalProperties: false

unpin-backup:
  description: Let a pinned backup go. backup-retention decides on it again.
  params:
    backup-id:
      type: string
      description: The backup, as list-backups names it.
  required: [backup-id]
  additionalProperties: false
