"""A charm with this charm's endpoints and no behaviour, for testing the relation classes."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

import ops
import pytest
from ops import testing

from relations.peer import goal_state

if TYPE_CHECKING:
    from collections.abc import Iterator

META = {
    "name": "etcd",
    "peers": {"cluster": {"interface": "etcd-cluster"}},
    "requires": {"certificates": {"interface": "tls-certificates"}},
    "provides": {"db": {"interface": "etcd"}, "cos-agent": {"interface": "cos_agent"}},
}


class Charm(ops.CharmBase):
    pass


class Juju:
    """Runs the hooks of one unit, and holds the result of `goal-state`."""

    def __init__(self) -> None:
        self.become(0)
        self.is_leader = False
        self.goals = {"etcd/0": "active"}
        self.unjoined: dict[str, dict[str, str]] = {}  # databags of units that have not joined
        self.out: testing.State | None = None

    def become(self, number: int) -> None:
        """Run later hooks as the unit with this number."""
        self.context = testing.Context(Charm, meta=META, app_name="etcd", unit_id=number)

    @contextlib.contextmanager
    def hook(self, state: testing.State) -> Iterator[Charm]:
        self.is_leader = state.leader
        with self.context(self.context.on.update_status(), state) as manager:
            yield manager.charm
            self.out = manager.run()

    def bag(self, relation: testing.RelationBase, kind: str = "local_unit_data") -> dict[str, Any]:
        assert self.out is not None
        found = dict(getattr(self.out.get_relation(relation.id), kind))
        for key in ("egress-subnets", "ingress-address", "private-address"):
            found.pop(key, None)
        return found


@pytest.fixture
def juju(monkeypatch: pytest.MonkeyPatch) -> Juju:
    fake = Juju()
    monkeypatch.setattr(goal_state, "goal_state", lambda: fake.goals)
    # A hook asks again if it takes long, as on a busy machine.
    monkeypatch.setattr(goal_state, "is_leader", lambda: fake.is_leader)
    monkeypatch.setattr(
        goal_state, "read_unjoined_databag", lambda _, unit: fake.unjoined.get(unit, {})
    )
    return fake
