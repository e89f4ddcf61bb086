"""The mode follows from stored facts, and everything that runs declares its modes."""

from __future__ import annotations

import pathlib
import re

import pytest

from cluster import pause, plan
from cluster.model import mode
from cluster.model.generation import Generation, Source, SourceDetail
from cluster.model.mode import Mode, Stage
from cluster.model.role_record import Order, Promotion, RoleRecord
from cluster.modes import promotion, table
from etcd.datadir.stamp import FENCE_FILE
from relations.peer import schema
from simulation.membership import mixed, mode_bugs
from support.any_record import replace

SOURCE = pathlib.Path(plan.__file__).parents[1]
STARTING = Generation(1, "t", Source.BACKUP, ())
SERVING = replace(STARTING, confirmed=True)
RESTORING = Generation(2, "u", Source.BACKUP, (), SourceDetail(previous_token="t"))
STANDBY = RoleRecord(primary="folder")


def derive(record, generation=None, proposal=None, reported=(), wanted=Stage.NO_CLUSTER):
    others = {"paused": False, "reported": reported, "wanted": wanted}
    return mode.derive(record, generation, proposal, None, **others)


@pytest.mark.parametrize("wanted", [Stage.NO_CLUSTER, Stage.STANDBY, Stage.BEFORE_TAKEOVER])
def test_options_choose_only_the_first_role(wanted):
    for facts, expected in (
        ((RoleRecord(),), wanted),
        ((RoleRecord(), SERVING), Stage.OWN_CLUSTER),
        ((STANDBY,), Stage.STANDBY),
        ((STANDBY, None, STARTING), Stage.PROMOTION),
        ((STANDBY, STARTING), Stage.PROMOTION),
        ((STANDBY, SERVING), Stage.OWN_CLUSTER),
        ((STANDBY, RESTORING), Stage.OWN_CLUSTER),
        ((STANDBY.replace("a"), SERVING), Stage.REPLACED),
    ):
        assert derive(*facts, wanted=wanted).stage is expected, facts


def test_reinstate_overrules_only_the_known_orders():
    record = RoleRecord().replace("a").reinstate(["a"])
    assert derive(record, SERVING, reported=["a", ""]) == Mode(done=("reinstate",))
    assert derive(record, SERVING, reported=["a", "b"]) == Mode(Stage.REPLACED, orders=("b",))


def test_released_fence_file_names_its_order():
    text = '{"at": "2026-12-29T07:31:02Z", "number": 1, "where": "standby b in model m"}'
    fence = FENCE_FILE.format.decode(text.encode())
    assert fence.order == promotion.label(Order("b", "m", 1798529462.0))


def test_stored_role_record_is_read():
    order = '{"application": "b", "at": 1.0, "author": "x", "model": "m", "revision": 7}'
    text = (
        '{"dismissed": ["d"], "folders": ["f"], "primary": "p", "replaced_by": "r", '
        f'"promotion": {{"order": {order}, "overrides": null, "required": true}}}}'
    )
    begun = Promotion(Order("b", "m", 1.0, 7, "x"), required=True)
    assert schema.ROLE.read_json(text) == RoleRecord("p", begun, ("f",), "r", ("d",))


def test_every_withheld_rule_has_words_for_the_status():
    assert {rule for rule, _, row in plan.RULES if row.paused is table.WAITS} == pause.WOULD.keys()


def test_every_phase_is_declared_and_every_row_is_used():
    sources = "".join(path.read_text() for path in SOURCE.glob("hook/**/*.py"))
    used = re.findall(r'\.runs\("(\w+)', sources)
    assert set(used) == table.PHASES.keys()


def test_every_keeper_task_is_declared():
    text = (SOURCE / "keeper/service.py").read_text()
    assert set(re.findall(r'(?: |Task)\(\s*"([a-z-]+)"', text)) == table.TASKS.keys()


def test_mixed_histories_pass():
    seeds = (
        *range(100),
        20965,  # A second `promote` fails while the first stalls.
        30882,  # A unit leaves an unconfirmed restore that has no quorum.
        51585,  # A keeper finds an order after Juju has lost the generation record.
    )
    assert {seed: why for seed in seeds if (why := mixed.play(seed))} == {}


@pytest.mark.slow
@pytest.mark.parametrize("name", mode_bugs.BUGS)
def test_mixed_histories_catch_a_fault(name):
    with mode_bugs.BUGS[name]():
        seed = next(seed for seed in range(5000) if mixed.play(seed))
    assert mixed.play(seed) == ""
