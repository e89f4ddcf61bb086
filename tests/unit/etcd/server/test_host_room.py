"""A member's room follows the memory of its control group."""

from __future__ import annotations

from etcd.server import config, host, service
from machine import systemd

MIB = 1 << 20


def test_room_leaves_memory_for_the_heap_of_etcd(tmp_path, monkeypatch):
    group = tmp_path / "system.slice" / service.UNIT
    group.mkdir(parents=True)
    (group / "memory.max").write_text(f"{1024 * MIB}\n")
    (group / "memory.stat").write_text(f"anon {200 * MIB}\nfile {MIB}\nanon_thp 0\n")
    monkeypatch.setattr(systemd, "SLICE", group.parent)
    monkeypatch.setattr(config, "quota", lambda: 8 << 30)
    assert host.measure_room(tmp_path / "current" / "etcd").memory_limit == 312 * MIB
