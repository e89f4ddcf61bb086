"""Turns the parameters of a previewed restore into those of the restore itself."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from backup.admin import restore_target


def pin_source(params: Mapping[str, Any], planned: Mapping[str, str]) -> dict[str, Any]:
    """Return parameters that restore exactly the data of a preview with the results `planned`.

    A backup ID of `latest` or a relative time such as `10m` may select different data by the time
    the operator has read the preview. So they are replaced by the exact backup ID or revision. A
    time of `latest` stays, because a revision does not include later changes to users.
    """
    exact = dict(params)
    if exact.get("backup-id"):
        exact["backup-id"] = planned["backup-id"]
    if not restore_target.is_latest(exact.get("time")) and exact.pop("time", ""):
        exact["revision"] = int(planned["revision"])
    return exact
