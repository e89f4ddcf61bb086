# Each push to main is released to edge, as a public listing requires. A tag is released to beta.
name: Release to Charmhub

on:
  push:
    branches: [main]
    tags: ["*"]
  workflow_dispatch:
    inputs:
      allow-outdated:
        description: Accept an etcd that has a later patch
        type: boolean

permissions:
  contents: read

# One run at a time, so that an older commit cannot replace a newer one on edge.
concurrency: release-${{ github.ref }}

jobs:
  dist:
    name: make dist on ${{ matrix.runner }}
    # Until the charm has a name, a push to main only runs the tests.
    if: github.ref_type == 'tag' || vars.CHARM_NAME != ''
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
      - name: Tag this checkout, because the tag becomes the charm's version
        if: github.ref == 'refs/heads/main'
        run: git tag "edge-${GITHUB_SHA::8}"
      - run: sudo make dist "NAME=$CHARM_NAME" "ALLOW_OUTDATED=$ALLOW_OUTDATED"
        env:
          ALLOW_OUTDATED: ${{ (inputs.allow-outdated || github.ref_type != 'tag') && 'yes' || 'no' }}
          CHARM_NAME: ${{ vars.CHARM_NAME }}
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ matrix.runner }}
          path: dist

  juju:
    uses: ./.github/workflows/juju.yaml

  release:
    name: Release
    needs: [dist, juju]
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      # `charmcraft upload` crashes outside a project. Leave out lib/, or charmcraft would look for
      # our library on Charmhub, under the classic charm's name.
      - uses: actions/checkout@v7
        with:
          sparse-checkout: .github # and the files in the top folder
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist
      - run: sudo snap install --classic charmcraft
      - name: Upload and release
        shell: bash # with pipefail
        env:
          CHANNEL: ${{ github.ref_type == 'tag' && 'beta' || 'edge' }}
          CHARM_NAME: ${{ vars.CHARM_NAME }}
          CHARMCRAFT_AUTH: ${{ secrets.CHARMCRAFT_AUTH }}
        run: |
          : "${CHARMCRAFT_AUTH:?Set this secret as docs/contributing/publishing.md says.}"
          # Upload a file, and print its revision. Charmhub rejects a file that it already has, but
          # names the revision. So this job can be repeated after a failure.
          revision_of() {
            local result known='capture("existing package is: (?<number>[0-9]+)").number'
            result=$(charmcraft "$@" --format=json) || echo "$result" >&2
            jq --raw-output ".revision // (.errors[].message | $known)" <<<"$result" | grep .
          }
          # Charmhub accepts a resource only after a charm that declares it.
          revisions=()
          for charm in dist/*.charm; do
            revisions+=("$(revision_of upload "$charm")")
          done
          etcd=$(revision_of upload-resource "$CHARM_NAME" etcd --filepath=dist/etcd.tar.gz)
          snapshot=$(revision_of upload-resource "$CHARM_NAME" snapshot --filepath=dist/snapshot.db)
          for revision in "${revisions[@]}"; do
            charmcraft release "$CHARM_NAME" --revision="$revision" --channel="$CHANNEL" \
              --resource="etcd:$etcd" --resource="snapshot:$snapshot"
          done
