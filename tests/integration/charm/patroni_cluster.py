"""A real Patroni cluster of two PostgreSQL servers, on this host's loopback interface."""

import contextlib
import os
import pathlib
import pwd
import re
import secrets
import shutil
import signal
import subprocess
import tempfile
from typing import TYPE_CHECKING, Any

import pytest
import yaml
from cluster_under_test import eventually

from etcd.server import temporary

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

ROOT = pathlib.Path(__file__).parents[3]
VERSION = "4.1.5"
PRIMARY, REPLICA = "one", "two"
LEADER_KEY = "/service/shop/leader"

_PYTHON = "/usr/bin/python3"  # An unprivileged user may be unable to read the tests' environment.
_INSTALLED = ROOT / "build" / f"patroni-{VERSION}"
_RENEWED = f"I am ({PRIMARY}), the leader with the lock"  # logged after each renewal of the lease
_LOG_LINES = 60  # lines of each node's log to show after a timeout


def install() -> pathlib.Path:
    """Install Patroni, and return PostgreSQL's program directory. Skip the test on failure."""
    found = sorted(pathlib.Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    if not found:
        pytest.skip("PostgreSQL is not installed: run `sudo apt-get install postgresql`")
    if not (_INSTALLED / "installed").exists():
        uv = shutil.which("uv") or ROOT / "build/tools/bin/uv"
        command = [uv, "pip", "install", "--quiet", "--python", _PYTHON, "--target", _INSTALLED]
        command += ["--compile-bytecode", f"patroni[etcd3,psycopg2-binary]=={VERSION}"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=600, check=False)
        if done.returncode:
            pytest.skip(f"cannot install Patroni from PyPI: {done.stderr[-500:]}")
        (_INSTALLED / "installed").touch()
    return found[-1].parent


def _documented_settings() -> dict[str, str]:
    """Return the `etcd3` section that the manual gives."""
    page = (ROOT / "docs/how-to/patroni.md").read_text()
    (block,) = re.findall(r"```yaml\n(.*?)```", page, re.DOTALL)
    return yaml.safe_load(block)["etcd3"]


class Patroni:
    """Two Patroni nodes. They use Patroni's default timeouts, but check etcd every 2 s."""

    def __init__(self, folder: pathlib.Path, endpoints: Sequence[str]) -> None:
        self._postgres = install()
        self._folder = folder
        self._hosts = ",".join(url.removeprefix("https://") for url in endpoints)
        ports = temporary.free_ports(4)
        self._ports = {PRIMARY: ports[:2], REPLICA: ports[2:]}
        self._database_password = secrets.token_hex(16)
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        # PostgreSQL refuses to run as root.
        user = pwd.getpwnam("nobody") if os.geteuid() == 0 else None
        self._owner = (user.pw_uid, user.pw_gid) if user else (-1, -1)
        self._as_user: dict[str, Any] = {
            "cwd": folder,
            "env": {"PATH": "/usr/bin:/bin", "PYTHONPATH": str(folder / "lib")},
            **({"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []} if user else {}),
        }
        shutil.copytree(_INSTALLED, folder / "lib")
        os.chown(folder, *self._owner)

    def start(self, credentials: pathlib.Path) -> None:
        """Start the primary and then the replica, with an unpacked credentials archive."""
        self._configure(credentials)
        self._start(PRIMARY)
        self.await_renewals(1)
        self.query(PRIMARY, "create table orders (id text)")
        self._start(REPLICA)
        self.assert_replicates()

    def switch_credentials(self, credentials: pathlib.Path) -> None:
        """Restart both nodes with other credentials, while PostgreSQL keeps running."""
        self.control("pause", "--wait")
        self._configure(credentials)
        self.restart_and_resume()

    def restart_and_resume(self) -> None:
        """Restart both paused nodes, and end the pause."""
        for name in (REPLICA, PRIMARY):
            self._processes[name].terminate()
            self._processes[name].wait(60)
            self._start(name)
        self.await_renewals(2)
        self.control("resume", "--wait")

    def fail_over(self) -> None:
        """Stop the primary until the replica has taken over, and then start it as a replica."""
        self._processes[PRIMARY].terminate()
        self._processes[PRIMARY].wait(60)
        recovering = "select pg_is_in_recovery()"
        self.wait_for("the promotion", lambda: self.query(REPLICA, recovering) == "f")
        self._start(PRIMARY)
        self.wait_for("the former primary", lambda: self.query(PRIMARY, recovering) == "t")

    def stop(self) -> None:
        """Stop Patroni, and then the PostgreSQL servers, which outlive it."""
        for name, process in self._processes.items():
            process.kill()
            process.wait()
            with contextlib.suppress(OSError, ValueError):
                pid = (self._folder / name / "postmaster.pid").read_text().partition("\n")[0]
                os.kill(int(pid), signal.SIGQUIT)

    def control(self, *words: str) -> str:
        """Run `patronictl`, and return its output."""
        script = "from patroni.ctl import ctl; ctl()"
        done = self._run(_PYTHON, "-c", script, "-c", f"{PRIMARY}.yml", *words)
        assert done.returncode == 0, f"{done.stdout}{done.stderr}\n{self._log_ends()}"
        return done.stdout

    def query(self, name: str, sql: str) -> str:
        """Return the output of an SQL statement on a node, or psql's error message."""
        where = ("-h", str(self._folder), "-p", str(self._ports[name][0]), "-U", "postgres")
        done = self._run(str(self._postgres / "psql"), *where, "-XAtc", sql)
        return (done.stdout + done.stderr).strip()

    def primary_identity(self, primary: str = PRIMARY) -> str:
        """Return the primary's start time and timeline. A demotion or a failover changes them."""
        timeline = "left(pg_walfile_name(pg_current_wal_lsn()), 8)"
        return self.query(primary, f"select pg_postmaster_start_time(), {timeline}")

    def assert_replicates(self, primary: str = PRIMARY, replica: str = REPLICA) -> None:
        """Write a row on the primary, and wait until the replica has it."""
        row = secrets.token_hex(8)
        assert self.query(primary, f"insert into orders values ('{row}')") == "INSERT 0 1"
        select = f"select id from orders where id = '{row}'"
        self.wait_for("the replica", lambda: self.query(replica, select) == row)

    def await_renewals(self, count: int) -> None:
        """Wait until the primary has renewed its leader key in etcd `count` more times."""
        goal = self.log(PRIMARY).count(_RENEWED) + count
        self.wait_for("the leader key", lambda: self.log(PRIMARY).count(_RENEWED) >= goal)

    def log(self, name: str) -> str:
        """Return a node's log, over all of its restarts."""
        return (self._folder / f"{name}.log").read_text()

    def _log_ends(self) -> str:
        ends = (self.log(name).splitlines()[-_LOG_LINES:] for name in self._processes)
        return "\n\n".join("\n".join(lines) for lines in ends)

    def wait_for(self, what: str, check: Callable[[], bool]) -> None:
        """Wait until `check` passes, or fail with the end of both logs."""
        try:
            eventually(check, timeout=60)
        except AssertionError as error:
            raise AssertionError(f"waiting for {what}\n{self._log_ends()}") from error

    def _run(self, *argv: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            argv, capture_output=True, text=True, timeout=120, check=False, **self._as_user
        )

    def _start(self, name: str) -> None:
        with (self._folder / f"{name}.log").open("a") as log:
            self._processes[name] = subprocess.Popen(
                [_PYTHON, "-m", "patroni", f"{name}.yml"], stdout=log, stderr=log, **self._as_user
            )

    def _configure(self, credentials: pathlib.Path) -> None:
        """Write both nodes' configuration. Each set of credentials gets its own directory."""
        folder = self._folder / credentials.name
        shutil.copytree(credentials, folder)
        for path in (folder, *folder.iterdir()):
            os.chown(path, *self._owner)
        etcd = _documented_settings() | {"hosts": self._hosts}
        for key in ("cacert", "cert", "key"):
            etcd[key] = str(folder / pathlib.Path(etcd[key]).name)
        if (folder / "password").exists():
            etcd["password"] = (folder / "password").read_text().strip()
        else:
            del etcd["username"], etcd["password"]
        for name in self._ports:
            (self._folder / f"{name}.yml").write_text(yaml.safe_dump(self._settings(name, etcd)))

    def _settings(self, name: str, etcd: dict[str, str]) -> dict[str, Any]:
        database, api = (f"127.0.0.1:{port}" for port in self._ports[name])
        login = {"password": self._database_password}
        return {
            "scope": "shop",
            "name": name,
            "etcd3": etcd,
            "restapi": {
                "listen": api,
                "connect_address": api,
                "authentication": {"username": "patroni", **login},
            },
            "bootstrap": {"dcs": {"loop_wait": 2}, "initdb": ["no-sync"]},
            "watchdog": {"mode": "off"},
            "postgresql": {
                "listen": database,
                "connect_address": database,
                "bin_dir": str(self._postgres),
                "data_dir": str(self._folder / name),
                "pgpass": str(self._folder / f"{name}.pgpass"),
                "authentication": {
                    "superuser": {"username": "postgres", **login},
                    "replication": {"username": "replicator", **login},
                },
                "pg_hba": [
                    "local all all trust",
                    "host all all 127.0.0.1/32 md5",
                    "host replication all 127.0.0.1/32 md5",
                ],
                "basebackup": {"checkpoint": "fast"},
                "parameters": {
                    "unix_socket_directories": str(self._folder),
                    "shared_buffers": "16MB",
                    "fsync": "off",
                },
            },
        }


@contextlib.contextmanager
def running(endpoints: Sequence[str], credentials: pathlib.Path) -> Iterator[Patroni]:
    """Run a primary and a replica during the block."""
    # Only the tests' own user can enter pytest's temporary directories.
    with tempfile.TemporaryDirectory(prefix="patroni-", ignore_cleanup_errors=True) as folder:
        patroni = Patroni(pathlib.Path(folder), endpoints)
        try:
            patroni.start(credentials)
            yield patroni
        finally:
            patroni.stop()
