name: haproxy
summary: The distribution's haproxy, for tests
description: |
  Provides the haproxy-route-tcp interface as the haproxy charm does, for TLS that is passed
  through. It is blocked by a request that the haproxy charm would reject. Its statistics are at
  port 8404, under /stats.
provides:
  haproxy-route-tcp:
    interface: haproxy-route-tcp
resources:
  packages:
    type: file
    filename: packages.tar
    description: The .deb files of haproxy, for a machine without a package archive. It may be empty.
