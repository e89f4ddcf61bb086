"""Commands for models, spaces and the controller, and minijuju's own `up`, `down` and `chaos`."""

import os
from typing import Any
lazy import concurrent.futures
lazy import contextlib
lazy import json
lazy import pathlib
lazy import shutil
lazy import signal
lazy import time

lazy from minijuju.cli import argv, context
lazy from minijuju.machines import image, system
lazy from minijuju.model import behaviour, errors, formats, paths

CLIENT_VERSION = behaviour.for_version(behaviour.DEFAULT).version
GIT_COMMIT = "minijuju"
OWN_FILES = (
    "models",
    "storage",
    "state.db*",
    "daemon.log",
    "image.json*",
    "lock",
    "pid",
    "socket",
)
"""Glob patterns for the files that a controller creates in its home directory."""
DOWN_SECONDS = 120.0
"""How long `down` waits for the daemon to exit."""
MACHINE_FAULTS = (
    *("kill", "start", "pause", "resume", "cut", "mute", "heal", "fill-disk", "free-disk"),
    *("slow-disk", "reboot", "readdress", "ignore-reboots", "allow-reboots"),
)
"""The actions of `chaos` that take machines."""


def require_host() -> None:
    """Raise `errors.JujuError` if this host cannot run machines."""
    try:
        system.require()
    except system.Error as error:
        raise errors.JujuError(str(error)) from None


def ensure_image() -> None:
    """Select the image for new machines. If it must be built, report the progress on stderr."""
    began = time.monotonic()

    def report(step: str) -> None:
        context.print_stderr(f"[{time.monotonic() - began:4.0f} s] {step}")

    try:
        image.select(paths.home(), progress=report)
    except system.Error as error:
        raise errors.JujuError(str(error)) from None


def add_model(ctx: context.Context) -> int:
    """Add a model: `add-model NAME [CLOUD[/REGION]]`."""
    ctx.require_at_least(1, "model name")
    ctx.require_at_most(2)
    require_host()
    name = ctx.arguments[0]
    config = context.parse_settings(ctx.flags.all("config"))
    ctx.call_without_model(
        "add-model", name=name, config=config, switch=not ctx.flags.enabled("no-switch")
    )
    context.print_stderr(
        f"Added '{name}' model on localhost/localhost with credential 'localhost' for user 'admin'"
    )
    return 0


def destroy_model(ctx: context.Context) -> int:
    """Destroy a model, and wait until it is gone: `destroy-model MODEL`."""
    model = ctx.arguments[0] if ctx.arguments else ctx.flags.text("model")
    if not model:
        raise argv.UsageError("no model specified")
    ctx.require_at_most(1)
    ctx.confirm(f"WARNING! This command will destroy the {model!r} model and everything in it.")
    context.print_stderr("Destroying model")
    timeout = ctx.flags.seconds("timeout", 0.0)
    ctx.call_without_model(
        "destroy-model",
        model=model,
        force=ctx.flags.enabled("force"),
        destroy_storage=ctx.flags.enabled("destroy-storage"),
        release_storage=ctx.flags.enabled("release-storage"),
        timeout=timeout or None,
    )
    context.print_stderr("Model destroyed.")
    return 0


def switch(ctx: context.Context) -> int:
    """Show or change the current model: `switch [MODEL]`."""
    ctx.require_at_most(1)
    before = ctx.call_without_model("switch", model="")
    if not ctx.arguments:
        if not before:
            raise errors.JujuError("no model selected")
        print(f"minijuju:admin/{before}")
        return 0
    after = ctx.call_without_model("switch", model=ctx.arguments[0])
    was = f"minijuju:admin/{before}" if before else "minijuju"
    context.print_stderr(f"{was} -> minijuju:admin/{after}")
    return 0


