options:
  port:
    type: int
    default: 2379
    description: |
      TCP port for clients, 1024 to 65535: etcd may bind no lower one. Not the same as peer-port or
      metrics-port.
  peer-port:
    type: int
    default: 2380
    description: |
      TCP port between members, 1024 to 65535: etcd may bind no lower one. Not the same as port or
      metrics-port.
  metrics-port:
    type: int
    default: 2381
    description: |
      TCP port on loopback, of the machine itself only, 1024 to 65535, where each unit serves the
      metrics of etcd and of its backups over TLS. 0 turns it off.
  heartbeat-interval:
    type: int
    default: 100
    description: |
      Time between two heartbeats of the raft leader, in milliseconds, 10 to 10000. Half to one and
      a half times the round trip between members is good.
  election-timeout:
    type: int
    default: 1000
    description: |
      Time without a heartbeat after which a member stands for election, in milliseconds, 50 to 50000,
      and at least five times heartbeat-interval.
  quota-backend-bytes:
    type: int
    default: 8589934592
    description: |
      Database size at which writes are refused, in bytes, 67108864 (64 MiB) to 68719476736 (64 GiB);
      8589934592 is 8 GiB, the most that etcd recommends. It cannot be lowered to what the
      database has already: that is taken once the actions compact and defrag have made it smaller.
  auto-compaction-mode:
    type: string
    default: periodic
    description: What auto-compaction-retention counts, either periodic (time) or revision.
  auto-compaction-retention:
    type: string
    default: "0"
    description: |
      How much history is kept before old revisions are compacted: with mode periodic a duration such
      as 30m or 1h30m, or a number of hours, at most 87600h (ten years); with mode revision a number of
      revisions, at most 1000000000000. 0 turns it off, which is right under Kubernetes, whose API
      server compacts by itself.
  max-request-bytes:
    type: int
    default: 1572864
    description: |
      Largest request that etcd takes, in bytes, 65536 (64 KiB) to 10485760 (10 MiB); 1572864 is 1.5
      MiB. Large requests hold up all others.
  max-txn-ops:
    type: int
    default: 128
    description: Most operations in one transaction, a number, 1 to 65536.
  snapshot-count:
    type: int
    default: 10000
    description: |
      Committed transactions after which etcd writes its raft state to the disk and shortens its log, a
      number, 1 to 1000000. More of them take more memory.
  watch-progress-notify-interval:
    type: string
    default: 5s
    description: |
      Time after which etcd tells an idle watch that asks for it how far it is, in seconds (5s), minutes
      (10m) or hours, 1s to 1h. The API server of Kubernetes reads from its cache with 5s.
  log-level:
    type: string
    default: info
    description: |
      Least important lines that etcd writes to its log, one of debug, info and warn. The charm reads
      warnings, so that no higher level can be chosen.
  tls-min-version:
    type: string
    default: TLS1.2
    description: |
      Lowest version of TLS that etcd speaks with clients and between members, and that the metrics
      are served by, one of TLS1.2 and TLS1.3. TLS1.3 takes etcd 3.5.8, or 3.4.25, or later: with an
      earlier one it is refused. In TLS 1.2 only ciphers with forward secrecy and authenticated
      encryption are spoken.
  backup-remote:
    type: string
    default: ""
    description: |
      Where backups go, as rclone writes it: a remote's name from rclone-config and a path, such as
      vault:etcd/production. Empty: no backups, unless s3-credentials is related. Not both.
  rclone-config:
    type: secret
    description: |
      A user secret, granted to this application, whose field rclone-conf holds the text of an rclone
      configuration with the remote that backup-remote names. Its field environment may hold variables
      for rclone, a NAME=value a line, such as AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE.
  backup-interval:
    type: string
    default: 1h
    description: |
      Time between two backups, in seconds (30s), minutes (15m), hours (6h), days (1d) or weeks (2w), 30s
      to 365d. 0 turns the schedule off.
  backup-retention:
    type: string
    default: last=24 hourly=24 daily=7 weekly=4 monthly=12
    description: |
      Which backups stay: the last so many of all (last=24), and the newest of each of so many hours
      (hourly=24), days (daily=7), weeks (weekly=4) and months (monthly=12). age=90d drops what is older,
      in hours (36h), days or weeks (12w). Words apart by spaces or commas, each at most once; none: all
      stay. The newest backup and the newest proven one are never removed.
  archive:
    type: boolean
    default: false
    description: |
      Archive every change of the cluster on the remote of the backups, so that restore takes any moment:
      time= or revision=. It needs a backup-interval.
  archive-interval:
    type: string
    default: 10s
    description: |
      Time between two uploads of changes, in seconds (1s), minutes (5m), hours (1h), days (1d) or weeks
      (1w), 1s to 365d: about what a loss of every machine costs. 0 is no archive.
  archive-retention:
    type: string
    default: 7d
    description: |
      How far back every moment can be restored, in hours (36h), days (7d) or weeks (4w), 1s to 365d. The
      backup that the oldest moment needs stays whatever backup-retention says. 0: the archive only grows.
  backup-bandwidth:
    type: int
    default: 0
    description: |
      Most that a transfer to or from the remote may use, in KiB per second, 1 to 10000000. 0 is no
      limit.
  backup-copy-remote:
    type: string
    default: ""
    description: |
      A second place for backups, as an rclone path; a remote of rclone-config, such as far:etcd. Each
      backup that was proven is copied there. Empty: nowhere.
  backup-compact:
    type: boolean
    default: false
    description: |
      Leave out of backups the pages of the database that hold nothing any more, as after compactions.
      The unit that takes the backup does it; the member is not defragmented.
  s3-encryption:
    type: string
    default: ""
    description: |
      How the bucket of s3-credentials encrypts what is stored: AES256 or aws:kms. Empty: as the
      relation's attributes say, or as the bucket does by itself. With backup-remote, the option
      server_side_encryption of rclone-config says it.
  s3-kms-key-id:
    type: string
    default: ""
    description: Id or ARN of the key for s3-encryption=aws:kms. Empty is the store's own key.
  cluster-name:
    type: string
    default: ""
    description: |
      Folder of this cluster's backups on the remote. Empty: made from the model's and the
      application's names. Tell a new deployment the old one's, and restore, to continue from its
      backups. One application writes to a folder, others read it.
  certificate-extra-sans:
    type: string
    default: ""
    description: |
      Names and addresses that the servers' certificates hold besides those that Juju knows: of a load
      balancer, in DNS, behind NAT. Apart by spaces or commas, at most 32; a name may begin with *. as a
      wildcard. {unit} stands for the unit's name as a host has it (etcd-0), {hostname} for its machine's.
      The authority on certificates is asked for them, too.
  authority-overlap:
    type: string
    default: 1d
    description: |
      How long an authority stays believed once another one signs, so that clients learn the new one in
      time, in seconds (30s), minutes (15m), hours (6h), days (1d) or weeks (2w), 30s to 365d. 0: it goes as
      soon as no member shows a certificate of it. People who were handed a client certificate have as long
      to learn a new authority on certificates before members show what it signed. The action finish-rotation
      ends both earlier.
  certificate-key-type:
    type: string
    default: rsa
    description: |
      Key type of the signing requests sent on the certificates relation: rsa (2048 bits) or ec
      (P-256). Vault signs only rsa. Changing it requests new server certificates, without a restart.
      It does not affect the cluster's own CAs, or EasyRSA, which generates the keys itself.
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
      Which releases of etcd take over by themselves once they are attached or the distribution has
      them: patch for those of the minor version that runs, minor for the next minor version as well,
      or none. All others wait for the upgrade action.
  recover-quorum-loss:
    type: boolean
    default: false
    description: |
      When Juju itself says that the majority of the units is gone for good, found the cluster anew from
      the surviving disk that holds most, without being asked. False: blocked until the recover action.
  recover-total-loss:
    type: boolean
    default: false
    description: |
      When no disk of the cluster is left, found it anew from the newest backup that this application
      sealed and proved, and all that it archived since, without being asked. False, or without such a
      backup: blocked until the restore action.
