name: Audit

on:
  schedule:
    - cron: "43 5 * * 1,4" # Mondays and Thursdays at 05:43 UTC
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash # with pipefail

jobs:
  etcd:
    name: etcd ${{ matrix.check }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        check: [patches, vulnerabilities, rebuild]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: python3 scripts/audit.py ${{ matrix.check }}

  python-vulnerabilities:
    name: Python vulnerabilities
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: pipx run pip-audit==2.10.1 --strict --disable-pip --requirement requirements/charm.txt

  python-updates:
    name: Python updates
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: make lock LOCK=--upgrade
      # Some package is newer almost every week. A failure for that would hide the other jobs'.
      - name: Report newer packages
        run: |
          if changes=$(git diff requirements | grep -E '^(\+\+\+|[-+][a-z])'); then
            printf '%s\n' '```diff' "$changes" '```' >>"$GITHUB_STEP_SUMMARY"
            echo "::warning::Newer Python packages exist. Run: make lock LOCK=--upgrade"
          fi
