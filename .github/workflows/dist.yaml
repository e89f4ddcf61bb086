name: Files for Charmhub

on:
  push:
    tags: ["*"]
  workflow_dispatch:
    inputs:
      allow-outdated:
        description: Accept an etcd that has a later patch
        type: boolean

permissions:
  contents: read

jobs:
  dist:
    name: make dist on ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix: # one runner for each platform in charmcraft.yaml
        runner: [ubuntu-24.04, ubuntu-24.04-arm, ubuntu-26.04, ubuntu-26.04-arm]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: sudo make dist "NAME=$CHARM_NAME" "ALLOW_OUTDATED=$ALLOW_OUTDATED"
        env:
          ALLOW_OUTDATED: ${{ inputs.allow-outdated && 'yes' || 'no' }}
          CHARM_NAME: ${{ vars.CHARM_NAME }}
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.runner }}
          path: dist
