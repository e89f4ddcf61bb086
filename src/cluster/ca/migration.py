"""When members may show a certificate of another authority: once whoever verifies them knows it.

Etcd reads its certificate at every handshake, so a change costs no restart, but a client that does
not know the new authority is refused from then on. So every move has the same stages, and the
leader notes for each authority how far it is:

1. The new certificate is held back. Every unit publishes its authority beside those of before, and
   tells that it has.
2. Every unit has. The applications that were told get the time to run their hooks; people who were
   handed a client certificate with the old authorities get `authority-overlap`.
3. Clients have learnt it: members show the new certificate.
4. Nobody shows the old one. Its authority stays published for `authority-overlap`, and goes.

The cluster's own authority is in every bundle at any time: a member may always show a certificate
of that one, which is what it does where the one that it has ends before stage 3.
"""

from __future__ import annotations

import dataclasses
import time
from typing import TYPE_CHECKING, Protocol

from cluster.model.overlap import Overlap

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping


LEARN = 60.0
"""Seconds that applications have to read an authority, once every unit has published it."""
SILENT = 300.0
"""Seconds after which a unit that has not published an authority may be passed over."""
MARGIN = 3600.0
"""Seconds before a certificate's end, at most, at which the next one cannot wait any longer."""
MOST = 32
"""Authorities that are noted at a time."""


class Dated(Protocol):
    """A certificate's time, Unix seconds."""

    @property
    def not_before(self) -> float:
        """When it begins."""
        ...

    @property
    def usable_until(self) -> float:
        """When clients refuse it."""
        ...


@dataclasses.dataclass(frozen=True)
class Authority:
    """One that is not the cluster's own; times are the leader's, in Unix seconds.

    Attributes:
        pem: its certificate.
        begun: when the leader first heard of it.
        everywhere: since when every unit publishes it, 0 before.
        learnt: clients know it: members may show what it signed.
        idle: since when nobody needs it, 0 while somebody does.
    """

    pem: str
    begun: int
    everywhere: int = 0
    learnt: bool = False
    idle: int = 0


@dataclasses.dataclass(frozen=True)
class Unit:
    """One unit that clients can read a bundle from, or soon will.

    Attributes:
        name: `etcd/0`.
        believes: SHA-256 of each authority in the bundle that it publishes.
        shows: the same of each above the certificate that it serves with, but our own.
    """

    name: str
    believes: frozenset[str] = frozenset()
    shows: frozenset[str] = frozenset()


@dataclasses.dataclass(frozen=True)
class Scene:
    """What a move depends on.

    Attributes:
        units: those that Juju keeps and that have told anything.
        applications: there are some that were told what to believe.
        people: when client certificates were handed out that still are believed, Unix seconds.
        overlap: the operator's word.
        now: Unix seconds.
    """

    units: tuple[Unit, ...]
    applications: bool
    people: tuple[float, ...]
    overlap: Overlap
    now: float


def review(
    known: Mapping[str, Authority], needed: Mapping[str, str], scene: Scene
) -> dict[str, Authority]:
    """Leader: how far each authority is now.

    Args:
        known: as noted before, by SHA-256.
        needed: PEM of each that signed what a unit shows or was answered with, by SHA-256.
        scene: see there.
    """
    found: dict[str, Authority] = {}
    for mark in (*needed, *(each for each in known if each not in needed)):
        begun = known.get(mark) or Authority(needed[mark], int(scene.now))
        now = _moved_on(mark, begun, needed, scene)
        if now is not None and len(found) < MOST:
            found[mark] = now
    return found


def _moved_on(
    mark: str, before: Authority, needed: Collection[str], scene: Scene
) -> Authority | None:
    """The same authority a look later, None when nothing is left to keep it for."""
    now = int(scene.now)
    # What members show has nothing to wait for: they did so from the founding on.
    known = before.learnt or any(mark in unit.shows for unit in scene.units)
    idle = 0 if mark in needed else min(before.idle or now, now)
    if idle and (not known or scene.overlap.is_over(idle, now)):
        return None
    everywhere = min(before.everywhere, now)  # another leader's clock may be ahead
    if not everywhere and not silent(mark, scene):
        everywhere = now
    elif not everywhere and scene.overlap.ended >= before.begun + SILENT:
        everywhere = min(int(scene.overlap.ended), now)
    learnt = known or bool(everywhere and now >= _learnt_at(everywhere, scene))
    return dataclasses.replace(before, everywhere=everywhere, learnt=learnt, idle=idle)


