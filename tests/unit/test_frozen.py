"""Our frozen dataclasses against the standard library's: each question gets the same answer."""

from __future__ import annotations

import copy
import dataclasses
import functools
import pickle
from typing import Any, ClassVar

import pytest

import frozen
from cluster.model import steps


def classes(decorate: Any) -> dict[str, Any]:
    @decorate
    class Empty:
        final: ClassVar[bool] = False

    @decorate
    class Key(Empty):
        name: str
        secret: str = dataclasses.field(default="hidden", repr=False)
        size: int = dataclasses.field(default=0, compare=False)

        def __post_init__(self) -> None:
            if not self.name:
                raise ValueError

        @functools.cached_property
        def loud(self) -> str:
            return self.name.upper()

    @decorate
    class Ring(Key):
        others: list[str] = dataclasses.field(default_factory=list)

        def __repr__(self) -> str:
            return "a ring"

    return {"Empty": Empty, "Key": Key, "Ring": Ring}


def answer(question: str, decorate: Any) -> str:
    try:
        return repr(eval(question, {**vars(dataclasses), "copy": copy, **classes(decorate)}))
    except (TypeError, ValueError, dataclasses.FrozenInstanceError) as error:
        return type(error).__name__


@pytest.mark.parametrize(
    "question",
    [
        "Empty(), Key('a'), Key(size=2, name='b'), Ring('c')",
        "astuple(Ring('a')), astuple(Key('a', 'b', 3)), astuple(Ring('a', others=['b']))",
        "Key()",
        "Key('')",
        "Ring('')",
        "Key('a', final=True)",
        "Key('a', 'b', 1, 2)",
        "Empty() == Empty(), Empty() == Key('a'), Key('a') == Ring('a'), Key('a') == 'a'",
        "Key('a') == Key('a', size=1), Key('a') == Key('a', 'b'), Key('a') != Key('b')",
        "len({Empty(), Empty(), Key('a'), Key('a', size=1), Key('b')})",
        "hash(Ring('a'))",
        "Ring('a').others is Ring('a').others",
        "setattr(Key('a'), 'name', 'b')",
        "setattr(Key('a'), 'other', 'b')",
        "delattr(Key('a'), 'name')",
        "(key := Key('a')).loud, key == Key('a'), replace(key, name='b').loud",
        "replace(Key('a'), name='')",
        "copy.deepcopy(Key('a')), Ring.__match_args__, Key.size",
    ],
)
def test_given_a_question_when_both_kinds_are_asked_then_they_answer_alike(question: str):
    standard = answer(question, dataclasses.dataclass(frozen=True))
    assert answer(question, frozen.dataclass) == standard


def test_given_a_record_when_pickled_then_it_comes_back():
    assert pickle.loads(pickle.dumps(steps.Wake(1.0))) == steps.Wake(1.0)


def test_given_an_option_that_is_not_taken_when_one_is_made_then_the_field_is_named():
    @frozen.dataclass
    class Odd:
        late: int = dataclasses.field(init=False)

    with pytest.raises(TypeError, match=r"Odd\.late needs dataclasses\.dataclass"):
        Odd()
