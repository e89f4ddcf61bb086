"""Which code a hook loads. `make bench BENCH=hook-cost` measures what that costs."""

import pathlib
import subprocess
import sys

import layers

SRC = layers.ROOT / "src"
RARE_SUBJECTS = (
    "backup.admin",
    "backup.create",
    "backup.pitr",
    "backup.restore.fetch",
    "backup.standby.follower",
    "backup.verify",
    "cluster.takeover.preconditions",
    "commands",
    "etcd.admin.old_cluster",
    "etcd.changelog",
    "etcd.offline.snapshot",
    "etcd.release.dry_run",
    "hook.lifecycle.upgrade",
    "hook.restore",
    "hook.standby.export",
    "keeper.archiver",
)
SLOW_PACKAGES = ("charmhelpers", "cryptography", "etcd3", "grpc", "jinja2")


def test_charm_loads_no_rare_subject():
    script = "import charm, hook.run, sys; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", script], cwd=SRC, text=True).split()
    assert "hook.reconcile.execute" in loaded
    assert [name for name in loaded if name.startswith(RARE_SUBJECTS + SLOW_PACKAGES)] == []


def test_etcd_admin_loads_only_the_command_that_runs():
    script = "from commands import etcd_admin as a; a.build_parser('backup'); "
    script += "import sys; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", script], cwd=SRC, text=True).split()
    assert "commands.backups.diff_backup" in loaded
    assert not {"ops", "commands.backups.undelete", *SLOW_PACKAGES} & set(loaded)


def test_rare_subjects_exist():
    paths = [SRC / pathlib.Path(*name.split(".")) for name in RARE_SUBJECTS]
    assert [p for p in paths if not p.is_dir() and not p.with_suffix(".py").is_file()] == []


def test_records_are_not_dataclasses():
    """Creating a dataclass takes about a millisecond, in every hook that imports it."""
    graph = layers.read_imports(SRC)
    assert [name for name, imported in graph.items() if "dataclasses" in imported] == []
