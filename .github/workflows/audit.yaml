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
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: python3 scripts/audit.py ${{ matrix.check }}

  python-vulnerabilities:
    name: Python vulnerabilities
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: pipx run uv export --quiet --frozen --no-dev --no-emit-project --output-file charm.txt
      - run: pipx run pip-audit==2.10.1 --strict --disable-pip --requirement charm.txt

  tool-updates:
    name: Build tool updates
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # Some tool is newer almost every week. A failure for that would hide the other jobs'.
      - name: Report newer versions of the tools that uv.lock does not pin
        run: |
          grep -ohE '[a-z-]+==[0-9.]+' charmcraft.yaml scripts/pack.py .github/workflows/audit.yaml |
            while read -r pin; do
              newest=$(pipx run uv pip compile --quiet --no-deps --no-header --no-annotate - <<<"${pin%==*}")
              [ "$newest" = "$pin" ] || echo "::warning::$pin is pinned, and $newest exists."
            done
