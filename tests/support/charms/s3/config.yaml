options:
  schema:
    type: int
    default: 1
    description: >-
      The schema version for new relations: 0 puts the credentials in the databag, and 1 puts them
      in a secret.
  bucket:
    type: string
    default: backups
    description: Name of the bucket.
  path:
    type: string
    default: ""
    description: Folder in the bucket.
  uri-style:
    type: string
    default: path
    description: >-
      Where requests name the bucket: in the `path`, or in the `host` as `bucket.s3.internal`. That
      host name must resolve to this unit on every client.
  fault:
    type: string
    default: ""
    description: >-
      The fault to simulate: `down` (nothing listens), `read-only` (writes fail),
      `wrong-credentials` (publish invalid keys), `wrong-ca` (publish an unrelated CA), or `silent`
      (stop updating relations). Leave it empty for a working bucket.
