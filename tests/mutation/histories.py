"""Tries mutants on the histories of backups that `make test` plays."""

from typing import TYPE_CHECKING

from mutation import mutants
from mutation.mutants import Mutant
from simulation.backups import history, seams

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Sequence

_CPU_LIMIT = 5.0  # seconds after which a history counts as hung


def catch(tried: Sequence[Mutant]) -> dict[Mutant, str]:
    """Return a seed and its violation, for each mutant that causes one."""
    caught: dict[Mutant, str] = {}
    with seams.installed() as root:
        for seed in history.SHORT_RUN:
            with mutants.watch(each for each in tried if each not in caught) as affected:
                if violation := history.play(root, seed):
                    raise SystemExit(f"Seed {seed} fails without a mutant: {violation}")
            for each in affected:
                with mutants.applied(each):
                    if violation := _play(root, seed):
                        caught[each] = f"seed {seed}: {violation[:100]}"
    return caught


def _play(root: pathlib.Path, seed: int) -> str:
    try:
        with mutants.time_limit(_CPU_LIMIT):
            return history.play(root, seed)
    except mutants.HangError:
        return "the code hangs"
