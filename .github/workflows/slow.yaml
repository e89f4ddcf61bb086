name: Slow suites

on:
  schedule:
    - cron: "17 2 * * 6" # Saturdays at 02:17 UTC
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suite:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        target: [unit, functional, clouds, releases, etcd-tests, core-awkward, core-package, integration, juju-four, faults, histories, proof]
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the refresh tests pack the released commits
          persist-credentials: false
      - run: sudo make ${{ matrix.target }} EXHAUSTIVE=1 COMPLETE=1
      - name: Keep the reports
        if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: reports-${{ matrix.target }}
          path: build/reports
