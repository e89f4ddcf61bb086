"""Run commands inside a running machine."""

import abc
import subprocess
from typing import Any
lazy from collections.abc import Mapping, Sequence

from minijuju.machines import system

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/snap/bin"
"""The PATH of a login shell in a machine."""


class Commands(abc.ABC):
    """The methods of `machine.Machine` that run commands."""

    @abc.abstractmethod
    def command_prefix(self) -> list[str]:
        """Return the command prefix that enters the machine.

        The caller appends a user, a working directory, `--` and the command.
        """

    def popen(
        self,
        argv: Sequence[str],
        *,
        env: Mapping[str, str] | None = None,
        cwd: str = "",
        user: str = "root",
        stdin: Any = subprocess.DEVNULL,
        stdout: Any = None,
        stderr: Any = None,
        **options: Any,
    ) -> subprocess.Popen[Any]:
        """Start a command in all of the machine's namespaces. It dies if the machine stops.

        Signals sent to the returned process are forwarded to the command. The exit code is that of
        the command, 127 if it was not found, or 125 or 126 if it could not be started.

        Args:
            argv: the command, which is looked up in the PATH of `env`.
            env: the complete environment. The default is that of a new login of the user.
            cwd: the working directory in the machine. The default is the user's home.
            user: the name or ID of a user in the machine.
            stdin: as for `subprocess.Popen`.
            stdout: as for `subprocess.Popen`.
            stderr: as for `subprocess.Popen`.
            options: passed to `subprocess.Popen`, such as `text`.

        Raises:
            system.Error: the machine is not running.
        """
        return subprocess.Popen(
            [*self.command_prefix(), user, cwd, "--", *argv],
            env=dict(_login_environment(user) if env is None else env),
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            **options,
        )

    def run(
        self,
        argv: Sequence[str],
        *,
        env: Mapping[str, str] | None = None,
        cwd: str = "",
        user: str = "root",
        input: str | None = None,  # noqa: A002
        timeout: float = 60,
        check: bool = True,
    ) -> subprocess.CompletedProcess[str]:
        """Run a command in the machine, and wait for it.

        Args:
            argv: as for `popen`.
            env: as for `popen`.
            cwd: as for `popen`.
            user: as for `popen`.
            input: text for the command's stdin.
            timeout: seconds until the command is killed.
            check: whether to raise an error if the command fails.

        Raises:
            system.CommandError: the command timed out, or it failed and `check` is set.
        """
        process = self.popen(
            argv,
            env=env,
            cwd=cwd,
            user=user,
            stdin=subprocess.DEVNULL if input is None else subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        with process:
            try:
                out, err = process.communicate(input, timeout)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
                raise system.CommandError(argv, f"timed out after {timeout:g} s", "") from None
        if check and process.returncode:
            raise system.CommandError(argv, f"exited with code {process.returncode}", err or out)
        return subprocess.CompletedProcess(list(argv), process.returncode, out, err)


def _login_environment(user: str) -> dict[str, str]:
    """Return the environment of a new login in a machine."""
    home = "/root" if user == "root" else f"/home/{user}"
    return {
        "PATH": PATH,
        "HOME": home,
        "USER": user,
        "LOGNAME": user,
        "SHELL": "/bin/bash",
        "LANG": "C.UTF-8",
    }
