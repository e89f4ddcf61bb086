name: Real Juju

on:
  pull_request:
  workflow_call: # dist.yaml calls this for each push to main and for each tag
  workflow_dispatch:
    inputs:
      channel:
        description: A channel of Juju, such as 3.6/stable, on which to run all of make juju-tests
        type: string

permissions:
  contents: read

jobs:
  pack:
    name: Pack on ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: sudo snap install --classic concierge
      - run: sudo concierge prepare --preset crafts
      - run: charmcraft pack --platform "ubuntu@24.04:$(dpkg --print-architecture)"
      - uses: actions/upload-artifact@v7
        with:
          name: charm-${{ matrix.runner }}
          path: "*.charm"

  test:
    name: ${{ matrix.case.covers }} on ${{ matrix.runner }}
    needs: pack
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        case: # A unit test checks that these tests exist, and that no endpoint is missing.
          - covers: cluster certificates
            tests: test_core.py
          - covers: refresh
            tests: test_core_refresh.py
          - covers: db etcd-client
            tests: test_client_access.py
          - covers: s3-credentials
            tests: test_s3_relation.py::test_backups_continue_after_key_rotation
          - covers: haproxy-route-tcp
            tests: test_stable_address.py::test_clients_get_load_balancer_address
          - covers: cos-agent
            tests: test_observability.py::test_agent_scrapes_cluster_metrics
    env:
      CHANNEL: 3.6/stable
      SUITES: juju-charm
      PYTEST: tests/integration/charm/${{ matrix.case.tests }}
    steps: &juju-tests
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the refresh test packs a released commit
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: charm-${{ matrix.runner }}
      - name: Bootstrap Juju on LXD
        run: |
          sudo snap install --classic concierge
          sudo concierge prepare --preset machine --juju-channel "$CHANNEL"
          # The preset turns retries off. The charm is written for Juju's default.
          juju model-defaults automatically-retry-hooks=true
      - name: Run the tests
        run: |
          # The Juju snap cannot read /tmp, and Juju asks for amd64 machines by default.
          mkdir -p "$HOME/tmp"
          TMPDIR="$HOME/tmp" MODEL_CONSTRAINTS="arch=$(dpkg --print-architecture)" \
            make juju-tests "SUITES=$SUITES" "PYTEST=$PYTEST"
      - name: Keep the results
        if: always()
        uses: actions/upload-artifact@v7
        with:
          name: results-${{ github.job }}-${{ strategy.job-index }}
          path: |
            tests/test-juju-*.txt
            build/test-juju-*

  suites:
    name: ${{ matrix.suite }} on Juju ${{ inputs.channel }}
    if: inputs.channel
    needs: pack
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04]
        suite: [juju-conform, juju-core, juju-charm]
    env:
      CHANNEL: ${{ inputs.channel }}
      SUITES: ${{ matrix.suite }}
      PYTEST: ""
    steps: *juju-tests
