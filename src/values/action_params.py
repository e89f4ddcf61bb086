"""Action parameters as an operator must type them."""

from __future__ import annotations

import json
import re
import shlex
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Mapping

_YAML_KEYWORDS = "true|false|yes|no|on|off|null"
_PLAIN_STRING = re.compile(rf"(?!(?i:{_YAML_KEYWORDS})\Z)([0-9]{{8}}T|[A-Za-z/])[A-Za-z0-9_./-]+")
"""Paths, names and backup IDs that YAML reads as strings without quotes."""


def format_params(params: Mapping[str, Any]) -> list[str]:
    """Return action parameters as shell words for `juju run`, which parses each value as YAML."""

    def text(value: Any) -> str:
        plain = isinstance(value, str) and _PLAIN_STRING.fullmatch(value)
        return value if plain else json.dumps(value, ensure_ascii=False)

    return [shlex.quote(f"{name}={text(value)}") for name, value in params.items()]
