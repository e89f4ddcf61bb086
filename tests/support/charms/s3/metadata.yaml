name: s3
summary: An S3 bucket over TLS for tests, on rclone's own server
description: |
  Provides a bucket on the s3 interface, in the older schema (credentials in the databag) or the
  newer one (credentials in a secret). The server's certificate comes from a private root CA through
  an intermediate CA. It is meant for the etcd charm's tests and demo, and can simulate faults.
provides:
  s3-credentials:
    interface: s3
resources:
  rclone:
    type: file
    filename: rclone
    description: An rclone binary with `serve s3`, which needs version 1.65 or later.