def model_config(ctx: context.Context) -> int:
    """Get or set model options: `model-config [KEY | KEY=VALUE...] [--reset KEYS]`."""
    values = context.parse_settings([word for word in ctx.arguments if "=" in word])
    keys = [word for word in ctx.arguments if "=" not in word]
    if ctx.flags.given("file"):
        read = context.read_yaml(ctx.flags.text("file"))
        values = {**{key: context.scalar_text(value) for key, value in read.items()}, **values}
    known = ctx.call("model-config", values=values, reset=ctx.flags.csv("reset"))
    if values or ctx.flags.given("reset"):
        return 0
    if keys:
        return _show_model_option(ctx, known, keys[0])
    rows = [
        [key, option["Source"], context.scalar_text(option["Value"])]
        for key, option in known.items()
    ]
    return ctx.write_output(known, formats.table(["Attribute", "From", "Value"], rows), "tabular")


def _show_model_option(ctx: context.Context, known: dict[str, Any], key: str) -> int:
    if key not in known:
        raise errors.JujuError(f'key "{key}" not found in "{ctx.model}" model')
    return ctx.write_output({key: known[key]}, context.scalar_text(known[key]["Value"]), "tabular")


def model_constraints(ctx: context.Context) -> int:
    """Show the model's constraints."""
    found = ctx.call("model-constraints")
    return ctx.write_output(
        found, " ".join(f"{key}={value}" for key, value in found.items()), "tabular"
    )


def set_model_constraints(ctx: context.Context) -> int:
    """Replace the model's constraints: `set-model-constraints KEY=VALUE...`."""
    ctx.call("model-constraints", values=argv.parse_pairs(" ".join(ctx.arguments).split()))
    return 0


def show_model(ctx: context.Context) -> int:
    """Show the details of a model: `show-model [MODEL]`."""
    ctx.require_at_most(1)
    model = ctx.arguments[0] if ctx.arguments else ctx.model
    return ctx.write_output(ctx.call_without_model("view", model=model, name="show_model"))


def models(ctx: context.Context) -> int:
    """List the models."""
    found = ctx.call_without_model("view", model="*", name="models")
    rows = [
        [
            entry["short-name"] + ("*" if entry["short-name"] == found["current-model"] else ""),
            f"{entry['cloud']}/{entry['region']}",
            entry.get("type", "lxd"),
            entry["status"]["current"],
            str(len(entry["machines"])),
            "admin",
        ]
        for entry in found["models"]
    ]
    header = ["Model", "Cloud/Region", "Type", "Status", "Machines", "Access"]
    table = "Controller: minijuju\n\n" + formats.table(header, rows, right=(4,))
    return ctx.write_output(found, table, "tabular")


def controllers(ctx: context.Context) -> int:
    """List the controllers. minijuju has only one."""
    current = ctx.call_without_model("switch", model="")
    version = ctx.call_without_model("bootstrap")
    entry = {
        "current-model": f"admin/{current}" if current else "",
        "user": "admin",
        "access": "superuser",
        "uuid": "6d696e69-6a75-4a75-8000-000000000000",
        "cloud": "localhost",
        "region": "localhost",
        "agent-version": version,
    }
    data = {"controllers": {"minijuju": entry}, "current-controller": "minijuju"}
    header = ["Controller", "Model", "User", "Access", "Cloud/Region", "Version"]
    row = ["minijuju*", current or "-", "admin", "superuser", "localhost/localhost", version]
    return ctx.write_output(data, formats.table(header, [row]), "tabular")


def whoami(ctx: context.Context) -> int:
    """Show the current controller, model and user."""
    model = ctx.call_without_model("switch", model="")
    data = {"controller": "minijuju", "model": model, "user": "admin"}
    rows = "\n".join(f"{key.title() + ':':12}{value}" for key, value in data.items() if value)
    return ctx.write_output(data, rows, "tabular")


def version(ctx: context.Context) -> int:
    """Show the Juju client version that minijuju reports: `version [--all]`."""
    text = f"{CLIENT_VERSION}-ubuntu-{system.architecture()}"
    if not ctx.flags.enabled("all"):
        form = ctx.flags.text("format", "smart")
        print(json.dumps(text) if form == "json" else text)
        return 0
    data = {
        "version": text,
        "git-commit": GIT_COMMIT,
        "git-tree-state": "clean",
        "compiler": "minijuju",
        "grade": "stable",
    }
    return ctx.write_output(data, formats.dump(data, "yaml"), "smart")


