"""The operator's secrets for rclone: `rclone-config` and `backup-passphrase`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import ops

if TYPE_CHECKING:
    from collections.abc import Mapping


def read(model: ops.Model, options: Mapping[str, object]) -> tuple[str | None, str, str]:
    """Return the fields `rclone-conf`, `environment` and `ca-cert` of the operator's secret.

    The first is None if the option `rclone-config` is unset, and "" if the secret is unreadable.
    """
    content = read_fields(model, options, "rclone-config")
    if content is None:
        return None, "", ""
    return (
        content.get("rclone-conf", ""),
        content.get("environment", ""),
        content.get("ca-cert", ""),
    )


def read_fields(
    model: ops.Model, options: Mapping[str, object], option: str
) -> Mapping[str, str] | None:
    """Return the fields of an option's secret: None if it is unset, and {} if it is unreadable."""
    if not (uri := options.get(option)):
        return None
    try:
        return model.get_secret(id=str(uri)).get_content(refresh=True)
    except (ops.SecretNotFoundError, ops.ModelError):
        return {}
