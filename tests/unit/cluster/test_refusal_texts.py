"""The text of every refusal by a role, an operation or the pause, and the commands in messages.

Read each text as an operator who has just typed that action. It must answer what they wanted, and
must not lead them to a step that cannot be undone.
"""

from __future__ import annotations

import ast
import collections
import pathlib
import re

import charm_context
import pytest
from ops import testing

from cluster.model.actions import ACTIONS
from cluster.model.mode import Mode, Operation, Stage
from cluster.modes import table

SOURCE = pathlib.Path(table.__file__).parents[2]
OWN_OPERATIONS = [each for each in Operation if each.value not in ("takeover", "promotion")]
PROMOTING = (Operation.PROMOTION, Operation.RESTORE)
SITUATIONS = {
    **{stage.value: (Mode(stage), None) for stage in Stage},
    **{f"during {each.value}": (Mode(operations=(each,)), Mode()) for each in OWN_OPERATIONS},
    **{
        f"after {name}": (Mode(done=(name,)), Mode())
        for name in ("take-over", "promote", "reinstate")
    },
    "after cancel-take-over": (
        Mode(Stage.BEFORE_TAKEOVER, done=("cancel-take-over",)),
        Mode(Stage.BEFORE_TAKEOVER),
    ),
    "while promotion restores": (Mode(Stage.PROMOTION, PROMOTING), Mode(Stage.PROMOTION)),
    "outdated": (Mode(outdated=True), None),
    "paused": (Mode(paused=True), Mode()),
    "paused during upgrade": (
        Mode(operations=(Operation.UPGRADE,), paused=True),
        Mode(paused=True),
    ),
}
"""Each mode, and a simpler mode whose refusals are not repeated for it."""
PREFIX = "Nothing was changed, because "
TEXTS = """
[no-cluster]
- alarm-disarm compact create-backup defrag downgrade export-credentials member-remove move-leader
  restart rotate-ca upgrade:
    db has no cluster yet. See `juju status`
- cancel-take-over finish-take-over:
    db is not taking over a cluster. Check the application's name
- promote:
    db is not a standby. Run this on the application that has the option standby-of
- reinstate:
    db has not been replaced by a standby. Run this on the primary that a promotion has stopped

[own-cluster]
- cancel-take-over:
    db is not taking over a cluster. Check the application's name
- promote:
    db is not a standby. Run this on the application that has the option standby-of
- reinstate:
    db has not been replaced by a standby. Run this on the primary that a promotion has stopped
- take-over:
    db already has a cluster or follows one. For a takeover, deploy a new application with the
    option take-over

[before-takeover]
- alarm-disarm compact create-backup defrag downgrade export-credentials member-remove move-leader
  pre-upgrade-check recover restart rotate-ca upgrade:
    db waits for a takeover, and has no member yet. Use the old cluster's own tools
- cancel-take-over finish-take-over:
    the takeover has not started, so the old cluster is untouched
- promote:
    db is not a standby. Run this on the application that has the option standby-of
- reinstate:
    db has not been replaced by a standby. Run this on the primary that a promotion has stopped
- restore:
    db waits for a takeover. Instead, restore a backup into a new application without the option
    take-over

[takeover]
- defrag:
    the charm does not manage the old members during a takeover. If this cannot wait, use `etcdctl
    defrag` on one member at a time
- downgrade export-credentials pre-upgrade-check rotate-ca upgrade:
    db shares its cluster with old members during a takeover. Try again when the takeover has ended
- promote:
    db is not a standby. Run this on the application that has the option standby-of
- recover:
    the charm cannot stop the old members during a takeover. To regain quorum, start the old
    members and the units' machines. If most are lost for good, stop the others, and restore a
    backup into a new application without the option take-over
- reinstate:
    db has not been replaced by a standby. Run this on the primary that a promotion has stopped
- restore:
    the charm cannot replace the old members' data during a takeover. To bring back deleted keys,
    use undelete. Otherwise restore a backup into a new application without the option take-over
- take-over:
    the takeover is already in progress. Follow it in `juju status`

[standby]
- alarm-disarm compact create-backup defrag export-credentials member-remove move-leader restart
  rotate-ca:
    db is a standby, and only its primary runs a cluster
- cancel-take-over finish-take-over:
    db is not taking over a cluster. Check the application's name
- downgrade upgrade:
    db is a standby, which switches to a new etcd release by itself
- recover restore:
    db is a standby, and only its primary runs a cluster. If the primary is lost, `juju run
    db/leader promote --wait=1h` previews a promotion
- reinstate:
    db has not been replaced by a standby. Run this on the primary that a promotion has stopped
- take-over:
    db already has a cluster or follows one. For a takeover, deploy a new application with the
    option take-over

[promotion]
- cancel-take-over finish-take-over:
    db is not taking over a cluster. Check the application's name
- create-backup downgrade export-credentials rotate-ca upgrade:
    db is being promoted. Try again when `juju status` shows that it serves clients
- open:
    db is being promoted, and its primary may still serve. The promotion lets clients in when that
    is safe. Follow it in `juju status`
- recover restore:
    db is being promoted, which restores its primary's newest data. Follow it in `juju status`
- reinstate:
    db has not been replaced by a standby. Run this on the primary that a promotion has stopped
- take-over:
    db already has a cluster or follows one. For a takeover, deploy a new application with the
    option take-over

[replaced]
- alarm-disarm compact create-backup defrag downgrade member-remove move-leader restart rotate-ca
  upgrade:
    db was replaced by its promoted standby, and runs no cluster
- cancel-take-over finish-take-over:
    db is not taking over a cluster. Check the application's name
- open recover restore:
    db was replaced by its promoted standby, and runs no cluster. If the promotion was a mistake,
    `juju run db/leader reinstate` previews the way back
- promote:
    db is the old primary. Its standby has already been promoted
- take-over:
    db already has a cluster or follows one. For a takeover, deploy a new application with the
    option take-over

[during bootstrap]
- downgrade export-credentials rotate-ca upgrade:
    the first start of the cluster is in progress. Try again when `juju status` shows that it has
    finished

[during restore]
- defrag downgrade rotate-ca upgrade:
    a restore or recovery is in progress. Try again when `juju status` shows that it has finished
- delete-backup:
    a restore or recovery is in progress, and may still need the backup. Try again when `juju
    status` shows that it has finished
- recover restore:
    a restore or recovery is already in progress. Follow it in `juju status`
- undelete:
    a restore or recovery is in progress, and may discard the restored keys. Try again when `juju
    status` shows that it has finished

[during stalled-restore]
- defrag downgrade rotate-ca upgrade:
    a restore or recovery has stalled. See `juju status`
- delete-backup:
    a restore or recovery has stalled, and may still need the backup. See `juju status`
- undelete:
    a restore or recovery has stalled, and may discard the restored keys. See `juju status`

[during upgrade]
- defrag rotate-ca:
    an upgrade or downgrade is in progress. Try again when `juju status` shows that it has finished
- downgrade upgrade:
    an upgrade or downgrade is already in progress. Follow it in `juju status`

[during ca-rotation]
- defrag downgrade upgrade:
    a CA rotation is in progress. Try again when `juju status` shows that it has finished

[during removal]
- defrag downgrade upgrade:
    the removal of a unit is in progress. Try again when `juju status` shows that it has finished

[during join]
- defrag downgrade upgrade:
    the join of a unit is in progress. Try again when `juju status` shows that it has finished

[during restart]
- defrag downgrade upgrade:
    a rolling restart is in progress. Try again when `juju status` shows that it has finished

[during defrag]
- downgrade upgrade:
    a defragmentation is in progress. Try again when `juju status` shows that it has finished

[after take-over]
- cancel-take-over:
    db has already taken over its cluster, and no old member is left to return to
- take-over:
    db has already taken over its cluster

[after promote]
- promote:
    db has already been promoted, and runs its own cluster

[after reinstate]
- reinstate:
    db has already been reinstated. See `juju status`

[after cancel-take-over]
- cancel-take-over finish-take-over:
    the takeover has already been cancelled

[while promotion restores]
- defrag:
    a promotion is in progress. Try again when `juju status` shows that it has finished
- delete-backup:
    a promotion is in progress, and may still need the backup. Try again when `juju status` shows
    that it has finished
- promote:
    db is already being promoted. Follow it in `juju status`
- undelete:
    a promotion is in progress, and may discard the restored keys. Try again when `juju status`
    shows that it has finished

[outdated]
- alarm-disarm cancel-take-over compact create-backup defrag delete-backup downgrade
  export-credentials finish-rotation finish-take-over member-remove move-leader open
  pre-upgrade-check promote reinstate restart restore resume-upgrade rotate-ca take-over undelete
  unpin-backup upgrade:
    Juju's records are older than etcd's data. `juju run db/leader recover` previews how to bring
    them up to date

[paused]
- downgrade restart rotate-ca upgrade:
    the charm is paused. To end the pause, run `juju config db paused=false`

[paused during upgrade]
- defrag:
    an upgrade or downgrade is in progress. It cannot finish until you run `juju config db
    paused=false`
"""


