"""What happens to a cluster over the years: a pause, an outage, and changes of leader."""

from __future__ import annotations

from simulation.long_term.world import START, YEAR, Participant


class _Period(Participant):
    """Something that lasts from one age of the cluster to another, in years."""

    def __init__(self, start: float, end: float):
        self._start, self._end = START + start * YEAR, START + end * YEAR

    def dates(self) -> tuple[float, float]:
        return self._start, self._end

    @property
    def _active(self) -> bool:
        return self._start <= self.world.now < self._end


class Pause(_Period):
    """The option `paused`. It ends early if an announcement asks for that."""

    def act(self) -> None:
        self.app.options["paused"] = self._active

    def obey(self, announcement: str) -> None:
        if "paused=false" in announcement:
            self._end = self.world.now
            self.act()


class Outage(_Period):
    """The machine of the last unit is off."""

    def act(self) -> None:
        member = self.app.members[-1]
        was_on, member.on = member.on, not self._active
        if not self.app.leader.on:
            self.app.leader = self.app.running[0]
        if member.on and not was_on:
            member.start()  # with the files that it had
            self.world.settle(checked=False)  # Clients fail over until it has caught up.


class Elections(Participant):
    """Juju's leadership moves now and then."""

    def act(self) -> None:
        if self.world.random.random() < 0.1:
            self.app.leader = self.world.random.choice(self.app.running)
