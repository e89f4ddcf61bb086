"""publishing.md and the job `release` of dist.yaml, with the real Charmcraft and a stand-in store.

Everything runs in a network that has only loopback, so nothing can reach the real Charmhub.
"""

import contextlib
import os
import pathlib
import pty
import re
import shutil
import subprocess
import textwrap
import zipfile
from collections.abc import Iterator

import dist
import pack
import pytest
import yaml

from integration.publishing import charmhub, dist_files
from integration.publishing.dist_files import NAME, TAG
from support import namespaces

JOB = yaml.safe_load((dist.ROOT / ".github/workflows/dist.yaml").read_text())["jobs"]["release"]
PAGE = (dist.ROOT / "docs/contributing/publishing.md").read_text()
REGISTER, EXPORT, PROMOTE = map(textwrap.dedent, re.findall(r"(?s)```bash\n(.*?)```", PAGE))
REPLIES = {"Email address:": "someone@example.com", "Password:": "password", "[y/N]:": "y"}
RELEASED = {revision: {"etcd": 1, "snapshot": 1} for revision in (1, 2)}

pytestmark = pytest.mark.needs("jq")


class Publisher:
    """A maintainer's terminal, and the repository's workflow."""

    def __init__(self, home: pathlib.Path, artifacts: pathlib.Path, env: dict[str, str]) -> None:
        self.home, self._artifacts, self._env = home, artifacts, env | {"HOME": str(home)}
        self.secret = ""

    def type(self, commands: str) -> None:
        """Run a block of the page in a terminal, and reply to its prompts."""
        screen, terminal = pty.openpty()
        command = ["bash", "-ec", commands.replace("NAME", NAME)]
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), terminal)
        process = subprocess.Popen(
            command, cwd=self.home, env=self._env, start_new_session=True, **streams
        )
        os.close(terminal)
        shown = ""
        # Reading fails when the last process has closed the terminal.
        with process, open(screen, "r+b", buffering=0) as file, contextlib.suppress(OSError):
            while chunk := file.read(4096):
                shown += chunk.decode(errors="replace")
                for prompt, reply in REPLIES.items():
                    if shown.endswith(f"{prompt} "):
                        file.write(f"{reply}\n".encode())
        assert process.returncode == 0, shown

    def run_job(self, channel: str = "beta") -> subprocess.CompletedProcess[str]:
        """Run the job's steps in a new workspace. Return the result of the last step."""
        workspace = self.home / "workspace"
        shutil.rmtree(workspace, ignore_errors=True)
        workspace.mkdir()
        *preparation, last = JOB["steps"]
        for step in preparation:
            self._prepare(step, workspace)
        values = {
            "${{ github.ref_type == 'tag' && 'beta' || 'edge' }}": channel,
            "${{ vars.CHARM_NAME }}": NAME,
            "${{ secrets.CHARMCRAFT_AUTH }}": self.secret,
        }
        assert last["shell"] == "bash"
        done = subprocess.run(
            ["bash", "--noprofile", "--norc", "-eo", "pipefail", "-c", last["run"]],
            cwd=workspace,
            env=self._env | {name: values[value] for name, value in last["env"].items()},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=600,
        )
        print(done.stdout, done.stderr)
        return done

    def _prepare(self, step: dict, workspace: pathlib.Path) -> None:
        """Do the work of a step that only GitHub can run."""
        action, options = step.get("uses", "").partition("@")[0], step.get("with", {})
        if action == "actions/checkout":
            dist_files.clone(workspace, "--sparse")
            command = ["git", "sparse-checkout", "set", options["sparse-checkout"]]
            subprocess.run(command, cwd=workspace, check=True, timeout=60)
        elif action == "actions/download-artifact":
            assert options["merge-multiple"]
            shutil.copytree(self._artifacts, workspace / options["path"])
        else:
            assert step == {"run": "sudo snap install --classic charmcraft"}