def silent(mark: str, scene: Scene) -> list[str]:
    """The units that do not publish this authority yet."""
    return [unit.name for unit in scene.units if mark not in unit.believes]


def _handed_before(everywhere: float, scene: Scene) -> int:
    """How many people may have a bundle without an authority that is published since then."""
    return sum(made <= everywhere for made in scene.people)


def _learnt_at(everywhere: int, scene: Scene) -> float:
    """When clients know an authority that every unit publishes since then; Unix seconds."""
    if everywhere <= scene.overlap.ended:
        return everywhere
    learns = LEARN if scene.applications else 0.0
    if _handed_before(everywhere, scene):
        learns = max(learns, scene.overlap.lasts)
    return everywhere + learns


def next_look(known: Mapping[str, Authority], scene: Scene) -> float | None:
    """Seconds until time alone moves an authority on, None while only news does."""
    due = [
        _learnt_at(a.everywhere, scene) for a in known.values() if a.everywhere and not a.learnt
    ]
    due += [a.idle + scene.overlap.lasts for a in known.values() if a.idle]
    return max(min(due) - scene.now, 0.0) + 1.0 if due else None


def may_show(
    root: str,
    shown: Collection[str] | None,
    known: Mapping[str, Authority],
    units: Collection[Unit],
    *,
    founded: bool,
) -> bool:
    """Whether a unit may show a certificate whose chain ends at `root`, SHA-256.

    Args:
        root: see above.
        shown: the authorities above the certificate that it shows now, None where it has none.
        known: what the leader noted.
        units: see `Scene`.
        founded: there is a cluster that may have clients.
    """
    if not founded or (root in known and known[root].learnt):
        return True
    if shown is None:  # a unit that joins a cluster which shows them already
        return any(root in unit.shows for unit in units)
    return root in shown


def resting(names: Collection[str], until: float, leader: str) -> str:
    """That authorities stay published which nobody needs.

    Args:
        names: theirs.
        until: when the last one goes, Unix seconds.
        leader: how `juju run` names the leader.
    """
    moment = time.strftime("%Y-%m-%d %H:%M", time.gmtime(until))
    return (
        f"clients are told to believe {', '.join(sorted(names))} until {moment} UTC, though no"
        f" member needs it: `juju run {leader} finish-rotation` ends that"
    )


def ends(facts: Dated, now: float) -> bool:
    """Whether a certificate is to be replaced by any that clients believe; `now` Unix seconds."""
    return now >= ends_at(facts)


def ends_at(facts: Dated) -> float:
    """From when on it is, in Unix seconds."""
    margin = min(MARGIN, (facts.usable_until - facts.not_before) / 10)
    return facts.usable_until - margin


def sentence(root: str, known: Mapping[str, Authority], scene: Scene, leader: str) -> str:
    """What a certificate is held back for, and what ends it.

    Args:
        root: SHA-256 of the authority that its chain ends at.
        known: what the leader noted.
        scene: see there.
        leader: how `juju run` names the leader.
    """
    begun = "Etcd shows the new certificate once"
    finish = f"`juju run {leader} finish-rotation`"
    noted = known.get(root)
    if noted is None:
        return f"{begun} the leader has noted its authority"
    if not noted.everywhere:
        waits = silent(root, scene)
        told = f"{begun} {', '.join(waits) or 'the leader'} has published its authority"
        late = waits and scene.now >= noted.begun + SILENT
        return f"{told}: {finish} passes over units that are gone" if late else told
    count = _handed_before(noted.everywhere, scene)
    if not count or noted.everywhere <= scene.overlap.ended:
        return f"{begun} applications had a minute to learn its authority"
    return (
        f"{begun} {count} handed out client certificate{'s' if count > 1 else ''} had"
        f" authority-overlap to be replaced: give people new ones with"
        f" `juju run {leader} generate-client-certificates`, then run {finish}"
    )
