"""Run commands as an unprivileged user, to test what that user is allowed to do."""

import pwd
import subprocess

from support import needs

NAME = "nobody"
UID, GID = pwd.getpwnam(NAME).pw_uid, pwd.getpwnam(NAME).pw_gid
_AS_USER = ("setpriv", f"--reuid={UID}", f"--regid={GID}", "--clear-groups", "--")
LINK = ("ln", "-s")
WRITE = ("sh", "-c", 'echo "$1" > "$0"')


def run(*command: object) -> str | None:
    """Run a command as that user. Return its output, or None if permission is denied."""
    needs.require("root", "setpriv")
    done = subprocess.run(
        [*_AS_USER, *(str(word) for word in command)],
        cwd="/",
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0 or "ermission denied" in done.stderr or "exists" in done.stderr
    return None if done.returncode else done.stdout
