# Hourly, encrypted backups and point-in-time restore, in an S3 bucket. docs/how-to/deploy.md says
# how to write passphrase-secret.txt, and how to give s3-integrator the endpoint and the credentials.
#
#   juju deploy ./bundle.yaml --overlay ./overlays/backups.yaml
applications:
  etcd:
    options:
      # A bundle cannot create a secret. This file, next to bundle.yaml, has the secret's URI.
      backup-passphrase: include-file://../passphrase-secret.txt
  s3-integrator:
    charm: s3-integrator
    channel: 1/stable
    num_units: 1
    options:
      bucket: etcd-backups

relations:
  - [etcd:s3-credentials, s3-integrator:s3-credentials]
