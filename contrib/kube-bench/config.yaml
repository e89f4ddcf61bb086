# kube-bench's main configuration. README.md says how to use it.
target_mapping:
  etcd-charm: [etcd]

etcd:
  components: [etcd]
  etcd:
    defaultconf: /etc/etcd/etcd.conf.yaml # replaces $etcdconf in the checks
