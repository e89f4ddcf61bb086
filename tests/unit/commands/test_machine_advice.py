"""`health` asks for a release only if the machine has no suitable one."""

from __future__ import annotations

import pytest

from commands.members import machine_advice
from etcd.admin.health import Health
from etcd.release import staging


@pytest.mark.parametrize(
    ("packaged", "staged", "advice"),
    [
        (True, "3.4.30-a", "`juju run my-db/leader upgrade`. If etcd-source"),
        (False, "3.6.99-c", "`juju run my-db/leader upgrade`"),
        (False, "3.4.30-a", "attach etcd 3.5"),
        (False, "3.4.45-a", "attach etcd 3.5"),
    ],
)
def test_advice_for_etcd_3_4(monkeypatch, packaged, staged, advice):
    monkeypatch.setattr(staging, "follows_package", lambda: packaged)
    monkeypatch.setattr(staging, "staged", lambda: staged)
    monkeypatch.setattr(staging, "bundled", lambda: ("3.5.99-b", "3.6.99-c"))
    monkeypatch.setattr(Health, "version", "3.4.30")
    health = machine_advice.add_to(Health((), None, None, (), (), ()), "my-db-0")
    assert advice in health.to_results()["version-advice"]
