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
      TCP port, 1 to 65535, on which each unit serves etcd and backup metrics over TLS. It listens
      on the loopback address only. 0 turns metrics off.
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
      GiB). The default is 8 GiB, the most that etcd recommends. A quota below the current database
      size is not applied until you shrink the database with the compact and defrag actions.
      Raising the quota of a full database clears its NOSPACE alarm. See also recover-nospace.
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
      duration such as 30m, 1h30m or 7d; a number without a unit means hours. In revision mode,
      give a number of revisions. 0 or off disables automatic compaction. Leave it off for
      Kubernetes, whose API server does its own compaction. With 0, recover-nospace may discard all
      history of a full database; with any other value, it keeps this much.
  auto-defrag:
    type: boolean
    default: true
    description: |
      Whether to defragment a member automatically when the unused part of its database file passes
      both auto-defrag-free-percent and auto-defrag-free-bytes. Members take turns, followers
      first, and only while the cluster is healthy and no other operation is in progress. A member
      serves no requests during its turn.
  auto-defrag-free-percent:
    type: int
    default: 50
    description: |
      Share of the database file that must be unused before an automatic defragmentation, as a
      number of percent, 10 to 99.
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
      When an automatic defragmentation may start, in UTC. Give times, days or both, such as
      01:00-05:00, Sat,Sun or "Mon-Fri 22:00-04:00". If empty, it may start at any time. Recovery
      from NOSPACE does not wait for the window.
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
      Record the remaining time of each long lease every 5 minutes. Without this, every change of
      the raft leader gives all leases their full time again, so keys with a long lease may never
      expire. Leases of 5 minutes or less are not affected. Changing this option restarts the
      members one at a time.
  log-level:
    type: string
    default: info
    description: |
      etcd's log level, one of debug, info and warn. Higher levels are not allowed, because the
      charm detects some faults from etcd's warnings.
  tls-min-version:
    type: string
    default: TLS1.2
    description: |
      Lowest TLS version for client, peer and metrics connections, one of TLS1.2 and TLS1.3. TLS1.3
      needs at least etcd 3.4.25 or 3.5.8, and is not applied on older releases. With TLS 1.2, only
      cipher suites with forward secrecy and authenticated encryption are used.
  backup-remote:
    type: string
    default: ""
    description: |
      Where backups are stored, as an rclone path: the name of a remote in rclone-config, a colon
      and a path, such as vault:etcd/production. Use either this option or the s3-credentials
      relation, not both. With neither, no backups are taken.
  rclone-config:
    type: secret
    description: |
      A Juju user secret that you have granted to this application. Its rclone-conf field holds an
      rclone configuration file that defines the remotes in backup-remote and backup-copy-remote.
      Its optional environment field holds environment variables for rclone, one NAME=value per
      line, such as AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE.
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
      backups. hourly=24, daily=7, weekly=4, monthly=12 and yearly=3 each keep the newest backup
      from that many hours, days, weeks, months or years. age=90d deletes older backups even if
      another rule would keep them; a number without a unit means days. The value none keeps every
      backup. The newest backup, the newest verified backup and pinned backups are always kept.
  archive:
    type: boolean
    default: false
    description: |
      Whether to archive every change to the backup remote, so that the restore action can go to
      any point in time with its time or revision parameter. Scheduled backups must be on (see
      backup-interval).
  archive-interval:
    type: string
    default: 10s
    description: |
      Time between uploads of archived changes, as a duration from 1s to 365d. If every machine is
      lost, you lose about this much of the latest writes. A number without a unit means seconds. 0
      or off disables the archive.
  archive-retention:
    type: string
    default: 7d
    description: |
      How far back a point-in-time restore can go, as a duration from 1s to 365d, such as 36h, 7d
      or 4w. Include the unit. Older changes are deleted. The backup that the oldest point in time
      needs is kept regardless of backup-retention. 0 keeps archived changes forever.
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
      A second location for backups, as an rclone path with a remote from rclone-config, such as
      far:etcd. Every verified backup is copied there. If empty, no copies are made.
  backup-compact:
    type: boolean
    default: false
    description: |
      Whether to leave the database's free pages out of backups, which makes them smaller after a
      compaction. Only the backup is affected: the member is not defragmented.
  s3-encryption:
    type: string
    default: ""
    description: |
      Server-side encryption for the bucket on the s3-credentials relation: AES256 or aws:kms. If
      empty, the relation's attributes apply, or else the bucket's default. With backup-remote, set
      server_side_encryption in rclone-config instead.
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
      Folder for this cluster's backups on the remote. If empty, it is derived from the model and
      the application name. To continue from another deployment's backups, set this option to that
      deployment's folder and run the restore action. Only one application can write to a folder,
      but others can read it.
  certificate-extra-sans:
    type: string
    default: ""
    description: |
      Additional host names and IP addresses for the server certificates, such as a load balancer,
      a DNS alias or a NAT address. Give up to 32, separated by spaces or commas, or as a YAML
      list. The prefixes DNS: and IP: are optional, and *.example.com is a wildcard. {unit} is
      replaced by the unit's name in the form etcd-0, and {hostname} by the machine's host name.
      The names are also requested from the CA on the certificates relation.
  client-address:
    type: string
    default: ""
    description: |
      The address that clients are given instead of the members' addresses, for a load balancer or
      a DNS name that Juju does not manage. Give a host name or an IP address, such as
      etcd.example.com or 10.0.0.5:443, or up to 16 of them separated by commas. Without a port,
      the port option applies. The address is first added to the server certificates, without a
      restart. If empty, clients get the address of the load balancer on the haproxy-route-tcp
      relation, or else the members' addresses.
  authority-overlap:
    type: string
    default: 1d
    description: |
      How long the old CA stays trusted after a new CA starts signing, which gives clients time to
      switch. Give a duration from 30s to 365d, such as 6h or 2w, and include the unit. With 0, the
      old CA is dropped as soon as no member presents a certificate from it. If client certificates
      were issued with generate-client-certificates, members also wait this long before they
      present certificates from a new CA on the certificates relation. The finish-rotation action
      ends both waits early.
  certificate-key-type:
    type: string
    default: rsa
    description: |
      Key type of the signing requests sent on the certificates relation: rsa (2048 bits) or ec
      (P-256). Vault signs only rsa. Changing it requests new server certificates, without a restart.
      It does not affect the cluster's own CAs, or EasyRSA, which generates the keys itself.
  authentication:
    type: boolean
    description: |
      Whether etcd's authentication is on. With true, the charm creates a user for the db relation
      and for every certificate that it has issued, and then turns it on. Clients of the JSON
      gateway, such as Patroni, need other credentials first: run the action check-authentication.
      With false, the charm turns it off and rejects new requests on etcd-client. While this option
      is unset, the first etcd-client relation turns it on, and the charm never turns it off.
  trust-client-authority:
    type: boolean
    description: |
      Whether etcd also accepts client certificates signed by the CA on the certificates relation,
      such as EasyRSA's global client certificate. That CA, and every application related to it, can
      then act as any etcd user, including root. Unset means false, with one exception: a cluster
      refreshed from a revision without this option keeps trusting the CA that was related at that
      time, until you set this option to false or remove the relation.
  upgrade-policy:
    type: string
    default: patch
    description: |
      Which etcd releases are installed automatically once they are attached as a resource or
      offered by the distribution. patch allows releases of the running minor version, minor also
      allows the next minor version, and none allows no release. Any other release waits for the
      upgrade action.
  recover-nospace:
    type: boolean
    default: true
    description: |
      Whether to recover automatically when the database reaches its quota. The charm discards the
      history that auto-compaction-retention does not keep, once the change archive has it. It then
      defragments the members and disarms the NOSPACE alarm, even on a single member or with
      auto-defrag off. If false, writes stay blocked until you run the compact, defrag and
      alarm-disarm actions.
  recover-quorum-loss:
    type: boolean
    default: false
    description: |
      Whether to recover automatically when Juju reports that a majority of the units is
      permanently gone. The cluster is rebuilt from the surviving unit with the newest data. If
      false, the units stay blocked until you run the recover action.
  recover-total-loss:
    type: boolean
    default: false
    description: |
      Whether to recover automatically when no unit has the cluster's data any more. The cluster is
      restored from the newest backup that this application signed and verified, plus the changes
      archived since. If false, or if there is no such backup, the units stay blocked until you run
      the restore action.
