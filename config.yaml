options:
  port:
    type: int
    default: 2379
    description: |
      TCP port for clients, 1 to 65535. It must differ from peer-port and metrics-port. etcd runs
      unprivileged, so most machines do not let it use a port below 1024.
  peer-port:
    type: int
    default: 2380
    description: |
      TCP port for traffic between members, 1 to 65535. It must differ from port and metrics-port.
      etcd runs unprivileged, so most machines do not let it use a port below 1024.
  metrics-port:
    type: int
    default: 2381
    description: |
      TCP port, 1 to 65535, on which each unit serves etcd and backup metrics over TLS. Other
      machines can connect only with a certificate from generate-client-certificates metrics=true.
      0 turns metrics off.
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
      How long a member waits for a heartbeat before it starts an election, in milliseconds, 50 to
      50000. It must be at least five times heartbeat-interval.
  quota-backend-bytes:
    type: int
    default: 8589934592
    description: |
      Database size at which etcd rejects writes, in bytes, 67108864 (64 MiB) to 68719476736 (64
      GiB). The default is 8 GiB, the most that etcd recommends. If you set a quota below the
      current database size, the charm does not apply it until you shrink the database with the
      compact and defrag actions. If the database is full and you raise the quota, the charm clears
      the NOSPACE alarm. See also recover-nospace.
  auto-compaction-mode:
    type: string
    default: periodic
    description: |
      How auto-compaction-retention is measured: periodic (a duration) or revision (a number of
      revisions).
  auto-compaction-retention:
    type: string
    default: "0"
    description: |
      How much key history etcd keeps before it compacts old revisions. In periodic mode, give a
      duration such as 30m, 1h30m or 7d; a number without a unit means hours. In revision mode, give
      a number of revisions. 0 or off disables automatic compaction. Leave it off for Kubernetes,
      whose API server does its own compaction. This option also limits how much history the charm
      discards when the database is full (see recover-nospace). If this option is 0 or off, the
      charm discards the oldest history of a full database, and keeps as much recent history as
      fits. With any other value, the charm keeps the history that the value covers.
  auto-defrag:
    type: boolean
    default: true
    description: |
      Whether to defragment a member automatically. A member is defragmented when the unused space
      in its database file exceeds both auto-defrag-free-percent and auto-defrag-free-bytes. Members
      are defragmented one at a time, followers first. This happens only while the cluster is
      healthy and no other operation is in progress. A member serves no requests while it is
      defragmented.
  auto-defrag-free-percent:
    type: int
    default: 50
    description: |
      Percentage of the database file that must be unused before an automatic defragmentation. Give
      a number from 10 to 99.
  auto-defrag-free-bytes:
    type: int
    default: 104857600
    description: |
      Space in the database file that must be unused before an automatic defragmentation, in bytes,
      1048576 (1 MiB) to 68719476736 (64 GiB). The default is 100 MiB.
  auto-defrag-window:
    type: string
    default: ""
    description: |
      When an automatic defragmentation may start. Give times, days or both, such as 01:00-05:00,
      Sat,Sun or "Mon-Fri 10pm to 4am". They are in UTC, unless you add a time zone such as
      Europe/Berlin. If empty, a defragmentation may start at any time. When a full database raises
      the NOSPACE alarm, the charm defragments it without waiting for this window.
  auto-defrag-single-member:
    type: boolean
    default: false
    description: |
      Whether auto-defrag also applies to a cluster of one member. Such a cluster serves no
      requests at all while it is defragmented.
  max-request-bytes:
    type: int
    default: 1572864
    description: |
      Largest request that etcd accepts, in bytes, 65536 (64 KiB) to 10485760 (10 MiB). The default
      is 1.5 MiB. Large requests delay all other requests.
  max-txn-ops:
    type: int
    default: 128
    description: |
      Maximum number of operations in one transaction, 1 to 65536.
  snapshot-count:
    type: int
    default: 10000
    description: |
      Maximum number of committed transactions before etcd saves its raft state and truncates its
      raft log, 1 to 1000000. Higher values use more memory. This option does not affect backups.
  watch-progress-notify-interval:
    type: string
    default: 5s
    description: |
      How often etcd sends the current revision to an idle watch that asked for progress
      notifications. Give a duration from 1s to 1h, such as 5s or 10m. The default lets the
      Kubernetes API server serve reads from its cache.
  lease-checkpoints:
    type: boolean
    default: false
    description: |
      Whether etcd records the remaining time of each long lease every 5 minutes. Without these
      records, every change of the raft leader resets all leases to their full time to live, so keys
      with a long lease may never expire. Leases of 5 minutes or less are not affected. Changing
      this option restarts the members one at a time.
  log-level:
    type: string
    default: info
    description: |
      etcd's log level, one of debug, info and warn. Levels that hide warnings, such as error, are
      not allowed, because the charm detects some faults from etcd's warnings.
  tls-min-version:
    type: string
    default: TLS1.2
    description: |
      Lowest TLS version for client, peer and metrics connections, one of TLS1.2 and TLS1.3. TLS1.3
      needs at least etcd 3.4.25 or 3.5.8, and is not applied on older releases. With TLS 1.2, only
      cipher suites with forward secrecy and authenticated encryption are used.
  extra-settings:
    type: string
    default: ""
    description: |
      Further etcd settings, as flags such as "--max-wals=10 --enable-pprof" or as YAML such as
      "max-wals: 10". Names may have underscores, and the prefix experimental- is optional: the
      charm uses the spelling of the running release. Settings that have their own option, that the
      charm sets, or that endanger data or TLS are refused, and so are settings that the running
      release does not know. A change is tested first, and restarts the members one at a time.
  backup-remote:
    type: string
    default: ""
    description: |
      Where backups are stored, as an rclone path of the form REMOTE:PATH, such as
      vault:etcd/production. REMOTE must be defined in rclone-config. Use either this option or the
      s3-credentials relation, not both. If you use neither, no backups are taken.
  rclone-config:
    type: secret
    description: |
      A Juju user secret that you have granted to this application. The secret's field rclone-conf
      holds an rclone configuration file. That file defines the remotes that backup-remote and
      backup-copy-remote refer to. The secret's optional field environment holds environment
      variables for rclone, one NAME=value per line, such as AWS_ROLE_ARN and
      AWS_WEB_IDENTITY_TOKEN_FILE.
  backup-interval:
    type: string
    default: 1h
    description: |
      When backups are taken. Give a duration of at least 10s, such as 15min, 1h30m or daily; a
      number without a unit means seconds. For fixed times, give a five-field cron expression in
      UTC, such as "30 2 * * *". 0 or off disables scheduled backups.
  backup-retention:
    type: string
    default: last=24 hourly=24 daily=7 weekly=4 monthly=12
    description: |
      Which backups are kept, as rules separated by spaces or commas. last=24 keeps the 24 newest
      backups. hourly=24 keeps the newest backup from each of the last 24 hours that have a backup.
      daily=7, weekly=4, monthly=12 and yearly=3 do the same for days, weeks, months and years.
      age=90d deletes backups older than 90 days, even if another rule would keep them; an age
      without a unit means days. The value "none" keeps every backup. The newest backup, the newest
      verified backup and pinned backups are always kept.
  archive:
    type: boolean
    default: false
    description: |
      Whether to upload every change in etcd to the backup storage. With this archive of changes,
      the restore action can return the cluster to any time or revision, and not only to a backup.
      Scheduled backups must be on (see backup-interval).
  archive-interval:
    type: string
    default: 10s
    description: |
      Time between uploads of archived changes, as a duration from 1s to 365d. If every machine is
      lost, you lose roughly the writes of the last interval. A number without a unit means seconds.
      0 or off disables the archive.
  archive-retention:
    type: string
    default: 7d
    description: |
      How far back a point-in-time restore can go, as a duration from 1s to 365d, such as 36h, 7d or
      4w. Include the unit. Older changes are deleted from the archive. A point-in-time restore
      starts from a backup, so the backup that the oldest restorable time needs is kept regardless
      of backup-retention. With the value 0, archived changes are kept forever.
  backup-bandwidth:
    type: int
    default: 0
    description: |
      Bandwidth limit for each transfer to or from the backup remote, in KiB per second, 1 to
      10000000. 0 means no limit.
  backup-copy-remote:
    type: string
    default: ""
    description: |
      A second location for backups, as an rclone path such as far:etcd. The remote must be defined
      in rclone-config. Every verified backup is copied there. If empty, no copies are made.
  backup-compact:
    type: boolean
    default: false
    description: |
      Whether to leave the database's free pages out of backups, which makes backups smaller after a
      compaction. Only the backup is affected: the member is not defragmented.
  s3-encryption:
    type: string
    default: ""
    description: |
      Server-side encryption for the bucket on the s3-credentials relation: AES256 or aws:kms. If
      empty, the charm uses the encryption headers in the relation's attributes. Without such
      headers, the bucket's default encryption applies. If you use backup-remote instead of the
      relation, set server_side_encryption in the rclone configuration.
  s3-kms-key-id:
    type: string
    default: ""
    description: |
      ID or ARN of the KMS key for s3-encryption=aws:kms. If empty, the object store uses its
      default key.
  cluster-name:
    type: string
    default: ""
    description: |
      Folder for this cluster's backups on the remote. If empty, the folder is named after the model
      and the application. To continue from another deployment's backups, set this option to that
      deployment's folder and run the restore action. Only one application can write to a folder,
      but others can read it. The folder passes to this application only once its owner has stopped
      writing there.
  take-over:
    type: string
    default: ""
    description: |
      Client URLs of a running etcd cluster to take over, separated by commas or spaces, such as
      https://10.0.0.1:2379. The scheme and the port 2379 are optional. Set this option when you
      deploy: the application then starts no cluster of its own, and waits for the take-over action.
      The option has no effect once the application has a cluster.
  take-over-credentials:
    type: secret
    description: |
      A Juju user secret that you have granted to this application, with PEM files for the cluster
      in take-over. The field ca-cert holds that cluster's CA. With ca-key, the units sign their own
      certificates. Without it, give client-cert and client-key, peer-cert and peer-key, and
      optionally server-cert and server-key. If the peers have a CA of their own, give peer-ca-cert
      and optionally peer-ca-key. Leave this option unset if the certificates endpoint is integrated
      with that cluster's CA. A peer-cert that names the unit's address is used even with a CA key.
  standby-of:
    type: secret
    description: |
      A Juju user secret that you have granted to this application, with the output of another
      application's export-credentials action. Set this option when you deploy, together with the
      remote that holds that application's backups. This application then starts no cluster and
      only reads those backups, until you run the promote action. It stays a standby if you reset
      the option before that. The option has no effect once there is a cluster.
  certificate-extra-sans:
    type: string
    default: ""
    description: |
      Additional host names and IP addresses for the server certificates, such as a load balancer, a
      DNS alias or a NAT address. Give up to 32, separated by spaces or commas, or as a YAML list.
      The prefixes DNS: and IP: are optional, and *.example.com is a wildcard. {unit} is replaced by
      the unit's name in the form etcd-0, and {hostname} by the machine's host name. If an external
      CA is on the certificates relation, the charm includes these names in its requests to that CA.
  client-address:
    type: string
    default: ""
    description: |
      The address that clients are given instead of the members' addresses. Use it for a load
      balancer or a DNS name that Juju does not manage. Give a host name or an IP address, such as
      etcd.example.com or 10.0.0.5:443, or up to 16 of them separated by commas. An address without
      a port gets the value of the port option. The charm adds the address to the server
      certificates before it gives the address to clients; this needs no restart. If this option is
      empty, clients get the address of the load balancer on the haproxy-route-tcp relation. Without
      that relation, they get the members' addresses.
  authority-overlap:
    type: string
    default: 1d
    description: |
      How long the old CA stays trusted after a new CA starts signing, which gives clients time to
      switch. Give a duration from 30s to 365d, such as 6h or 2w, and include the unit. With 0, the
      old CA is dropped as soon as no member presents a certificate from it. This option also sets a
      second wait, which applies when the certificates relation brings a new external CA. If you
      have issued certificates with generate-client-certificates, their holders need time to trust
      that CA. Members therefore keep presenting their old server certificates for this long. The
      finish-rotation action ends either wait early.
  certificate-key-type:
    type: string
    default: rsa
    description: |
      Key type of the signing requests sent on the certificates relation: rsa (2048 bits) or ec
      (P-256). The Vault charm signs only rsa keys. When you change this option, the charm requests
      new server certificates; this needs no restart. The option has no effect on certificates from
      the cluster's own CAs. It has no effect with EasyRSA either, because EasyRSA generates the
      keys itself.
  authentication:
    type: boolean
    description: |
      Whether etcd's authentication is on. With true, the charm creates etcd users for the db
      relation and for every certificate that it has issued, and then turns authentication on.
      Clients of etcd's JSON gateway, such as Patroni, need new credentials before that; the
      check-authentication action shows which certificates are affected. With false, the charm turns
      authentication off and rejects new requests for access on the etcd-client relation. If this
      option is unset, the charm turns authentication on when the first application relates to
      etcd-client, and never turns it off.
  shared-prefixes:
    type: string
    default: ""
    description: |
      Key prefixes that applications on the etcd-client relation may share, separated by spaces or
      commas, such as "/locks/ /jobs/". Normally the charm rejects a request whose prefix overlaps
      the prefix of another client. It allows the overlap if the shorter of the two prefixes is
      listed here. With "/", an application that asks for / can read and write the keys of all
      other clients whose keys start with /, including those of Kubernetes. Taking a prefix off the
      list revokes no access: the leader is blocked until you remove the relations that share it.
  trust-client-authority:
    type: boolean
    description: |
      Whether etcd also accepts client certificates signed by the CA on the certificates relation,
      such as EasyRSA's global client certificate. That CA, and every application related to it, can
      then act as any etcd user, including root. Unset means false, except in a cluster that was
      refreshed from a charm revision without this option. Such a cluster keeps accepting client
      certificates from the CA that was related at the time of the refresh. To end that trust, set
      this option to false or remove the relation.
  etcd-source:
    type: string
    default: auto
    description: |
      Where etcd comes from if no etcd resource is attached: "bundled" for the release that the
      charm carries, or "package" for the distribution's package. The value "auto" means bundled,
      except in a cluster that was deployed by a charm without a bundled release. Such a cluster
      keeps the package until you run the upgrade action. In a running cluster, a change only stages
      the other release; see upgrade-policy.
  upgrade-policy:
    type: string
    default: patch
    description: |
      Which etcd releases are installed automatically once the resource, a refresh of the charm or
      the distribution offers them. The value "patch" allows later releases of the running minor
      version. The value "minor" also allows the next minor version, and "none" turns automatic
      upgrades off. A release that the policy does not allow waits until you run the upgrade action.
  paused:
    type: boolean
    default: false
    description: |
      Whether the charm leaves etcd alone, for example during work on the machines or the network.
      While paused, it does not start, restart, replace, defragment, recover or upgrade anything on
      its own initiative, and each unit's status says what it would do. Backups, the archive,
      fencing and certificate renewal continue, and so do add-unit, remove-unit, restore and
      recover. You can set this option without quorum.
  recover-nospace:
    type: boolean
    default: true
    description: |
      Whether to recover automatically when the database reaches its quota. The charm first discards
      the history that auto-compaction-retention does not keep. With archive=true, it discards only
      history that has already been archived. The charm then defragments the members and disarms the
      NOSPACE alarm. It does so even in a cluster of one member, and even if auto-defrag is false.
      If this option is false, writes stay blocked until you run the compact, defrag and
      alarm-disarm actions.
  recover-quorum-loss:
    type: boolean
    default: false
    description: |
      Whether to recover automatically when a majority of the units has been removed from Juju and
      the cluster has lost its quorum. The cluster is rebuilt from the surviving unit with the
      newest data. If this option is false, the units stay blocked until you run the recover action.
  recover-total-loss:
    type: boolean
    default: false
    description: |
      Whether to recover automatically when no unit has the cluster's data any more. The cluster is
      restored from the newest backup that this application signed and verified, plus the changes
      archived since. If this option is false, or if there is no such backup, the units stay blocked
      until you run the restore action.
  channel:
    type: string
    default: auto
    description: |
      The classic etcd charm's snap channel, such as 3.4/stable. It selects no release. The health
      action says when it differs from the running version.
  management_port:
    type: int
    default: 2380
    description: The classic name of peer-port.
  heartbeat_interval:
    type: int
    default: 100
    description: The classic name of heartbeat-interval.
  election_timeout:
    type: int
    default: 1000
    description: The classic name of election-timeout.
  snapshot_count:
    type: string
    default: auto
    description: The classic name of snapshot-count.
