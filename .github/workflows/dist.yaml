name: Release to Charmhub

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
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: sudo make dist "NAME=$CHARM_NAME" "ALLOW_OUTDATED=$ALLOW_OUTDATED"
        env:
          ALLOW_OUTDATED: ${{ inputs.allow-outdated && 'yes' || 'no' }}
          CHARM_NAME: ${{ vars.CHARM_NAME }}
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ matrix.runner }}
          path: dist

  juju:
    uses: ./.github/workflows/juju.yaml

  release:
    name: Release to edge
    needs: [dist, juju]
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: dist-*
          merge-multiple: true
      - run: sudo snap install --classic charmcraft
      - name: Upload and release
        shell: bash # with pipefail
        env:
          CHARM_NAME: ${{ vars.CHARM_NAME }}
          CHARMCRAFT_AUTH: ${{ secrets.CHARMCRAFT_AUTH }}
        run: |
          revision_of() { charmcraft "$@" --format=json | jq --exit-status .revision; }
          # Charmhub accepts a resource only after a charm that declares it.
          revisions=()
          for charm in *.charm; do
            revisions+=("$(revision_of upload "$charm")")
          done
          etcd=$(revision_of upload-resource "$CHARM_NAME" etcd --filepath=etcd.tar.gz)
          snapshot=$(revision_of upload-resource "$CHARM_NAME" snapshot --filepath=snapshot.db)
          for revision in "${revisions[@]}"; do
            charmcraft release "$CHARM_NAME" --revision="$revision" --channel=edge \
              --resource="etcd:$etcd" --resource="snapshot:$snapshot"
          done
