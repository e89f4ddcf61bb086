"""Reading the `rclone-config` secret, which defines the remotes for backups."""

from __future__ import annotations

import ops
import pytest
from ops import testing

from relations import rclone_config

CONTENT = {
    "rclone-conf": "[vault]\ntype = local\n",
    "environment": "AWS_REGION=here",
    "ca-cert": "PEM",
}


@pytest.mark.parametrize(
    ("content", "granted", "expected"),
    [
        (CONTENT, True, tuple(CONTENT.values())),
        ({"rclone-conf": "[vault]"}, True, ("[vault]", "", "")),
        ({"other": "field"}, True, ("", "", "")),
        (CONTENT, False, ("", "", "")),
        (None, True, (None, "", "")),
    ],
)
def test_secret_is_read_only_if_set_and_granted(content, granted, expected):
    config = {"options": {"rclone-config": {"type": "secret"}}}
    context = testing.Context(ops.CharmBase, meta={"name": "etcd"}, config=config)
    secret = testing.Secret(content or CONTENT, owner=None)
    state = testing.State(
        secrets=[secret] if granted else [],
        config={"rclone-config": secret.id} if content else {},
    )
    with context(context.on.update_status(), state) as manager:
        assert rclone_config.read(manager.charm.model, manager.charm.config) == expected
