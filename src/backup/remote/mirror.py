"""Many small objects copied to a local folder, of which a store may send one without an end."""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import pathlib


class EndlessError(Exception):
    """An object is longer than the remote's listing said.

    Attributes:
        name: its name.
    """

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.name = name


def refuse_endless(folder: pathlib.Path, largest: int) -> int:
    """Remove a file that grew beyond `largest` bytes while it is written; the bytes of all."""
    total = 0
    with contextlib.suppress(FileNotFoundError):
        for path in folder.iterdir():
            size = path.stat().st_size
            total += size
            if size > largest:
                path.unlink(missing_ok=True)
                raise EndlessError(re.sub(r"\.[0-9a-z]+\.partial$", "", path.name))
    return total


def arguments(pattern: str, largest: int, without: list[str]) -> list[str]:
    """Those of rclone that copy what matches, has at most `largest` bytes, and has changed."""
    command = ["copy", "--max-depth", "1", "--max-size", str(largest)]
    command += ["--use-server-modtime", "--transfers", "8", "--checkers", "8"]
    for name in without:
        command += ["--filter", f"- /{name}"]
    return [*command, "--filter", f"+ /{pattern}", "--filter", "- *"]
