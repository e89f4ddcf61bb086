"""Commands that cannot work during a takeover are rejected before they change anything."""

from __future__ import annotations

import charm_context
import pytest

from commands import etcd_admin
from commands.framework import takeover_guard
from commands.framework.takeover_guard import TakeoverError
from hook.lifecycle.admin_command import AdminConfig
from support import fake_host

REJECTED = {
    "restore",
    "recover",
    "rotate-ca",
    "defrag",
    "upgrade",
    "downgrade",
    "pre-upgrade-check",
}


def is_rejected(action: str, takeover: bool) -> bool:
    host = fake_host.create(config=AdminConfig((), takeover=takeover))
    try:
        takeover_guard.check_available(action, host)
    except TakeoverError:
        return True
    return False


@pytest.mark.parametrize(("takeover", "expected"), [(True, REJECTED), (False, set())])
def test_guard_rejects_only_unsafe_actions(takeover: bool, expected: set[str]):
    assert {each for each in charm_context.ACTIONS if is_rejected(each, takeover)} == expected


def test_etcd_admin_is_guarded(monkeypatch: pytest.MonkeyPatch, capsys):
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig((), takeover=True))
    assert etcd_admin.main(["defrag"]) == 1
    assert "during a takeover" in capsys.readouterr().err
