# See test_verdicts.py.
no-cluster:
  alone:
    refused: [alarm-disarm, cancel-take-over, compact, create-backup, defrag,
      export-credentials, finish-take-over, member-remove, move-leader, promote, reinstate,
      restart, rotate-ca]
    preview: [downgrade, upgrade]
  bootstrap:
    aborts it: [recover, restore]
  restore:
    refused: [delete-backup, recover, restore, take-over]
    preview: [undelete]
  upgrade:
    aborts it: [recover, restore]
  outdated:
    refused: [delete-backup, downgrade, finish-rotation, open, pre-upgrade-check,
      restore, resume-upgrade, take-over, unpin-backup, upgrade]
    preview: [undelete]
own-cluster:
  alone:
    refused: [cancel-take-over, promote, reinstate, take-over]
  bootstrap:
    preview: [downgrade, upgrade]
    refused: [export-credentials, rotate-ca]
    aborts it: [recover, restore]
  takeover-cleanup:
    aborts it: [recover, restore]
  restore:
    refused: [defrag, delete-backup, recover, restore, rotate-ca]
    preview: [downgrade, undelete, upgrade]
  stalled-restore:
    if full: [defrag]
    refused: [delete-backup, rotate-ca]
    preview: [downgrade, undelete, upgrade]
    aborts it: [recover, restore]
  upgrade:
    if full: [defrag]
    preview: [downgrade, upgrade]
    aborts it: [recover, restore]
    refused: [rotate-ca]
  ca-rotation:
    if full: [defrag]
    preview: [downgrade, upgrade]
  removal:
    if full: [defrag]
    preview: [downgrade, upgrade]
  join:
    if full: [defrag]
    preview: [downgrade, upgrade]
  defrag:
    preview: [downgrade, upgrade]
  restart:
    if full: [defrag]
    preview: [downgrade, upgrade]
  paused:
    preview: [downgrade, upgrade]
    refused: [rotate-ca]
  outdated:
    refused: [alarm-disarm, compact, create-backup, defrag, delete-backup, downgrade,
      export-credentials, finish-rotation, finish-take-over, member-remove, move-leader, open,
      pre-upgrade-check, restart, restore, resume-upgrade, rotate-ca, unpin-backup, upgrade]
    preview: [undelete]
before-takeover:
  alone:
    refused: [alarm-disarm, cancel-take-over, compact, create-backup, defrag, downgrade,
      export-credentials, finish-take-over, member-remove, move-leader, pre-upgrade-check,
      promote, recover, reinstate, restart, restore, rotate-ca, upgrade]
  restore:
    refused: [delete-backup, take-over]
    preview: [undelete]
  outdated:
    refused: [delete-backup, finish-rotation, open, resume-upgrade, take-over, unpin-backup]
    runs: [recover]
    preview: [undelete]
takeover:
  alone:
    refused: [defrag, downgrade, export-credentials, pre-upgrade-check, promote,
      recover, reinstate, restore, rotate-ca, take-over, upgrade]
  restore:
    refused: [delete-backup]
    preview: [undelete]
  outdated:
    refused: [alarm-disarm, cancel-take-over, compact, create-backup, delete-backup,
      finish-rotation, finish-take-over, member-remove, move-leader, open, restart,
      resume-upgrade, unpin-backup]
    runs: [recover]
    preview: [undelete]
standby:
  alone:
    refused: [alarm-disarm, cancel-take-over, compact, create-backup, defrag,
      export-credentials, finish-take-over, member-remove, move-leader, recover, reinstate,
      restart, restore, rotate-ca, take-over]
    preview: [downgrade, upgrade]
  restore:
    refused: [delete-backup, promote]
    preview: [undelete]
  outdated:
    refused: [delete-backup, downgrade, finish-rotation, open, pre-upgrade-check,
      promote, resume-upgrade, unpin-backup, upgrade]
    runs: [recover]
    preview: [undelete]
promotion:
  alone:
    refused: [cancel-take-over, create-backup, delete-backup, export-credentials,
      finish-take-over, open, recover, reinstate, restore, rotate-ca, take-over]
    if full: [defrag]
    preview: [downgrade, undelete, upgrade]
  restore:
    refused: [defrag, promote]
  stalled-restore:
    aborts it: [promote]
  outdated:
    refused: [alarm-disarm, compact, defrag, downgrade, finish-rotation, member-remove,
      move-leader, pre-upgrade-check, promote, restart, resume-upgrade, unpin-backup, upgrade]
    runs: [recover]
replaced:
  alone:
    refused: [alarm-disarm, cancel-take-over, compact, create-backup, defrag, finish-take-over,
      member-remove, move-leader, open, promote, recover, restart, rotate-ca, take-over]
    preview: [downgrade, restore, upgrade]
  bootstrap:
    refused: [export-credentials]
  restore:
    refused: [delete-backup, restore]
    preview: [undelete]
  stalled-restore:
    refused: [delete-backup]
    preview: [undelete]
  outdated:
    refused: [delete-backup, downgrade, export-credentials, finish-rotation, pre-upgrade-check,
      reinstate, restore, resume-upgrade, unpin-backup, upgrade]
    runs: [recover]
    preview: [undelete]
maintenance:
  bootstrap: restore
  takeover-cleanup: none
  restore: restore
  stalled-restore: restore
  upgrade: upgrade
  ca-rotation: rotation
  ca-overlap: none
  ca-migration: none
  removal: membership
  join: membership
  restart: restart
  defrag: none
