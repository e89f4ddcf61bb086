"""A failed request for credentials leaves no tarball that could be downloaded by mistake."""

from __future__ import annotations

import charm_context
import pytest
from ops import testing

from commands.framework.action_base import ActionError
from tls import client_archive

GENERATE = "generate-client-certificates"


@pytest.fixture
def home(tmp_path, monkeypatch):
    charm_context.fake_three_units(monkeypatch)
    for name in ("PATH", "CLASSIC_PATH", "SCRAPER_PATH"):
        monkeypatch.setattr(client_archive, name, tmp_path / name)
        (tmp_path / name).write_text("the previous person's key")
    return tmp_path


def refuse(action, params):
    context = charm_context.context()
    with pytest.raises(testing.ActionFailed):
        context.run(context.on.action(action, params), charm_context.state())


@pytest.mark.parametrize(
    ("action", "params", "deleted"),
    [
        (GENERATE, {"common-name": "a/b"}, "PATH"),
        (GENERATE, {"key-type": "dsa"}, "PATH"),
        (GENERATE, {"metrics": True}, "SCRAPER_PATH"),
        ("package-client-credentials", {}, "CLASSIC_PATH"),
    ],
)
def test_refusal_deletes_only_its_own_tarball(home, action, params, deleted):
    refuse(action, params)
    left = {each.name for each in home.glob("*PATH")}
    assert left == {"PATH", "CLASSIC_PATH", "SCRAPER_PATH"} - {deleted}


def test_late_failure_deletes_the_new_tarball(home, monkeypatch):
    def fail_late(*_, **__):
        client_archive.write_tarball(b"not recorded", client_archive.CLASSIC_PATH, owner=None)
        raise ActionError("etcd did not create the user")

    charm_context.fake_action(monkeypatch, fail_late)
    refuse("package-client-credentials", {})
    assert not client_archive.CLASSIC_PATH.exists()