@pytest.fixture(scope="module")
def charmcraft() -> pathlib.Path:
    """The folder of the Charmcraft program. It runs on Python 3.12, as the snap does."""
    folder, python = dist.ROOT / "build/charmcraft", dist.ROOT / "build/charm-python/bin/python"
    for command in (
        ["uv", "venv", "--quiet", "--clear", "--no-project", "--python", python, folder],
        ["uv", "pip", "install", "--quiet", "--compile-bytecode", "-p", folder, pack.CHARMCRAFT],
    ):
        subprocess.run(command, check=True, timeout=900)
    return folder / "bin"


@pytest.fixture(scope="module")
def artifacts(charm: pathlib.Path, tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    """The files from `make dist`, and a small charm in place of those for other platforms."""
    folder = tmp_path_factory.mktemp("artifacts")
    shutil.copytree(charm.parent, folder, dirs_exist_ok=True)
    with zipfile.ZipFile(charm) as real, zipfile.ZipFile(folder / "other.charm", "w") as other:
        for name in ("metadata.yaml", "version"):
            other.writestr(name, real.read(name))
        base = {"name": "ubuntu", "channel": "26.04", "architectures": ["riscv64"]}
        other.writestr("manifest.yaml", yaml.safe_dump({"bases": [base]}))
    return folder


@pytest.fixture(scope="module")
def store() -> charmhub.Store:
    return charmhub.Store()


@pytest.fixture(scope="module")
def publisher(store, charmcraft, artifacts, tmp_path_factory) -> Iterator[Publisher]:
    """A publisher who has followed the page's setup."""
    with namespaces.closed_network(), charmhub.serve(store) as servers:
        env = servers | {"PATH": f"{charmcraft}:{os.environ['PATH']}", "LANG": "C.UTF-8"}
        publisher = Publisher(tmp_path_factory.mktemp("home"), artifacts, env)
        publisher.type(REGISTER)
        publisher.type(EXPORT)
        yield publisher


@pytest.fixture(autouse=True)
def _new_charm(store, publisher) -> None:
    assert list(store.charms) == [NAME]
    store.charms[NAME], store.outage, store.rejection = charmhub.Charm(), "", ""
    publisher.secret = (publisher.home / "workflow.auth").read_text()


def test_workflow_credentials_are_private_and_for_one_charm(store, publisher):
    assert {file.stat().st_mode & 0o777 for file in publisher.home.glob("*.auth")} == {0o600}
    (login,) = (each for each in store.tokens.values() if each.get("packages"))
    assert (login["packages"], login["ttl"]) == ([{"type": "charm", "name": NAME}], 365 * 86400)


def test_tag_is_released_and_promoted(store, publisher):
    assert publisher.run_job().returncode == 0
    published = store.charms[NAME]
    assert published.channels == {"latest/beta": RELEASED}
    assert {revision.version for revision in published.revisions} == {TAG}
    assert published.resources == {"etcd": [b""], "snapshot": [b""]}
    publisher.type(PROMOTE)
    assert published.channels == {"latest/beta": RELEASED, "latest/candidate": RELEASED}


def test_failed_job_can_be_repeated(store, publisher):
    store.outage = "/resources/snapshot/"
    failed = publisher.run_job("edge")
    assert failed.returncode
    assert "closed for maintenance" in failed.stderr
    assert not store.charms[NAME].channels
    store.outage = ""
    assert publisher.run_job("edge").returncode == 0
    assert store.charms[NAME].channels == {"latest/edge": RELEASED}


def test_rejected_charm_stops_the_job_with_the_reason(store, publisher):
    store.rejection = "The icon is too large."
    failed = publisher.run_job()
    assert failed.returncode
    assert store.rejection in failed.stderr
    assert store.charms[NAME] == charmhub.Charm()


@pytest.mark.parametrize(
    ("secret", "message"), [("", "publishing.md"), ("ZXhwaXJlZA==", "no longer valid")]
)
def test_missing_or_expired_secret_is_named(publisher, secret: str, message: str):
    publisher.secret = secret
    failed = publisher.run_job()
    assert failed.returncode
    assert message in failed.stderr
