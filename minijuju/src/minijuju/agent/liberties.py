"""The awkward mode, in which an agent takes the liberties of `behaviour.LIBERTIES`.

The mode is on while the model option `minijuju-awkward` holds a seed. Each time that a unit could
take a liberty is an occasion. The choice depends only on the seed, the unit's name, the liberty,
its subject, and the number of the occasion. So other units and other subjects do not disturb it.

A hook is made late as in Juju, where the agent's copy of the controller's state is out of date:
`hide_news` removes a change from the state that the resolver sees. The agent goes on with other
hooks and with actions, and these read the old databags from its cache.
"""

import dataclasses
import random
lazy from collections.abc import Iterator

from minijuju.model import behaviour, records
from minijuju.model.rules import lifecycle, relations, resolver
lazy from minijuju.agent import protocols

LOG_MODULE = "minijuju.awkward"
"""The module under which `debug-log` shows each liberty that was taken."""


class Chooser:
    """Decides which liberties one agent takes. Without a seed, it takes none."""

    def __init__(self, owner: protocols.UnitAgent) -> None:
        self._agent = owner
        self._hidden_until: dict[tuple[behaviour.Liberty, str], float] = {}
        """For each liberty and subject with undelivered news, when the agent may see the news."""

    @property
    def _seed(self) -> str:
        return str(self._agent.state.model.config.get(behaviour.AWKWARD_OPTION, ""))

    def choose(self, liberty: behaviour.Liberty, subject: str = "") -> float | None:
        """Count an occasion. If the liberty is taken, log that and return its delay in seconds."""
        if not self._seed:
            return None
        key = f"{liberty.name} {subject}".strip()
        with self._agent.store.transaction(quiet=True):
            occasions = self._agent.unit.state.occasions
            number = occasions[key] = occasions.get(key, 0) + 1
        dice = random.Random(f"{self._seed} {self._agent.unit_name} {key} {number}")
        if dice.random() >= liberty.chance:
            return None
        seconds = dice.uniform(*liberty.seconds)
        delay = f" for {seconds:.1f} s" if seconds else ""
        message = f"{key}{delay} (seed {self._seed}, occasion {number})"
        self._agent.services.log("INFO", LOG_MODULE, message)
        return seconds

    def takes(self, liberty: behaviour.Liberty, subject: str = "") -> bool:
        """Count an occasion for a liberty without a delay, and return whether it is taken."""
        return self.choose(liberty, subject) is not None

    def hide_news(
        self, remote: resolver.Remote, now: float
    ) -> tuple[resolver.Remote, float | None]:
        """Return `remote` without the changes that are late, and when the first of these is due.

        An occasion lasts until the agent has delivered all news of its subject. So a change is
        never later than the longest delay, however many other changes follow it.
        """
        local = self._agent.unit.state
        if not self._seed or not local.started or remote.dying:
            return remote, None
        before, self._hidden_until = self._hidden_until, {}
        timely = remote
        for liberty, subject, relation_id in _news(local, remote):
            until = before.get((liberty, subject))
            if until is None:
                until = now + (self.choose(liberty, subject) or 0.0)
            self._hidden_until[liberty, subject] = until
            if until > now:
                timely = _hide(local, timely, liberty, relation_id)
        return timely, min((at for at in self._hidden_until.values() if at > now), default=None)

    def drops_relation(self, hook: records.Hook) -> bool:
        """Return whether a hook's dying relation was just deleted, so that the hook is lost."""
        if not self._seed or hook.kind not in ("relation-departed", "relation-broken"):
            return False
        state = self._agent.state
        with state.store.transaction():
            relation = state.relations.get(hook.relation)
            if (
                relation is None
                or relation.life == records.ALIVE
                or self._agent.unit.state.hook is not None
                or not (
                    state.behaviour.drops_relations and relations.crosses_models(state, relation)
                )
                or not self.takes(behaviour.MISSING_BROKEN, hook.name)
            ):
                return False
            relations.drop(state, relation, departed=False)
            lifecycle.remove_finished_applications(state)
        return True


def _news(
    local: records.AgentState, remote: resolver.Remote
) -> Iterator[tuple[behaviour.Liberty, str, int | None]]:
    """Yield a liberty, its subject and its relation's ID for each change that could be late."""
    if local.config_hash != remote.config_hash:
        yield behaviour.LATE_CONFIG, "", None
    if any(hook.name == "secret-changed" for hook in remote.secrets):
        yield behaviour.LATE_SECRET, "", None
    for relation in remote.relations.values():
        delivered = local.relations.get(relation.id)
        if delivered is None or not relation.alive:
            continue
        seen, members = delivered.members, relation.members
        joined = members.keys() - seen.keys()
        changed = any(members[unit] != seen[unit] for unit in members.keys() & seen.keys())
        departed = relation.runs_departed and seen.keys() - members.keys()
        subject = f"{relation.endpoint}:{relation.id}"
        if joined or changed or departed or relation.app_version != delivered.app_version:
            yield behaviour.LATE_RELATION, subject, relation.id
        if remote.leader and relation.peer and joined:
            yield behaviour.BUSY_LEADER_JOINED, subject, relation.id
        if remote.leader and relation.peer and changed:
            yield behaviour.BUSY_LEADER_CHANGED, subject, relation.id


def _hide(
    local: records.AgentState,
    remote: resolver.Remote,
    liberty: behaviour.Liberty,
    relation_id: int | None,
) -> resolver.Remote:
    """Return `remote` with the part that a liberty delays as the agent last delivered it."""
    if liberty is behaviour.LATE_CONFIG:
        return dataclasses.replace(remote, config_hash=local.config_hash)
    if liberty is behaviour.LATE_SECRET:
        others = [hook for hook in remote.secrets if hook.name != "secret-changed"]
        return dataclasses.replace(remote, secrets=others)
    assert relation_id is not None
    relation, delivered = remote.relations[relation_id], local.relations[relation_id]
    if liberty is behaviour.LATE_RELATION:
        old = dataclasses.replace(
            relation, members=dict(delivered.members), app_version=delivered.app_version
        )
    else:  # A busy leader still runs `departed`, and `changed` for the application.
        staying = {u: seen for u, seen in delivered.members.items() if u in relation.members}
        old = dataclasses.replace(relation, members=staying)
    return dataclasses.replace(remote, relations={**remote.relations, relation_id: old})
