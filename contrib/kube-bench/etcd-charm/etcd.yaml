# Section 2 of the CIS Kubernetes Benchmark, for an etcd that reads a configuration file.
# Each `audit` command fails its check if the file is missing or cannot be read.
version: etcd-charm
id: "2"
text: etcd
type: etcd
groups:
  - id: "2"
    text: The configuration file of etcd
    checks:
      - id: "2.1"
        text: etcd has a certificate and a key for client connections
        audit: grep -q . $etcdconf
        audit_config: cat $etcdconf
        tests:
          bin_op: and
          test_items:
            - path: "{.client-transport-security.cert-file}"
              set: true
            - path: "{.client-transport-security.key-file}"
              set: true
        remediation: &edited No option of the charm causes this. Find out what changed $etcdconf.
        scored: true

      - id: "2.2"
        text: Every client must present a certificate from a trusted CA
        audit: grep -q . $etcdconf
        audit_config: cat $etcdconf
        tests:
          bin_op: and
          test_items:
            - path: "{.client-transport-security.client-cert-auth}"
              compare: {op: eq, value: "true"}
            - path: "{.client-transport-security.trusted-ca-file}"
              set: true
        remediation: *edited
        scored: true

      - id: "2.3"
        text: etcd generates no self-signed certificate for client connections
        audit: grep -q . $etcdconf
        audit_config: cat $etcdconf
        tests:
          bin_op: or
          test_items:
            - path: "{.client-transport-security.auto-tls}"
              set: false
            - path: "{.client-transport-security.auto-tls}"
              compare: {op: eq, value: "false"}
        remediation: *edited
        scored: true

      - id: "2.4"
        text: etcd has a certificate and a key for peer connections
        audit: grep -q . $etcdconf
        audit_config: cat $etcdconf
        tests:
          bin_op: and
          test_items:
            - path: "{.peer-transport-security.cert-file}"
              set: true
            - path: "{.peer-transport-security.key-file}"
              set: true
        remediation: *edited
        scored: true

      - id: "2.5"
        text: Every peer must present a certificate from a trusted CA
        audit: grep -q . $etcdconf
        audit_config: cat $etcdconf
        tests:
          bin_op: and
          test_items:
            - path: "{.peer-transport-security.client-cert-auth}"
              compare: {op: eq, value: "true"}
            - path: "{.peer-transport-security.trusted-ca-file}"
              set: true
        remediation: *edited
        scored: true

      - id: "2.6"
        text: etcd generates no self-signed certificate for peer connections
        audit: grep -q . $etcdconf
        audit_config: cat $etcdconf
        tests:
          bin_op: or
          test_items:
            - path: "{.peer-transport-security.auto-tls}"
              set: false
            - path: "{.peer-transport-security.auto-tls}"
              compare: {op: eq, value: "false"}
        remediation: *edited
        scored: true

      - id: "2.7"
        text: etcd does not trust the CA of Kubernetes (Manual)
        type: manual
        remediation: >-
          Compare each trusted-ca-file in $etcdconf with the API server's --client-ca-file.
          They must have no CA in common. See the charm's option trust-client-authority.
        scored: false