def list_refusals(situation):
    mode, simpler = SITUATIONS[situation]
    actions = collections.defaultdict(list)
    for action in sorted(ACTIONS):
        text = table.describe_refusal(action, mode, "db")
        if text and not (simpler and text == table.describe_refusal(action, simpler, "db")):
            assert text.startswith(PREFIX)
            actions[text.removeprefix(PREFIX)].append(action)
    return {" ".join(names): text for text, names in actions.items()}


def read_texts():
    """Return `TEXTS` as a map from each situation to the text of each group of actions."""
    found = collections.defaultdict(dict)
    for block in TEXTS.strip().split("\n\n"):
        heading, *entries = block.split("\n- ")
        for entry in entries:
            actions, text = " ".join(entry.split()).split(": ", 1)
            found[heading.strip("[]")][actions] = text
    return found


@pytest.mark.parametrize("situation", SITUATIONS)
def test_refusals_have_these_texts(situation):
    assert list_refusals(situation) == read_texts()[situation]


@pytest.mark.parametrize("stage", Stage)
def test_refusal_advises_only_a_preview_that_runs(stage):
    for operations in ((), *((each,) for each in Operation)):
        for action in sorted(ACTIONS):
            text = table.describe_refusal(action, Mode(stage, operations), "db")
            assert "finish-take-over" not in text
            for advised in re.findall(r"`juju run db/leader ([^`]+?)(?: --wait=1h)?`", text):
                assert "confirm" in charm_context.ACTIONS[advised]["params"]
                assert not table.describe_refusal(advised, Mode(stage), "db", preview=True)