def ssh_key(ctx: context.Context) -> int:
    """Manage SSH keys: `add-ssh-key KEY...` or `remove-ssh-key KEY...`.

    Juju 4 allows no SSH login until the model has a key.
    """
    ctx.require_at_least(1, "keys")
    adding = ctx.command == "add-ssh-key"
    ctx.call(
        "ssh-keys", add=ctx.arguments if adding else [], remove=[] if adding else ctx.arguments
    )
    return 0


def bootstrap(ctx: context.Context) -> int:
    """Choose how new models behave: `bootstrap [--agent-version 3.6|4.0|4.1] [--awkward SEED]`.

    With a seed, they take the liberties that a slow Juju takes. Without one, they do not.
    """
    ctx.require_at_most(2)
    require_host()
    seed = ctx.flags.text("awkward")
    version = ctx.call_without_model(
        "bootstrap", version=ctx.flags.text("agent-version"), awkward=seed
    )
    mode = f", in the awkward mode with seed {seed}" if seed else ""
    context.print_stderr(f"New models of this controller behave like Juju {version}{mode}")
    return 0


def unsupported(ctx: context.Context) -> int:
    """This Juju command is not supported by minijuju."""
    raise errors.JujuError(f"{ctx.command} is not supported by minijuju")


def up(ctx: context.Context) -> int:
    """Check the host, build the machine image, and start the controller."""
    ctx.require_at_most(0)
    require_host()
    ensure_image()
    ctx.call_without_model("switch", model="")
    context.print_stderr(f"minijuju is running. Its state is in {paths.home()}")
    return 0


def down(ctx: context.Context) -> int:
    """Destroy all models, stop the controller, and remove its files."""
    ctx.require_at_most(0)
    home = paths.home()
    if not home.exists():
        context.print_stderr("minijuju is not running")
        return 0
    found = ctx.call_without_model("view", model="*", name="models")
    failures: list[str] = []
    for model in [entry["short-name"] for entry in found["models"]]:
        context.print_stderr(f"Destroying model {model}")
        try:
            ctx.call_without_model("destroy-model", model=model, force=True, destroy_storage=True)
        except errors.JujuError as error:
            failures.append(f"model {model}: {error.text}")
    _stop_daemon(home)
    if failures:
        raise errors.JujuError("; ".join(failures) + f". The controller's files remain in {home}")
    _remove_files(home)
    context.print_stderr("minijuju is stopped, and its files are removed")
    return 0


def _remove_files(home: pathlib.Path) -> None:
    """Remove the controller's files, and its home directory if that is then empty."""
    for entry in (entry for pattern in OWN_FILES for entry in home.glob(pattern)):
        if entry.is_dir():
            shutil.rmtree(entry, ignore_errors=True)
        else:
            entry.unlink(missing_ok=True)
    left = [entry.name for pattern in OWN_FILES for entry in home.glob(pattern)]
    if left:
        raise errors.JujuError(f"cannot remove {', '.join(left)} in {home}")
    with contextlib.suppress(OSError):
        home.rmdir()


def _stop_daemon(home: pathlib.Path) -> None:
    file = home / "pid"
    if not file.exists():
        return
    number = int(file.read_text())
    with contextlib.suppress(ProcessLookupError):
        os.kill(number, signal.SIGTERM)
    deadline = time.monotonic() + DOWN_SECONDS
    while time.monotonic() < deadline:
        try:
            os.kill(number, 0)
        except ProcessLookupError:
            return
        time.sleep(0.05)
    raise errors.JujuError(f"the controller (process {number}) did not exit")


