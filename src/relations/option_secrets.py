"""The Juju secrets that the operator names in options, such as `rclone-config`."""

from __future__ import annotations

from collections.abc import Mapping

import ops


def read(model: ops.Model, options: Mapping[str, object], option: str) -> Mapping[str, str] | None:
    """Return the fields of an option's secret: None if it is unset, and {} if it is unreadable."""
    if not (uri := options.get(option)):
        return None
    try:
        return model.get_secret(id=str(uri)).get_content(refresh=True)
    except (ops.SecretNotFoundError, ops.ModelError):
        return {}


def grant_command(options: Mapping[str, object], option: str, application: str) -> str:
    """Return the command that lets the application read an option's secret."""
    return f"juju grant-secret {options[option]} {application}"
