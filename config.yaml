options:
  port:
    type: int
    default: 2379
    description: |
      TCP port for clients, 1 to 65535. It must differ from the other ports. etcd runs unprivileged,
      so most machines deny it ports below 1024.
  http-port:
    type: int
    default: 0
    description: |
      TCP port for etcd's JSON gateway and HTTP pages, 1 to 65535, or 0 to serve them on port. When
      set, port speaks only gRPC, which takes less CPU time. TLS and authentication are the
      same on both. Patroni, APISIX, etcd3gw, curl, kubeadm's preflight check and any probe of
      /health, /version or /metrics must move to this port. etcdctl, the Kubernetes API server and
      other gRPC clients stay. Relations and the stable address keep port. A change restarts the
      members one at a time. Before etcd 3.5.32 and 3.6.13, both ports serve everything, because a
      port for gRPC alone would accept revoked certificates.
  peer-port:
    type: int
    default: 2380
    description: |
      TCP port between members, 1 to 65535, with the same restrictions as port.
  metrics-port:
    type: int
    default: 2381
    description: |
      TCP port for metrics over TLS, 1 to 65535, or 0 for none. Other machines need a certificate
      from generate-client-certificates metrics=true.
  heartbeat-interval:
    type: int
    default: 100
    description: |
      Time between the raft leader's heartbeats, in milliseconds, 10 to 10000. Use 0.5 to 1.5 times
      the round-trip time between members.
  election-timeout:
    type: int
    default: 1000
    description: |
      Time without a heartbeat before an election starts, in milliseconds, 50 to 50000. It must be
      at least five times heartbeat-interval.
  quota-backend-bytes:
    type: int
    default: 8589934592
    description: |
      Database size at which etcd rejects writes, in bytes, 67108864 (64 MiB) to 68719476736 (64
      GiB). etcd recommends at most the default, 8 GiB. A quota below the database's size waits
      until you run compact and defrag. Raising the quota clears a NOSPACE alarm.
  auto-compaction-mode:
    type: string
    default: periodic
    description: |
      How auto-compaction-retention is measured: periodic (a duration) or revision (a count).
  auto-compaction-retention:
    type: string
    default: "0"
    description: |
      How much key history etcd keeps: a duration such as 30m or 7d, or with
      auto-compaction-mode=revision, a number of revisions. Otherwise a number below 1000 is hours,
      as in etcd. 0 or off disables automatic compaction. Leave it off for Kubernetes, which does
      its own. See also recover-nospace.
  auto-defrag:
    type: boolean
    default: true
    description: |
      Whether to defragment a member whose unused space exceeds both auto-defrag-free-percent and
      auto-defrag-free-bytes. It waits until the cluster is healthy.
  auto-defrag-free-percent:
    type: int
    default: 50
    description: |
      Unused percentage of the database file that auto-defrag requires, a number from 10 to 99.
  auto-defrag-free-bytes:
    type: int
    default: 104857600
    description: |
      Unused bytes that auto-defrag requires, 1048576 (1 MiB) to 68719476736 (64 GiB).
  auto-defrag-window:
    type: string
    default: ""
    description: |
      When auto-defrag may start, such as 01:00-05:00, Sat,Sun or "Mon-Fri 10pm to 4am", in UTC
      unless you add a time zone such as Europe/Berlin. Empty means any time.
  auto-defrag-single-member:
    type: boolean
    default: false
    description: |
      Whether auto-defrag may interrupt requests where a member cannot hide from clients: in a
      cluster of one or, with over 32 MiB in use, in a cluster of two or without nftables.
  max-request-bytes:
    type: int
    default: 1572864
    description: |
      Largest request in bytes, 65536 (64 KiB) to 10485760 (10 MiB). Large requests delay all
      others.
  max-txn-ops:
    type: int
    default: 128
    description: |
      Maximum number of operations in one transaction, 1 to 65536.
  snapshot-count:
    type: int
    default: 10000
    description: |
      The number of transactions after which etcd truncates its raft log, 1 to 1000000. Higher
      values use more memory. Backups are not affected.
  watch-progress-notify-interval:
    type: string
    default: 5s
    description: |
      Time between progress notifications to an idle watch, a duration from 1s to 1h. The default
      lets the Kubernetes API server serve reads from its cache.
  lease-checkpoints:
    type: boolean
    description: |
      Whether etcd records the remaining time of leases every 5 minutes. Otherwise each change of
      raft leader renews all leases, so long ones may never expire. Leases of up to 5 minutes are
      not affected. A change restarts the members one at a time. If unset, the cluster keeps what
      it was created with. That is true for a new cluster, the export's value after a recovery, and
      false after a takeover or if a charm before 2.2 created it.
  log-level:
    type: string
    default: info
    description: |
      etcd's log level, one of debug, info and warn. Higher levels would hide warnings from which
      the charm detects faults.
  tls-min-version:
    type: string
    default: TLS1.2
    description: |
      Lowest TLS version for clients, peers and metrics, one of TLS1.2 and TLS1.3. TLS1.3 is not
      applied before etcd 3.4.25 or 3.5.8.
  extra-settings:
    type: string
    default: ""
    description: |
      Further etcd settings, as flags ("--max-wals=10 --enable-pprof") or YAML ("max-wals: 10").
      Names may have underscores, and the prefix experimental- is optional. The charm rejects
      settings that it manages, that endanger data or TLS, or that etcd would ignore.
  backup-remote:
    type: string
    default: ""
    description: |
      Where backups are stored, as REMOTE:PATH with a remote from rclone-config, such as
      vault:etcd/production. Backups need either this option or the s3-credentials relation, but not
      both.
  rclone-config:
    type: secret
    description: |
      A Juju user secret, granted to this application, whose field rclone-conf holds an rclone
      configuration file. The optional field environment holds variables such as AWS_ROLE_ARN, one
      NAME=value per line. The optional field ca-cert holds the PEM certificate of a store's private
      CA, which is trusted beside the system's CAs.
  backup-passphrase:
    type: secret
    description: |
      A Juju user secret, granted to this application, whose field passphrase encrypts all that is
      stored on any remote. It needs at least 12 characters. Keep a copy outside Juju: without it,
      no backup can be restored. To change it, put the earlier passphrases in the field previous,
      one per line. Only passphrase=off stops encrypting. Resetting the option does not.
  backup-interval:
    type: string
    default: 1h
    description: |
      When backups are taken: a duration of at least 10s, such as 15min or daily, or a five-field
      cron expression in UTC such as "30 2 * * *". 0 or off disables scheduled backups.
  backup-retention:
    type: string
    default: last=24 hourly=24 daily=7 weekly=4 monthly=12
    description: |
      Which backups are kept, as rules separated by spaces or commas. last=24 keeps the 24 newest.
      hourly=24 keeps the newest from each of the last 24 hours that have one; daily=7, weekly=4,
      monthly=12 and yearly=3 work likewise. age=90d deletes older backups, and is refused if
      another rule reaches further back. "none" keeps every backup. The newest, the newest verified
      and pinned backups are always kept. A value replaces all default rules. Days and ISO weeks
      are in UTC.
  archive:
    type: boolean
    default: true
    description: |
      Whether to upload every change to the remote, so that you can restore any time or revision.
      The archive runs only with a remote and scheduled backups.
  archive-interval:
    type: string
    default: 10s
    description: |
      Time between uploads to the archive, a duration from 1s to 365d. If every machine is lost, you
      lose about one interval of writes. 0 or off disables the archive.
  archive-retention:
    type: string
    default: 7d
    description: |
      How far back you can restore, as a duration from 1s to 365d. 0 sets no time
      limit. The archive holds at most 120,000 segments, which is 14 days of steady writes at the
      default interval.
  backup-bandwidth:
    type: int
    default: 0
    description: |
      Limit for each backup upload or download, in KiB per second, 1 to 10000000, or 0 for none.
  backup-copy-remote:
    type: string
    default: ""
    description: |
      A second REMOTE:PATH from rclone-config, to which every verified backup is copied.
  backup-compact:
    type: boolean
    default: false
    description: |
      Whether to make backups smaller by leaving out free pages. The member is not defragmented.
  local-snapshot-interval:
    type: string
    default: 6h
    description: |
      When each unit saves a snapshot on its own data disk while there is no remote: a duration, a
      cron expression or off, as for backup-interval. A unit keeps five, or fewer if its disk is
      filling up.
  s3-encryption:
    type: string
    default: ""
    description: |
      Server-side encryption on the s3-credentials relation: AES256 or aws:kms. If empty, the
      relation's attributes apply, or else the bucket's default. With backup-remote, set
      server_side_encryption in rclone-config instead.
  s3-kms-key-id:
    type: string
    default: ""
    description: |
      ID or ARN of the key for s3-encryption=aws:kms. Empty means the store's default key.
  cluster-name:
    type: string
    default: ""
    description: |
      Folder for backups on the remote, by default named after the model and application. To
      continue from another deployment's backups, name its folder and run restore. Only one
      application at a time writes to a folder.
  take-over:
    type: string
    default: ""
    description: |
      Client URLs of a running cluster to take over, such as https://10.0.0.1:2379, separated by
      commas or spaces. The scheme and the port 2379 are optional. If you set this when you deploy,
      the application starts no cluster and waits for the take-over action. It has no effect once
      there is a cluster.
  take-over-credentials:
    type: secret
    description: |
      A Juju user secret, granted to this application, with PEM files for the cluster in take-over.
      Give ca-cert and ca-key, or ca-cert, client-cert, client-key, peer-cert and peer-key. Optional
      fields are server-cert, server-key, peer-ca-cert and peer-ca-key. A peer-cert that names the
      unit's address is used even with a CA key. Leave this unset if that cluster's CA is on the
      certificates relation.
  standby-of:
    type: secret
    description: |
      A Juju user secret, granted to this application, with the file from another application's
      export-credentials action. Set it when you deploy. This application then takes that one's
      remotes, passphrases and options, except those that you set. It only reads the backups until
      you run promote, even if you reset the option. It has no effect once there is a cluster.
  drill:
    type: boolean
    default: false
    description: |
      With standby-of, whether this application only rehearses a recovery. Its promotion never stops
      the primary, it takes no backups, and the primary accepts no certificate that it issues. Set
      it before promote. After that, changing it has no effect.
  certificate-extra-sans:
    type: string
    default: ""
    description: |
      Up to 32 additional names and IP addresses for the server certificates, including those from
      an external CA. Separate them with spaces or commas, or give a YAML list. The prefixes DNS:
      and IP: are optional. *.example.com is a wildcard, {unit} becomes a name such as etcd-0, and
      {hostname} becomes the host name.
  client-address:
    type: string
    default: ""
    description: |
      Up to 16 comma-separated addresses, such as etcd.example.com or 10.0.0.5:443, that clients get
      instead of the members' or haproxy's addresses. Use it for a load balancer or DNS name outside
      Juju. The port defaults to the port option.
  authority-overlap:
    type: string
    default: 1d
    description: |
      How long an old CA stays trusted so that clients can switch, as a duration from
      30s to 365d. With 0, it is dropped once no member uses it. If you have run
      generate-client-certificates, members also wait this long before they present certificates
      from a new external CA. finish-rotation ends either wait.
  certificate-key-type:
    type: string
    default: rsa
    description: |
      Key type of signing requests on the certificates relation: rsa (2048 bits) or ec (P-256). The
      Vault charm signs only rsa, and EasyRSA generates its own keys. A change requests new
      certificates.
  authentication:
    type: boolean
    description: |
      Whether etcd's authentication is on. With true, the charm first creates users for the db
      relation and every issued certificate. JSON gateway clients such as Patroni need new
      credentials beforehand; see check-authentication. With false, new etcd-client requests are
      rejected. If unset, the first etcd-client relation turns authentication on, unless that could
      lock out another client.
  shared-prefixes:
    type: string
    default: ""
    description: |
      Key prefixes that etcd-client applications may share, separated by spaces or commas.
      Overlapping prefixes are rejected unless the shorter one is listed, and so is an unlisted
      prefix that holds another client's keys. Listing "/" lets an application read and write every
      key under /, including those of Kubernetes. Removing a prefix revokes nothing, but blocks the
      leader until you remove the relations that share it.
  trust-client-authority:
    type: boolean
    description: |
      Whether etcd accepts client certificates from the CA on the certificates relation. That CA and
      all its applications can then act as any user, including root. Unset means false.
  etcd-source:
    type: string
    default: auto
    description: |
      Where etcd comes from if no resource is attached: "bundled" (the charm) or "package" (the
      distribution). "auto" means bundled, but a cluster that was deployed with the package keeps
      it until you run upgrade. A change only stages the other release; see upgrade-policy.
  upgrade-policy:
    type: string
    default: patch
    description: |
      Which staged etcd releases are installed automatically: "patch" (within the running minor
      version), "minor" (also the next minor version) or "none". Other releases wait for the upgrade
      action, and so does the move to the bundled 3.7.
  paused:
    type: boolean
    default: false
    description: |
      Whether the charm leaves etcd alone. While paused, it does not start, restart, replace,
      defragment, recover or upgrade anything by itself; the status says what it would do. Backups,
      the archive, fencing, certificate renewal, add-unit, remove-unit, restore and recover still
      work. Pausing needs no quorum.
  recover-nospace:
    type: boolean
    default: true
    description: |
      Whether to discard old history before the database outgrows its quota, disk or memory, and to
      compact, defragment and disarm NOSPACE if it is full all the same. History that
      auto-compaction-retention covers is kept. If false, a full database blocks writes until you
      run compact, defrag and alarm-disarm.
  recover-quorum-loss:
    type: boolean
    default: false
    description: |
      Whether to rebuild the cluster from the newest surviving data when quorum is lost and most
      units have been removed from Juju. That is a unit's disk, or the backups if they are newer.
      If false, the units wait for the recover action.
  recover-total-loss:
    type: boolean
    default: false
    description: |
      Whether to restore automatically when no unit has data. The charm restores the newest data
      that this application signed. If false, or if no backup was verified, the units wait for the
      restore action.
  channel:
    type: string
    default: auto
    description: |
      The classic etcd charm's snap channel, such as 3.4/stable. It selects no release. The health
      action says when it differs from the running version.
  management_port:
    type: int
    default: 2380
    description: |
      The classic charm's name for peer-port. The one that is not at its default applies.
  heartbeat_interval:
    type: int
    default: 100
    description: |
      The classic charm's name for heartbeat-interval. The one that is not at its default applies.
  election_timeout:
    type: int
    default: 1000
    description: |
      The classic charm's name for election-timeout. The one that is not at its default applies.
  snapshot_count:
    type: string
    default: auto
    description: |
      The classic charm's name for snapshot-count. The one that is not at its default applies.
