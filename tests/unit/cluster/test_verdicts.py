"""The verdict on every action in every mode, saved so that each change to one is deliberate.

`verdicts.yaml` has each role alone, and then what an operation, the pause or outdated records
change in that role. An action that it does not name runs.
"""

from __future__ import annotations

import collections
import pathlib

import charm_context
import pytest
import yaml

from cluster.analysis import conflicts
from cluster.model.mode import Mode, Operation, Stage
from cluster.modes import table

SAVED = yaml.safe_load(pathlib.Path(__file__).with_name("verdicts.yaml").read_text())
IMPLIED = {Stage.TAKEOVER: (Operation.TAKEOVER,), Stage.PROMOTION: (Operation.PROMOTION,)}
ONLY_IN = {
    Operation.TAKEOVER: (),
    Operation.PROMOTION: (),
    Operation.TAKEOVER_CLEANUP: (Stage.OWN_CLUSTER, Stage.REPLACED),
    Operation.STALLED_RESTORE: (Stage.OWN_CLUSTER, Stage.PROMOTION, Stage.REPLACED),
}


def judge(action, mode):
    if not table.describe_refusal(action, mode, "db"):
        return "aborts it" if table.describe_warning(action, mode, "db") else "runs"
    if not table.describe_refusal(action, mode, "db", preview=True):
        return "preview"
    return "refused" if table.describe_refusal(action, mode, "db", full=True) else "if full"


def list_differences(mode, simpler=None):
    found = collections.defaultdict(list)
    for action in sorted([*charm_context.ACTIONS, "open"]):
        if (verdict := judge(action, mode)) != (judge(action, simpler) if simpler else "runs"):
            found[verdict].append(action)
    return dict(found)


def list_verdicts(stage):
    alone = Mode(stage, IMPLIED.get(stage, ()))
    possible = [each for each in Operation if stage in ONLY_IN.get(each, Stage)]
    modes = {each.value: Mode(stage, (*alone.operations, each)) for each in possible}
    modes["paused"] = Mode(stage, alone.operations, paused=True)
    modes["outdated"] = Mode(stage, alone.operations, outdated=True)
    found = {name: list_differences(mode, alone) for name, mode in modes.items()}
    return {"alone": list_differences(alone)} | {k: v for k, v in found.items() if v}


def list_holds():
    operations = [each for each in Operation if Stage.OWN_CLUSTER in ONLY_IN.get(each, Stage)]
    return {
        each.value: conflicts.current_hold(Mode(operations=(each,))).value for each in operations
    }


@pytest.mark.parametrize("stage", Stage)
def test_actions_have_the_saved_verdicts(stage):
    assert list_verdicts(stage) == SAVED[stage.value]


def test_maintenance_has_the_saved_holds():
    assert list_holds() == SAVED["maintenance"]
