"""Declare, read and write the files in which the charm and the keeper keep state.

Each file is declared once, as a `StateFile` constant in the module that owns it.
`docs/contributing/state-files.md` is generated from those declarations, and says what each holds.

A refreshed charm reads what its predecessor wrote, so a new path or format needs a step in
`hook.migration`.
"""

from __future__ import annotations

import enum
import json
import os
import pathlib
from collections.abc import Callable
from typing import TYPE_CHECKING

import msgspec

import errors
from machine import files

if TYPE_CHECKING:
    from machine.codec import Codec


CONFIG_DIR = pathlib.Path("/etc/etcd")
CHARM_DIR = pathlib.Path("/var/lib/etcd-charm")
KEEPER_DIR = pathlib.Path("/var/lib/etcd-keeper")
DATA_DIR = pathlib.Path("/var/lib/etcd")
"""The usual data root. Juju storage moves it, so place its files with `StateFile.inside`."""


class Durability(enum.Enum):
    """How a file is written."""

    SYNCED = "synced"
    """Replaced atomically and flushed, unless it already has the content."""
    ATOMIC = "atomic"
    """Replaced atomically, but not flushed, which would slow etcd's disk."""
    IN_PLACE = "in place"
    """Overwritten, so a reader may see it half written. This needs no room for a second copy."""


class Format[ValueT](msgspec.Struct, frozen=True):
    """Converts between a value and a file's bytes. `decode` raises ValueError for damaged ones."""

    name: str
    decode: Callable[[bytes], ValueT]
    encode: Callable[[ValueT], bytes]


def text[ValueT](
    parse: Callable[[str], ValueT], render: Callable[[ValueT], str], name: str = "text"
) -> Format[ValueT]:
    """Return a format of UTF-8 text."""
    return Format(name, lambda data: parse(data.decode()), lambda value: render(value).encode())


def json_text[ValueT](
    parse: Callable[[str], ValueT], render: Callable[[ValueT], str]
) -> Format[ValueT]:
    """Return the format of a value that has its own functions to parse and render JSON."""
    return text(parse, render, "JSON")


def record[RecordT: msgspec.Struct](
    codec: Codec[RecordT], indent: int | None = None
) -> Format[RecordT]:
    """Return the format of a stored record."""
    return json_text(codec.read_json, lambda value: codec.to_json(value, indent))


def json_value[ValueT](kind: type[ValueT]) -> Format[ValueT]:
    """Return the format of plain JSON of a given type, such as `list[float]`."""
    return json_text(lambda stored: msgspec.convert(json.loads(stored), kind), json.dumps)


TEXT = text(str, str)
FLAG = text(str, str, "flag")
"""The format of a file that matters only by existing."""
BYTES = Format[bytes]("binary", bytes, bytes)


class StateFile[ValueT, DefaultT](msgspec.Struct):
    """The declaration of one state file.

    Attributes:
        path: where the file normally is. It may have placeholders, such as `{member}`.
        default: what `read` returns if the file is missing or damaged. All callers share it, so
            never modify it.
        mode: the permissions. A file that is written in place gets them, less the umask, when it
            is created. Every state file belongs to root.
        folder_mode: `write` creates the file's folder with this mode. If None, it must exist.
        strict: `read` must not take a file that exists, but cannot be read now, for a lost one.
        untrusted: another user may have been able to replace the file, so it is read only if it
            is a small regular file.
    """

    path: pathlib.Path
    format: Format[ValueT]
    default: DefaultT
    mode: int = 0o644
    durability: Durability = Durability.SYNCED
    folder_mode: int | None = None
    strict: bool = False
    untrusted: bool = False

    def __str__(self) -> str:
        """Return the path, for messages and templates."""
        return str(self.path)

    def at(self, path: pathlib.Path) -> StateFile[ValueT, DefaultT]:
        """Return the same kind of file at another path."""
        return msgspec.structs.replace(self, path=path)

    def inside(self, folder: pathlib.Path, **names: str) -> StateFile[ValueT, DefaultT]:
        """Return the file of this name in `folder`. `names` fills the name's placeholders."""
        return self.at(folder / self.path.name.format(**names))

    def beside(self, sibling: pathlib.Path) -> StateFile[ValueT, DefaultT]:
        """Return the file of this name in the folder that holds `sibling`."""
        return self.at(sibling.with_name(self.path.name))

    def exists(self) -> bool:
        """Return whether the file exists."""
        return self.path.exists()

    def contains(self, value: ValueT) -> bool:
        """Return whether the file already has this content, and the declared mode."""
        return files.has_content(self.path, self.format.encode(value), self.mode)

    def read(self) -> ValueT | DefaultT:
        """Return the content, or `default` if the file is missing, damaged or unreadable.

        Raises:
            errors.UnreadableError: the file is `strict`, and cannot be read now.
        """
        try:
            return self.load()
        except (FileNotFoundError, ValueError, msgspec.DecodeError):
            return self.default
        except OSError as error:
            if self.strict:
                message = f"{self.path} cannot be read now: {error.strerror}"
                raise errors.UnreadableError(message) from error
            return self.default

    def load(self) -> ValueT:
        """Return the content, for a caller that must know why there is none.

        Raises:
            OSError: the file is missing or unreadable.
            ValueError: the file is damaged.
        """
        data = files.read(self.path).encode() if self.untrusted else self.path.read_bytes()
        return self.format.decode(data)

    def write(self, value: ValueT) -> bool:
        """Store a value. Return False if the file is synced and already had it."""
        data = self.format.encode(value)
        if self.folder_mode is not None:
            files.ensure_dir(self.path.parent, self.folder_mode)
        if self.durability is Durability.SYNCED:
            return files.write(self.path, data, self.mode)
        if self.durability is Durability.ATOMIC:
            part = self.path.with_name(f".{self.path.name}.part")
            _overwrite(part, data, self.mode)
            part.chmod(self.mode)
            part.replace(self.path)
        else:
            _overwrite(self.path, data, self.mode)
        return True

    def remove(self) -> None:
        """Delete the file, if it exists."""
        self.path.unlink(missing_ok=True)


def _overwrite(path: pathlib.Path, data: bytes, mode: int) -> None:
    with open(path, "wb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
        file.write(data)
