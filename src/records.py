"""Base classes for the two field options that `msgspec.Struct` lacks.

Records in `src/` are Structs rather than dataclasses. Creating a dataclass compiles its methods,
which takes about a millisecond, and a hook would do that for hundreds of classes.
"""

from __future__ import annotations

from typing import ClassVar

import msgspec


class Redacted(msgspec.Struct, frozen=True):
    """A record whose `repr` omits the fields in `REDACTED`, because they are secret or large."""

    REDACTED: ClassVar[tuple[str, ...]] = ()

    def __repr__(self) -> str:
        """Return the class name and the other fields."""
        names = (name for name in self.__struct_fields__ if name not in self.REDACTED)
        fields = ", ".join(f"{name}={getattr(self, name)!r}" for name in names)
        return f"{type(self).__name__}({fields})"


class PartlyCompared(msgspec.Struct, frozen=True):
    """A record whose equality and hash ignore the fields in `NOT_COMPARED`."""

    NOT_COMPARED: ClassVar[tuple[str, ...]] = ()

    def __eq__(self, other: object) -> bool:
        """Return whether `other` has the same class and the same compared fields."""
        if not isinstance(other, PartlyCompared) or type(other) is not type(self):
            return NotImplemented
        return self is other or self._compared() == other._compared()

    def __ne__(self, other: object) -> bool:
        """Return the opposite of `==`. The inherited method would compare all fields."""
        return not self == other

    def __hash__(self) -> int:
        """Return a hash of the compared fields."""
        return hash(tuple(self._compared()))

    def _compared(self) -> list[object]:
        ignored = self.NOT_COMPARED
        return [getattr(self, name) for name in self.__struct_fields__ if name not in ignored]
