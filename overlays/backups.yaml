# Hourly backups and point-in-time restore, in an S3 bucket. Afterwards, give s3-integrator the
# endpoint and the credentials, as docs/how-to/deploy.md describes.
#
#   juju deploy ./bundle.yaml --overlay ./overlays/backups.yaml
applications:
  s3-integrator:
    charm: s3-integrator
    channel: 1/stable
    num_units: 1
    options:
      bucket: etcd-backups

relations:
  - [etcd:s3-credentials, s3-integrator:s3-credentials]
