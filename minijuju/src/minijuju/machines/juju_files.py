"""What of Juju lies in a machine: the programs of its agents, and the directories of its units."""

from __future__ import annotations

import pathlib
import shutil

from minijuju.agent import agent, hookcontext, toolserver
from minijuju.machines import system

PROGRAMS = pathlib.Path(agent.__file__).with_name("tools")
PROGRAMS_INSIDE = "/var/lib/juju/tools/minijuju"
CLIENT_INSIDE = f"{PROGRAMS_INSIDE}/hook-tool"
SERVICE = """\
[Unit]
Description=juju agent for machine-{machine}
After=basic.target
StartLimitIntervalSec=0

[Service]
ExecStart=/var/lib/juju/tools/machine-{machine}/jujud machine
Restart=always
RestartSec=1

[Install]
WantedBy=multi-user.target
"""


def install(root: pathlib.Path, machine: str, version: str) -> None:
    """Bring the hook tools' client, and the service without which there is no agent.

    Args:
        root: the machine's root directory.
        machine: its id.
        version: that of Juju.
    """
    for name in ("hook-tool", "jujud"):
        target = _inside(root, PROGRAMS_INSIDE) / name
        target.parent.mkdir(parents=True, exist_ok=True)
        if target.exists() and target.read_bytes() == (PROGRAMS / name).read_bytes():
            continue
        part = target.with_name(f".{name}")
        shutil.copyfile(PROGRAMS / name, part)
        part.chmod(0o755)
        part.rename(target)
    own = _inside(root, hookcontext.TOOLS) / f"machine-{machine}"
    own.mkdir(exist_ok=True)
    whole = f"{version}-ubuntu-{system.architecture()}"
    (own / "downloaded-tools.txt").write_text(f'{{"version":"{whole}"}}\n')
    if not (own / "jujud").is_symlink():
        (own / "jujud").symlink_to(f"{PROGRAMS_INSIDE}/jujud")
    for name in toolserver.EXECUTORS:
        link = root / "usr/bin" / name
        if not link.is_symlink():
            link.symlink_to(CLIENT_INSIDE)
    name = f"jujud-machine-{machine}.service"
    service = root / "etc/systemd/system" / name
    text = SERVICE.format(machine=machine)
    if not service.exists() or service.read_text() != text:
        service.write_text(text)
    wanted = root / "etc/systemd/system/multi-user.target.wants" / name
    wanted.parent.mkdir(parents=True, exist_ok=True)
    if not wanted.is_symlink():
        wanted.symlink_to(f"/etc/systemd/system/{name}")


def make_unit(root: pathlib.Path, unit: str, model: str) -> None:
    """Make a unit's directories and the links that are its hook tools.

    Args:
        root: the machine's root directory.
        unit: its name.
        model: the model's UUID.
    """
    name = hookcontext.tag(unit)
    base = _inside(root, hookcontext.AGENTS) / name
    for folder in ("charm", "resources", "state"):
        (base / folder).mkdir(parents=True, exist_ok=True)
    if not (base / "agent.conf").exists():
        (base / "agent.conf").write_text(f"tag: {name}\nmodel: model-{model}\n")
    tools = _inside(root, hookcontext.TOOLS) / name
    tools.mkdir(parents=True, exist_ok=True)
    for tool in toolserver.names():
        link = tools / tool
        if not link.is_symlink():
            link.symlink_to(CLIENT_INSIDE)


def recall(root: pathlib.Path, wanted: set[str]) -> None:
    """Remove the directories of units that are not on the machine any more.

    As the deployer does; what such a unit has installed or runs is left as it is.

    Raises:
        system.CommandError: one is still there, as where something wrote into it meanwhile.
    """
    for place in _inside(root, hookcontext.AGENTS).glob("unit-*"):
        if place.name not in wanted:
            # Not `shutil.rmtree`: for each file it waits for the controller's other threads.
            system.run("rm", "-rf", "--", _inside(root, hookcontext.TOOLS) / place.name, place)


def _inside(root: pathlib.Path, path: str) -> pathlib.Path:
    """An absolute path of the machine as the host sees it."""
    return root / path.lstrip("/")
