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
  - How-to guides:
      - Deployment:
          - how-to/deploy.md
          - how-to/bundle.md
          - how-to/terraform.md
          - how-to/scale.md
          - how-to/replace-machine.md
          - how-to/zones.md
          - how-to/storage.md
          - how-to/grow-storage.md
          - how-to/networks.md
          - how-to/expose.md
          - how-to/load-balancer.md
      - Monitoring and maintenance:
          - how-to/monitor.md
          - how-to/check-machine.md
          - how-to/usage.md
          - how-to/progress.md
          - how-to/report.md
          - how-to/pause.md
          - how-to/defragment.md
          - how-to/full-database.md
          - how-to/lease-checkpoints.md
          - how-to/extra-settings.md
      - Clients and certificates:
          - how-to/client-certificates.md
          - how-to/authentication.md
          - how-to/relate-application.md
          - how-to/kubernetes.md
          - how-to/kubernetes-events.md
          - how-to/patroni.md
          - how-to/external-ca.md
          - how-to/rotate-ca.md
      - Backups:
          - how-to/backups-s3.md
          - how-to/backups-rclone.md
          - how-to/manage-backups.md
          - how-to/encrypt-backups.md
          - how-to/second-remote.md
      - Recovery:
          - how-to/undelete.md
          - how-to/undelete-namespace.md
          - how-to/restore.md
          - how-to/restore-point-in-time.md
          - how-to/recover-quorum-loss.md
          - how-to/recover-total-loss.md
          - how-to/standby.md
      - Updates and migration:
          - how-to/upgrade-etcd.md
          - how-to/refresh.md
          - how-to/update-machines.md
          - how-to/take-over.md
          - how-to/migrate-classic.md
          - how-to/migrate.md
  - Troubleshooting:
      - Start here: troubleshooting/index.md
      - troubleshooting/backups.md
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
      - reference/alerts.md
      - reference/limits.md
      - reference/lifetimes.md
      - reference/performance.md
      - reference/ports.md
      - reference/formats.md
      - reference/compatibility.md
      - proof.md
      - reference/glossary.md
  - Explanation:
      - explanation/architecture.md
      - explanation/membership.md
      - explanation/generations.md
      - explanation/backups.md
      - explanation/restores.md
      - explanation/data-loss.md
      - explanation/upgrades.md
      - explanation/takeover.md
      - explanation/security.md
      - explanation/testing.md
      - explanation/comparison.md
      - decisions.md
