"""Reading a secret that an option names."""

from __future__ import annotations

import ops
import pytest
from ops import testing

from relations import option_secrets

CONTENT = {
    "rclone-conf": "[vault]\ntype = local\n",
    "environment": "AWS_REGION=here",
    "ca-cert": "PEM",
}


@pytest.mark.parametrize(
    ("content", "granted", "expected"),
    [(CONTENT, True, CONTENT), (CONTENT, False, {}), (None, True, None)],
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
        assert (
            option_secrets.read(manager.charm.model, manager.charm.config, "rclone-config")
            == expected
        )
