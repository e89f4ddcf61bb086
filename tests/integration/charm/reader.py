"""Run the commands on a page of the manual, as a reader would.

Every `bash` block of a page runs in order. An HTML comment directly above a block changes how:

    <!-- test: skip -->             do not run it
    <!-- test: instead COMMAND -->  run COMMAND, where the reader has to fill in a value
    <!-- test: expect REGEX -->     its output must match
    <!-- test: until REGEX -->      repeat it until its output matches
    <!-- test: healthy COUNT -->    first wait until COUNT units are healthy
"""

import os
import pathlib
import re
import shutil
import subprocess

import bucket
import jubilant
from cluster_under_test import Cluster, eventually

DOCS = pathlib.Path(__file__).parents[3] / "docs"
CHARM_NAME = "etcd_ubuntu@24.04-amd64.charm"
BLOCK = re.compile(
    r"^(?:<!-- test: (\w+) ?([^\n]*?) -->\n)?```bash\n(.*?)^```", re.DOTALL | re.MULTILINE
)


class Shell:
    """A reader's shell: variables and the working directory carry over between blocks."""

    def __init__(self, juju: jubilant.Juju, home: pathlib.Path, charm: pathlib.Path):
        self.home, self.charm = home, charm
        self.output = ""  # of all blocks so far
        (home / CHARM_NAME).symlink_to(charm)
        binary = shutil.which(juju.cli_binary)
        assert binary
        assert juju.model
        (home / "bin").mkdir()
        (home / "bin" / "juju").write_text(
            f'#!/bin/sh\nHOME="{pathlib.Path.home()}" exec "{binary}" "$@"\n'
        )
        (home / "bin" / "juju").chmod(0o755)
        self._saved = home / "environment"
        self._env = os.environ | {
            "HOME": str(home),
            "PWD": str(home),
            "PATH": f"{home / 'bin'}:{os.environ['PATH']}",
            "JUJU_MODEL": juju.model,
        }

    def run(self, commands: str, *, check: bool = True) -> str:
        """Run a block and return its output, including standard error."""
        done = subprocess.run(
            ["bash", "-aeuo", "pipefail", "-c", f"{commands}\nenv -0 > {self._saved}"],
            cwd=self._env["PWD"], env=self._env, text=True, timeout=660, check=False,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip
        print(f"$ {commands.strip()}\n{done.stdout}", flush=True)
        self.output += done.stdout
        if done.returncode == 0:
            saved = self._saved.read_text().split("\0")[:-1]
            self._env = dict(line.split("=", 1) for line in saved)
        assert done.returncode == 0 or not check, f"{commands}\n{done.stdout}"
        return done.stdout

    def run_again(self, commands: str) -> None:
        """Run each line of a block, even if an earlier one fails, as a terminal does."""
        for line in commands.splitlines():
            self.run(f"set +e; {line}", check=False)

    def provide(self, name: str, charm: pathlib.Path) -> None:
        """Make `juju deploy NAME` use a local charm, because minijuju has no Charmhub."""
        wrapper = self.home / "bin" / "juju"
        replace = f'[ "$*" != "deploy {name}" ] || set -- deploy "{charm}" {name}'
        wrapper.write_text(wrapper.read_text().replace("\n", f"\n{replace}\n", 1))

    def repeat(self, commands: str, pattern: str) -> None:
        """Run a block until its output matches."""
        eventually(lambda: re.search(pattern, self.run(commands, check=False)), 240, every=10)


def provide_bucket(juju: jubilant.Juju, page: str, home: pathlib.Path) -> None:
    """Serve `my-bucket` from the model's first machine, and write a page's rclone.conf for it."""
    machine, address = bucket.serve(juju)
    juju.ssh(machine, f"sudo mkdir {bucket.ROOT}/my-bucket")
    config = re.findall(r"(?s)```ini\n(\[store\].*?)```", (DOCS / page).read_text())[0]
    # For the provider AWS, rclone would put the bucket into the host name.
    values = {"AWS": "Other", "REGION": "us-east-1", "KEY_ID": "ACCESSKEY", "SECRET": "SECRETKEY"}
    for placeholder, value in values.items():
        config = config.replace(f"= {placeholder}\n", f"= {value}\n")
    (home / "rclone.conf").write_text(f"{config}endpoint = http://{address}:{bucket.PORT}\n")


def find_preview(action: str) -> str:
    """Return the command for an action, with any first parameter, in the table of recoveries."""
    text = (DOCS / "how-to/choose-recovery.md").read_text()
    (command,) = re.findall(rf"`(juju run \S+ {action} [^`]*)`", text)
    return command


def read_blocks(page: str, section: str = "") -> list[tuple[str, str, str]]:
    """Return the directive, its argument and the commands of each block. See `follow`."""
    text = (DOCS / page).read_text()
    if section:
        text = text.partition(f"# {section}\n")[2].partition("\n##")[0]
    blocks = BLOCK.findall(text)
    assert blocks
    return blocks


def follow(page: str, shell: Shell, cluster: Cluster, section: str = "") -> None:
    """Run the blocks of a page, or only those between the heading `section` and the next."""
    for directive, argument, commands in read_blocks(page, section):
        match directive:
            case "":
                shell.run(commands)
            case "instead":
                shell.run(argument)
            case "expect":
                assert re.search(argument, shell.run(commands)), commands
            case "until":
                shell.repeat(commands, argument)
            case "healthy":
                cluster.wait_healthy(int(argument))
                assert f"Healthy with {argument} known peers" in shell.run(commands)
            case _:
                assert directive == "skip", directive
