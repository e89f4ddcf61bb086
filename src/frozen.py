"""Frozen dataclasses that cost nothing until one is made.

`dataclasses.dataclass(frozen=True)` compiles six methods for each class at its import: for ours
that is a quarter of a hook. Here all classes share five of them, and `__init__` is compiled at its
first call. They are dataclasses all the same: `field`, `fields`, `replace` and `match` work.
"""

from __future__ import annotations

import dataclasses
import functools
import operator
from typing import TYPE_CHECKING, Any, NoReturn, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

    from typing_extensions import dataclass_transform
else:

    def dataclass_transform(**_):
        """What tells a type checker of a dataclass; Python 3.10 lacks it."""
        return lambda decorator: decorator


_Record = TypeVar("_Record")


@dataclass_transform(frozen_default=True, field_specifiers=(dataclasses.field,))
def dataclass(kind: type[_Record]) -> type[_Record]:
    """Decorate a class as `dataclasses.dataclass(frozen=True)` does.

    Of a field's options it takes `default`, `default_factory`, `repr` and `compare`.
    """

    def first(self: _Record, /, *values: Any, **named: Any) -> None:
        kind.__init__ = _initializer(kind)
        kind.__init__(self, *values, **named)

    for name, method in {"__init__": first, **_SHARED}.items():
        if name not in vars(kind):
            setattr(kind, name, method)
    return dataclasses.dataclass(init=False, repr=False, eq=False)(kind)


def _initializer(kind: type[Any]) -> Callable[..., None]:
    """Compile `__init__`, which sets all fields at once.

    Raises:
        TypeError: a field has an option that is not taken.
    """
    scope: dict[str, Any] = {"_set": object.__setattr__}
    parameters, values = ["self"], list[str]()
    for field in dataclasses.fields(kind):
        name, default = field.name, f"_default_{field.name}"
        if not field.init or field.kw_only or field.hash is not None:
            raise TypeError(f"{kind.__name__}.{name} needs dataclasses.dataclass")
        made = field.default_factory is not dataclasses.MISSING
        scope[default] = field.default_factory if made else field.default
        parameters.append(name if scope[default] is dataclasses.MISSING else f"{name}={default}")
        value = f"{default}() if {name} is {default} else {name}" if made else name
        values.append(f"{name!r}: {value}")
    body = f"_set(self, '__dict__', {{{', '.join(values)}}})"
    after = "self.__post_init__()" if hasattr(kind, "__post_init__") else ""
    exec(f"def __init__({', '.join(parameters)}): {body}; {after}", scope)  # noqa: S102
    scope["__init__"].__qualname__ = f"{kind.__qualname__}.__init__"
    return scope["__init__"]


@functools.cache
def _compared(kind: type[Any]) -> Callable[[Any], object]:
    """What reads the values that tell two of a class apart."""
    names = [field.name for field in dataclasses.fields(kind) if field.compare]
    return operator.attrgetter(*names or ["__class__.__name__"])


def _equal(self: object, other: object) -> bool:
    if type(self) is not type(other):
        return NotImplemented
    values = _compared(type(self))
    return self is other or values(self) == values(other)


def _hash(self: object) -> int:
    return hash(_compared(type(self))(self))


def _repr(self: Any) -> str:
    names = (field.name for field in dataclasses.fields(self) if field.repr)
    values = ", ".join(f"{name}={getattr(self, name)!r}" for name in names)
    return f"{self.__class__.__qualname__}({values})"


def _refuse(_self: object, name: str, *_: object) -> NoReturn:
    raise dataclasses.FrozenInstanceError(f"cannot change field {name!r}")


_SHARED = {
    "__eq__": _equal,
    "__hash__": _hash,
    "__repr__": _repr,
    "__setattr__": _refuse,
    "__delattr__": _refuse,
}
