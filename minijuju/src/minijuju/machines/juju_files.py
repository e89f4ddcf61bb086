"""Juju's files in a machine: the `jujud` service, the hook tools, and the units' directories."""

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


def service_name(machine: str) -> str:
    """Return the name of the `jujud` service of the machine with this ID."""
    return f"jujud-machine-{machine}.service"


def install(root: pathlib.Path, machine: str, version: str) -> None:
    """Install the hook tool client, and the `jujud` service that the agents depend on.

    Args:
        root: the machine's root directory.
        machine: the machine's ID.
        version: the Juju version to report.
    """
    for name in ("hook-tool", "jujud"):
        target = _host_path(root, PROGRAMS_INSIDE) / name
        target.parent.mkdir(parents=True, exist_ok=True)
        if target.exists() and target.read_bytes() == (PROGRAMS / name).read_bytes():
            continue
        part = target.with_name(f".{name}")
        shutil.copyfile(PROGRAMS / name, part)
        part.chmod(0o755)
        part.rename(target)
    own = _host_path(root, hookcontext.TOOLS_DIR) / f"machine-{machine}"
    own.mkdir(exist_ok=True)
    whole = f"{version}-ubuntu-{system.architecture()}"
    (own / "downloaded-tools.txt").write_text(f'{{"version":"{whole}"}}\n')
    if not (own / "jujud").is_symlink():
        (own / "jujud").symlink_to(f"{PROGRAMS_INSIDE}/jujud")
    for name in toolserver.EXEC_TOOLS:
        link = root / "usr/bin" / name
        if not link.is_symlink():
            link.symlink_to(CLIENT_INSIDE)
    name = service_name(machine)
    service = root / "etc/systemd/system" / name
    text = SERVICE.format(machine=machine)
    if not service.exists() or service.read_text() != text:
        service.write_text(text)
    wanted = root / "etc/systemd/system/multi-user.target.wants" / name
    wanted.parent.mkdir(parents=True, exist_ok=True)
    if not wanted.is_symlink():
        wanted.symlink_to(f"/etc/systemd/system/{name}")


def create_unit(root: pathlib.Path, unit: str, model: str, omitted: frozenset[str]) -> None:
    """Create a unit's directories, and a symbolic link for each hook tool.

    Args:
        root: the machine's root directory.
        unit: the unit's name.
        model: the model's UUID.
        omitted: the hook tools that the model's Juju version does not have.
    """
    name = hookcontext.tag(unit)
    base = _host_path(root, hookcontext.AGENTS_DIR) / name
    for folder in ("charm", "resources", "state"):
        (base / folder).mkdir(parents=True, exist_ok=True)
    if not (base / "agent.conf").exists():
        (base / "agent.conf").write_text(f"tag: {name}\nmodel: model-{model}\n")
    tools = _host_path(root, hookcontext.TOOLS_DIR) / name
    tools.mkdir(parents=True, exist_ok=True)
    for tool in set(toolserver.names()) - omitted:
        link = tools / tool
        if not link.is_symlink():
            link.symlink_to(CLIENT_INSIDE)


def remove_other_units(root: pathlib.Path, wanted: set[str]) -> None:
    """Remove the directories of all units whose tags are not in `wanted`.

    Like Juju's deployer, this leaves alone whatever those units installed or started.

    Raises:
        system.CommandError: a directory could not be removed, for example because a process was
            writing to it.
    """
    for place in _host_path(root, hookcontext.AGENTS_DIR).glob("unit-*"):
        if place.name not in wanted:
            # Use a subprocess. `shutil.rmtree` waits for the GIL after each file, which is slow.
            system.run(
                "rm", "-rf", "--", _host_path(root, hookcontext.TOOLS_DIR) / place.name, place
            )


def _host_path(root: pathlib.Path, path: str) -> pathlib.Path:
    """Return the host path of an absolute path in the machine."""
    return root / path.lstrip("/")