def add_space(ctx: context.Context) -> int:
    """Move subnets to a new space: `add-space NAME CIDR...`."""
    ctx.require_at_least(1, "space name")
    name, *subnets = ctx.arguments
    ctx.call("add-space", name=name, subnets=subnets)
    context.print_stderr(f'added space "{name}" with subnets {", ".join(subnets)}')
    return 0


def subnets(ctx: context.Context) -> int:
    """List the model's subnets."""
    found = {
        subnet: {
            "type": "ipv6" if ":" in subnet else "ipv4",
            "status": "in-use",
            "space": space,
            "zones": [],
        }
        for subnet, space in ctx.call("subnets").items()
    }
    return ctx.write_output({"subnets": found})


def spaces(ctx: context.Context) -> int:
    """List the model's spaces."""
    held: dict[str, list[str]] = {"alpha": []}
    for subnet, space in ctx.call("subnets").items():
        held.setdefault(space, []).append(subnet)
    rows = [
        ["" if number else name, "" if number else str(index), subnet]
        for index, (name, found) in enumerate(held.items())
        for number, subnet in enumerate(found or [""])
    ]
    shown = [
        {
            "id": str(index),
            "name": name,
            "subnets": {
                subnet: {
                    "type": "ipv6" if ":" in subnet else "ipv4",
                    "provider-id": "",
                    "status": "in-use",
                    "zones": [],
                }
                for subnet in found
            },
        }
        for index, (name, found) in enumerate(held.items())
    ]
    table = formats.table(["Name", "Space ID", "Subnets"], rows)
    return ctx.write_output({"spaces": shown}, table, "tabular")


def chaos(ctx: context.Context) -> int:
    """Inject a fault into machines, or undo one: `chaos ACTION MACHINE...`.

    kill                       Cut the power of all at once. Data that was not flushed is lost.
    start, reboot              Boot again, or reboot cleanly.
    pause, resume              Freeze or thaw all processes.
    cut [--from MACHINES]      Drop all traffic to and from other machines.
    mute --to MACHINES         Drop only the traffic sent to these machines.
    heal [--from MACHINES]     Undo cut and mute.
    fill-disk [--leave-mib N]  Fill the disk. free-disk undoes this.
    slow-disk --iops N         Limit reads and writes per second. 0 removes the limit.
    readdress                  Give the machine a new IP address.
    ignore-reboots             Make `juju-reboot` restart only the agent, until allow-reboots.

    `chaos drop-relation ID...` deletes relations without `relation-broken`. The units still list
    them. With --departed, the units run `relation-departed` after the deletion.

    After `chaos fail-reveal`, `show-secret --reveal` prints an error instead of the content, and
    exits with 0. `chaos allow-reveal` undoes this.
    """
    if ctx.arguments[:1] in (["fail-reveal"], ["allow-reveal"]):
        ctx.require_at_most(1)
        ctx.call("fail-reveal", fails=ctx.arguments[0] == "fail-reveal")
        return 0
    ctx.require_at_least(2, "action and machine")
    action, *machines = ctx.arguments
    if action == "drop-relation":
        ctx.call("drop-relations", ids=ctx.arguments[1:], departed=ctx.flags.enabled("departed"))
        return 0
    if (action == "mute") != bool(ctx.flags.csv("to")):
        raise argv.UsageError("--to MACHINES is required by chaos mute and invalid otherwise")
    if action not in MACHINE_FAULTS:
        raise argv.UsageError(
            f'unknown chaos action "{action}": use {", ".join(MACHINE_FAULTS)}, drop-relation, '
            "fail-reveal or allow-reveal"
        )

    def inject(machine: str) -> str:
        return ctx.call(
            "chaos",
            action=action,
            machine=machine,
            others=ctx.flags.csv("from") or ctx.flags.csv("to"),
            leave_mib=ctx.flags.integer("leave-mib", 0),
            iops=ctx.flags.integer("iops", 0),
        )

    with concurrent.futures.ThreadPoolExecutor(len(machines)) as pool:
        for warning in filter(None, (pool.map if action == "kill" else map)(inject, machines)):
            context.print_stderr(f"WARNING {warning}")
    return 0