def test_command_for_the_leader_drops_force(monkeypatch):
    charm_context.fake_three_units(monkeypatch)
    monkeypatch.setattr(table, "describe_refusal", lambda *_, **__: "")
    context, params = charm_context.context(), {"confirm": True, "force": True}
    with pytest.raises(testing.ActionFailed) as failed:
        context.run(context.on.action("promote", params=params), charm_context.state())
    assert failed.value.message.endswith("juju run etcd/leader promote confirm=true --wait=1h")


def find_files(words):
    """Return the source files that have these words in a string other than a docstring."""
    found = set()
    for path in SOURCE.rglob("*.py"):
        if words in (text := path.read_text()):
            nodes = list(ast.walk(ast.parse(text)))
            docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
            strings = (
                n.value for n in nodes if isinstance(n, ast.Constant) and n not in docstrings
            )
            if any(words in str(each) for each in strings):
                found.add(str(path.relative_to(SOURCE)))
    return found | {path.name for path in SOURCE.glob("cos/*.yaml") if words in path.read_text()}


@pytest.mark.parametrize("words", ["force=true", "skip-backup=true", "--destroy-storage"])
def test_no_message_overrides_a_safeguard(words):
    assert find_files(words) == set()


def test_only_the_preview_of_an_action_offers_its_confirmation():
    assert find_files("confirm=true") == {
        "values/juju_run.py",  # It only looks for the parameter.
        "commands/etcd_admin.py",  # It looks for the parameter in a preview.
        "commands/backups/undelete.py",
        "commands/members/upgrade.py",
        "commands/recovery/recover.py",
        "commands/roles/reinstate.py",
        "commands/roles/promote.py",
        "commands/roles/take_over.py",
        "commands/security/rotate_ca.py",
    }
