"""The `rclone-config` secret, in which the operator defines remotes for backups."""

from __future__ import annotations

from typing import TYPE_CHECKING

import ops

if TYPE_CHECKING:
    from collections.abc import Mapping


def read(model: ops.Model, options: Mapping[str, object]) -> tuple[str | None, str]:
    """Return the rclone configuration and the environment variables from the operator's secret.

    The environment has one `NAME=value` per line. Return (None, "") if the option `rclone-config`
    is not set, and ("", "") if the secret cannot be read.
    """
    uri = options.get("rclone-config")
    if not uri:
        return None, ""
    try:
        content = model.get_secret(id=str(uri)).get_content(refresh=True)
    except (ops.SecretNotFoundError, ops.ModelError):
        return "", ""
    return content.get("rclone-conf", ""), content.get("environment", "")
