"""Each step has a sentence for the log."""

from __future__ import annotations

from cluster.model import steps
from cluster.status import narration


def test_every_step_has_an_entry():
    kinds = {each for each in vars(steps).values() if steps.Step in getattr(each, "__mro__", ())}
    assert narration.SENTENCES.keys() == kinds - {steps.Step, steps._Publish}
