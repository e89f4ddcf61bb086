"""Where the PEM files of a connection are."""

from __future__ import annotations

from typing import TYPE_CHECKING

import frozen

if TYPE_CHECKING:
    import pathlib


@frozen.dataclass
class TLSFiles:
    """Paths of PEM files: the CA bundle to trust, and a certificate with its key."""

    ca: pathlib.Path
    cert: pathlib.Path
    key: pathlib.Path
