site_name: The etcd charm
site_description: Manual of the Juju machine charm for etcd
site_dir: build/docs
strict: true
# The built pages must work when they are opened as local files, without a network.
use_directory_urls: false

theme:
  name: material
  font: false
  logo: images/icon.svg
  favicon: images/icon.svg
  palette:
    primary: white
  features:
    - content.code.copy
    - navigation.footer

plugins:
  - search
  - offline

extra:
  generator: false
  polyfills:
    - iframe-worker.js
extra_css:
  - manual.css

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true

nav:
  - Home: index.md
  - tutorial.md
  - cheat-sheet.md
  - How-to guides:
      - The cluster:
          - how-to/deploy.md
          - how-to/scale.md
          - how-to/bigger-machines.md
          - how-to/storage.md
          - how-to/networks.md
          - how-to/monitor.md
          - how-to/maintain.md
          - how-to/full-database.md
      - Clients and certificates:
          - how-to/client-certificates.md
          - how-to/relate-application.md
          - how-to/kubernetes.md
          - how-to/patroni.md
          - how-to/change-ca.md
      - Backups and recovery:
          - how-to/backups.md
          - how-to/encrypt-backups.md
          - how-to/protect-backups.md
          - how-to/cloud-backups.md
          - how-to/move-backups.md
          - how-to/staging-copy.md
          - how-to/local-snapshots.md
          - how-to/choose-recovery.md
          - how-to/undelete.md
          - how-to/restore.md
          - how-to/recover-quorum-loss.md
          - how-to/recover-total-loss.md
          - how-to/restore-controller.md
          - how-to/standby.md
      - Upgrades and migration:
          - how-to/upgrade.md
          - how-to/change-base.md
          - how-to/take-over.md
          - how-to/migrate-classic.md
          - how-to/migrate.md
  - Troubleshooting:
      - Start here: troubleshooting/index.md
      - troubleshooting/backups.md
      - troubleshooting/machines.md
      - troubleshooting/alerts.md
  - Reference:
      - reference/actions.md
      - reference/modes.md
      - reference/options.md
      - reference/values.md
      - reference/stores.md
      - reference/statuses.md
      - reference/relations.md
      - reference/etcd-admin.md
      - reference/metrics.md
      - reference/limits.md
      - reference/lifetimes.md
      - reference/performance.md
      - reference/ports.md
      - reference/formats.md
      - reference/compatibility.md
      - reference/glossary.md
  - Explanation:
      - explanation/architecture.md
      - explanation/membership.md
      - explanation/routine-work.md
      - explanation/backups.md
      - explanation/restores.md
      - explanation/data-loss.md
      - explanation/upgrades.md
      - explanation/security.md
      - explanation/testing.md
      - explanation/comparison.md
  - Contributing:
      - contributing/testing.md
      - contributing/proof.md
      - contributing/benchmarks.md
      - contributing/decisions.md
      - contributing/backups.md
      - contributing/internals.md
      - contributing/formats.md
      - contributing/state-files.md
      - contributing/publishing.md
