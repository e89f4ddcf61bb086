"""The `rclone-config` secret, in which the operator defines remotes for backups."""

from __future__ import annotations

from typing import TYPE_CHECKING

import ops

if TYPE_CHECKING:
    from collections.abc import Mapping


def read(model: ops.Model, options: Mapping[str, object]) -> tuple[str | None, str, str]:
    """Return the fields `rclone-conf`, `environment` and `ca-cert` of the operator's secret.

    The first is None if the option `rclone-config` is unset, and "" if the secret is unreadable.
    """
    uri = options.get("rclone-config")
    if not uri:
        return None, "", ""
    try:
        content = model.get_secret(id=str(uri)).get_content(refresh=True)
    except (ops.SecretNotFoundError, ops.ModelError):
        return "", "", ""
    return (
        content.get("rclone-conf", ""),
        content.get("environment", ""),
        content.get("ca-cert", ""),
    )
