"""The base classes that hide fields from a record's repr or its comparison."""

import importlib
import pathlib

import pytest

import records

SRC = pathlib.Path(records.__file__).parent


class Login(records.Redacted, records.PartlyCompared, frozen=True):
    REDACTED = ("password",)
    NOT_COMPARED = ("seen_at",)

    user: str
    password: str
    seen_at: float = 0.0


class OtherLogin(Login, frozen=True):
    pass


def test_repr_omits_redacted_fields():
    assert repr([Login("root", "secret")]) == "[Login(user='root', seen_at=0.0)]"


def test_ignored_field_changes_neither_equality_nor_hash():
    first, second = Login("root", "a", 1.0), Login("root", "a", 2.0)
    assert (first == second, first != second, len({first, second})) == (True, False, 1)


@pytest.mark.parametrize("other", [Login("root", "b"), OtherLogin("root", "a"), None])
def test_other_value_or_class_is_unequal(other):
    assert Login("root", "a") != other


def subclasses(base):
    for each in base.__subclasses__():
        yield each
        yield from subclasses(each)


@pytest.mark.parametrize(
    ("base", "names"), [(records.Redacted, "REDACTED"), (records.PartlyCompared, "NOT_COMPARED")]
)
def test_listed_names_are_fields(base, names):
    """A renamed field would otherwise put its secret back into the logs."""
    for path in SRC.rglob("*.py"):
        if f"records.{base.__name__}" in path.read_text():
            importlib.import_module(".".join(path.relative_to(SRC).with_suffix("").parts))
    found = list(subclasses(base))
    assert len(found) > 2
    for kind in found:
        assert set(getattr(kind, names)) <= set(kind.__struct_fields__), kind
