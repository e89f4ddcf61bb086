# One address for all clients. See docs/how-to/networks.md.
#
#   juju deploy ./bundle.yaml --overlay ./overlays/load-balancer.yaml
applications:
  haproxy:
    charm: haproxy
    channel: 2.8/stable
    num_units: 1

relations:
  - [etcd:haproxy-route-tcp, haproxy:haproxy-route-tcp]
