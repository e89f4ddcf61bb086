"""What the log says about changes to etcd's users."""

from __future__ import annotations

import logging
import types

from cluster.access.accounts import AuthChange, AuthOperation
from etcd.client import auth


def test_user_name_is_labelled_and_password_is_not_logged(caplog):
    caplog.set_level(logging.INFO)
    client = types.SimpleNamespace(transport=types.SimpleNamespace(call=lambda *_: None))
    change = AuthChange(AuthOperation.ADD_USER_WITH_PASSWORD, "alice")
    auth.apply_changes(client, [change], {"alice": "hunter2"})
    assert "(user=alice)" in caplog.text
    assert "hunter2" not in caplog.text
