"""The clock, and an operator who acts on each announcement as late as the charm allows."""

from __future__ import annotations

import os
import random
import re
import time
from typing import TYPE_CHECKING

from backup import keeper_files
from keeper import metrics
from simulation.long_term.application import Application
from support import keeper_config

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterable

    import pytest

DAY, YEAR = 86400, 365 * 86400
START = 1_800_000_000.0
SEED = int(os.environ.get("SEED") or "1", 36)
PROMISE = 30 * DAY
_ALERT = re.compile(r'^etcd_charm_deadline_days\{subject="(.*)",remedy="(.*)"\}', re.MULTILINE)


class Participant:
    """Something that lives alongside the cluster. Override the methods that you need."""

    def join(self, world: World) -> None:
        """Set up. The cluster is running."""
        self.world, self.app = world, world.primary

    def dates(self) -> Iterable[float]:
        """Return the Unix times that the clock must not skip."""
        return ()

    def act(self) -> None:
        """Do whatever is due. This is called once after each step of the clock."""

    def react(self) -> None:
        """Handle relation data. This is called after each round of hooks."""

    def obey(self, announcement: str) -> None:
        """Do what an announcement asks for, if it concerns this participant."""

    def check(self) -> None:
        """Raise AssertionError if this participant does not work now."""


class World:
    """Applications and participants on one clock.

    Attributes:
        applications: those whose hooks run. A participant may add another.
        obeyed: each announcement that the operator has acted on.
    """

    def __init__(self, folder: pathlib.Path, patch: pytest.MonkeyPatch, seed: int, units: int):
        self.folder, self.patch, self.seed = folder, patch, seed
        self.random = random.Random(seed)
        self.now = START
        patch.setattr(time, "time", lambda: self.now)
        patch.setattr(os, "fsync", lambda _: None)
        self.primary = Application("etcd", units, folder)
        self.applications = [self.primary]
        self.participants: list[Participant] = []
        self.obeyed: list[str] = []
        self._announced: dict[str, float] = {}
        self._seen: dict[str, str] = {}
        self.settle(checked=False)

    def add(self, *participants: Participant) -> None:
        for each in participants:
            each.join(self)
            self.participants.append(each)
            self.settle(checked=False)

    def run(self, years: float, longest_step: float = 85) -> None:
        """Run until the cluster has this age, in random steps of up to `longest_step` days."""
        end = START + years * YEAR
        while self.now < end:
            step = self.random.uniform(0.5, 1) * longest_step * DAY
            self.now = min(end, self.now + step, *(at for at in self._dates() if at > self.now))
            self.check()  # Nothing may have expired since the last hooks.
            for each in self.participants:
                each.act()
            for text, since in self._announced.items():
                assert self.now < since + 2 * PROMISE, f"still announced: {text}"
                if self.now >= since + PROMISE:
                    self.obeyed.append(text)
                    for each in self.participants:
                        each.obey(text)
            self.settle()
            self._announced = {t: self._announced.get(t, self.now) for t in self.announcements()}

    def settle(self, *, checked: bool = True) -> None:
        """Run hooks until nothing changes. Check every participant after each round."""
        for _ in range(60):
            before = [app.shared_state() for app in self.applications]
            for app in self.applications:
                app.wake = False
                for member in app.running:
                    # A peer event gets the same quick checks as update-status.
                    outside = repr([app.options, *((r.id, r.remote_unit) for r in app.relations)])
                    app.run_hook(member, periodic=self._seen.get(member.unit) == outside)
                    self._seen[member.unit] = outside
            for each in self.participants:
                each.react()
            if checked:
                self.check()
            same = before == [app.shared_state() for app in self.applications]
            if same and not any(app.wake for app in self.applications):
                return
            self.now += 61
        raise AssertionError(f"the hooks never end: {self.primary.leader.status}")

    def check(self) -> None:
        try:
            for each in (*self.applications, *self.participants):
                each.check()
        except AssertionError as error:
            when = f"year {(self.now - START) / YEAR:.2f} of seed {self.seed}"
            raise type(error)(f"{type(each).__name__} in {when}: {error}") from error

    def announcements(self) -> list[str]:
        """Return the text of each alert. Each must also be an advisory of its unit."""
        found: list[str] = []
        for member in (member for app in self.applications for member in app.running):
            stored = keeper_files.SECRETS.inside(member.folder).read().deadlines
            page = metrics.render(None, keeper_config.status(), None, self.now, deadlines=stored)
            alerts = [(subject, fix.replace('\\"', '"')) for subject, fix in _ALERT.findall(page)]
            for subject, fix in alerts:
                assert any(subject in each and fix in each for each in member.advisories)
                assert "`juju " in fix
            found += map(": ".join, alerts)
        return found

    def _dates(self) -> Iterable[float]:
        """Yield the dates to visit. Real hooks run hourly, so they miss no announcement."""
        yield from (since + PROMISE for since in self._announced.values())
        for each in self.participants:
            yield from each.dates()
        for member in (member for app in self.applications for member in app.running):
            for each in keeper_files.SECRETS.inside(member.folder).read().deadlines:
                yield from (each.at - each.notice + 3600, each.at - 1800)
