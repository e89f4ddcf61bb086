"""Commands for applications, units, relations, resources, storage and machines."""

import os
from typing import Any
lazy import re

lazy from minijuju.cli import argv, context
lazy from minijuju.cli.commands import bundles, models
lazy from minijuju.model import errors, formats

UNIT = re.compile(r"^[a-z][a-z0-9-]*/\d+$")


def _charm_path(charm: str) -> str:
    """Return the absolute path of a local charm or bundle.

    Raises:
        errors.JujuError: the argument is a Charmhub name, or the file does not exist.
    """
    if not charm.startswith(("./", "../", "/")):
        if os.path.exists(charm):
            raise errors.JujuError(
                f'The charm or bundle "{charm}" is ambiguous.\n'
                f"To deploy a local charm or bundle, run `juju deploy ./{charm}`.\n"
                f"To deploy a charm or bundle from CharmHub, run `juju deploy ch:{charm}`."
            )
        raise errors.JujuError(
            f'selecting releases: charm or bundle not found for charm "{charm}": minijuju has no '
            "Charmhub, give the path of a .charm file"
        )
    if not os.path.exists(charm):
        raise errors.JujuError(f'cannot find charm file "{charm}": file does not exist')
    return os.path.abspath(charm)


def _bundle_file(path: str) -> str:
    """Return the bundle file that `path` refers to, or "" if `path` is a charm."""
    if not os.path.isdir(path):
        return path if path.endswith((".yaml", ".yml")) else ""
    inside = os.path.join(path, "bundle.yaml")
    is_charm = os.path.exists(os.path.join(path, "metadata.yaml"))
    return inside if os.path.exists(inside) and not is_charm else ""


def _resources(ctx: context.Context) -> dict[str, str]:
    found: dict[str, str] = {}
    for name, path in argv.parse_pairs(ctx.flags.all("resource")).items():
        if not os.path.isfile(path):
            raise errors.JujuError(
                f'file for resource "{name}": open {path}: no such file or directory'
            )
        found[name] = os.path.abspath(path)
    return found


def _config(ctx: context.Context, application: str) -> dict[str, str]:
    """Return the options from `--config KEY=VALUE` and `--config FILE`."""
    values: dict[str, str] = {}
    for item in ctx.flags.all("config"):
        if "=" in item:
            values.update(context.parse_settings([item]))
            continue
        values.update(_config_from_file(item, application))
    return values


def _config_from_file(path: str, application: str) -> dict[str, str]:
    read = context.read_yaml(path)
    part = read.get(application, read)
    if not isinstance(part, dict):
        raise errors.JujuError(f'no settings found for "{application}" in {path}')
    return {str(key): context.scalar_text(value) for key, value in part.items()}


def _constraints(ctx: context.Context) -> dict[str, str]:
    return argv.parse_pairs(" ".join(ctx.flags.all("constraints")).split())


def _report_removal(result: dict[str, Any]) -> int:
    """Print the messages and errors of a removal, and return its exit code."""
    for line in result["messages"]:
        print(line)
    context.print_stderr(*[f"ERROR {text}" for text in result.get("errors", [])])
    return int(result.get("code", 0))


def deploy(ctx: context.Context) -> int:
    """Deploy a local charm or bundle.

    deploy CHARM [APPLICATION]
    deploy BUNDLE [--overlay FILE]...
    """
    ctx.require_at_least(1, "charm or bundle")
    ctx.require_at_most(2)
    charm = _charm_path(ctx.arguments[0])
    if bundle_file := _bundle_file(charm):
        return bundles.deploy_bundle(ctx, bundle_file)
    if rejected := [f"--{flag}" for flag in ("map-machines", "overlay") if ctx.flags.given(flag)]:
        raise errors.JujuError(
            f"options provided but not supported when deploying a charm: {', '.join(rejected)}"
        )
    if ctx.flags.enabled("dry-run"):
        raise errors.JujuError("minijuju supports deploy --dry-run only for bundles")
    application = ctx.arguments[1] if len(ctx.arguments) > 1 else ""
    models.ensure_image()
    units = _num_units(ctx) if ctx.flags.given("num-units") else None
    result = ctx.call(
        "deploy",
        charm=charm,
        application=application,
        num_units=units,
        config=_config(ctx, application),
        resources=_resources(ctx),
        storage=argv.parse_pairs(ctx.flags.all("storage")),
        attach_storage=ctx.flags.csv("attach-storage"),
        to=ctx.flags.csv("to"),
        base=ctx.flags.text("base"),
        constraints=_constraints(ctx),
        bind=ctx.flags.text("bind"),
        trust=ctx.flags.enabled("trust"),
        force=ctx.flags.enabled("force"),
    )
    context.print_stderr(*result.get("messages", []))
    return 0


def _num_units(ctx: context.Context) -> int:
    """Return the value of `--num-units`, which must be positive."""
    count = ctx.flags.integer("num-units", 1)
    if count < 1:
        raise argv.UsageError("--num-units must be a positive integer")
    return count


def refresh(ctx: context.Context) -> int:
    """Switch an application to a new charm file: `refresh APPLICATION --path CHARM`."""
    application = ctx.single_argument("application")
    path = ctx.flags.text("path")
    resources = _resources(ctx)
    config = _config(ctx, application)
    if not path and not resources and not config and not ctx.flags.enabled("trust"):
        raise errors.JujuError(
            f'"{application}" is a local charm: give the path of its new .charm file with --path'
        )
    result = ctx.call(
        "refresh",
        application=application,
        charm=_charm_path(path) if path else "",
        config=config,
        resources=resources,
        storage=argv.parse_pairs(ctx.flags.all("storage")),
        trust=ctx.flags.enabled("trust"),
        force=ctx.flags.enabled("force"),
        force_units=ctx.flags.enabled("force-units"),
    )
    context.print_stderr(f'Added local charm "{result["charm"]}" to the model')
    return 0


def add_unit(ctx: context.Context) -> int:
    """Add units: `add-unit APPLICATION`."""
    application = ctx.single_argument("application")
    models.ensure_image()
    ctx.call(
        "add-unit",
        application=application,
        num_units=_num_units(ctx),
        to=ctx.flags.csv("to"),
        attach_storage=ctx.flags.csv("attach-storage"),
    )
    return 0


def remove_unit(ctx: context.Context) -> int:
    """Remove units: `remove-unit UNIT...`."""
    ctx.require_at_least(1, "units")
    units = ctx.flags.integer("num-units", 0)
    params: dict[str, Any] = {
        "units": ctx.arguments,
        "num_units": units or None,
        "force": ctx.flags.enabled("force"),
        "no_wait": ctx.flags.enabled("no-wait"),
        "destroy_storage": ctx.flags.enabled("destroy-storage"),
    }
    if ctx.flags.enabled("dry-run"):
        return _report_removal(ctx.call("remove-unit", **params, dry_run=True))
    if not ctx.flags.enabled("no-prompt"):
        planned = ctx.call("remove-unit", **params, dry_run=True)
        ctx.confirm("\n".join(planned["messages"]))
    return _report_removal(ctx.call("remove-unit", **params))


def remove_application(ctx: context.Context) -> int:
    """Remove applications: `remove-application APPLICATION...`."""
    ctx.require_at_least(1, "application")
    dry = ctx.flags.enabled("dry-run")
    if not dry:
        ctx.confirm("\n".join(f"will remove application {name}" for name in ctx.arguments))
    return _report_removal(
        ctx.call(
            "remove-application",
            applications=ctx.arguments,
            force=ctx.flags.enabled("force"),
            no_wait=ctx.flags.enabled("no-wait"),
            destroy_storage=ctx.flags.enabled("destroy-storage"),
            dry_run=dry,
        )
    )


def integrate(ctx: context.Context) -> int:
    """Add a relation: `integrate APPLICATION[:ENDPOINT] APPLICATION[:ENDPOINT]`."""
    if len(ctx.arguments) != 2:
        raise errors.JujuError("an integration must involve two applications")
    ctx.call("integrate", first=ctx.arguments[0], second=ctx.arguments[1])
    return 0


def remove_relation(ctx: context.Context) -> int:
    """Remove a relation: `remove-relation APPLICATION APPLICATION` or `remove-relation ID`."""
    if len(ctx.arguments) not in (1, 2):
        raise errors.JujuError("a relation must involve two applications")
    second = ctx.arguments[1] if len(ctx.arguments) > 1 else ""
    ctx.call(
        "remove-relation", first=ctx.arguments[0], second=second, force=ctx.flags.enabled("force")
    )
    return 0


def suspend_relation(ctx: context.Context) -> int:
    """Suspend or resume relations: `suspend-relation ID...` or `resume-relation ID...`."""
    ctx.require_at_least(1, "relation ids")
    for word in ctx.arguments:
        if not word.isdecimal():
            raise argv.UsageError(f'relation ID "{word}" not valid')
    ids = [int(word) for word in ctx.arguments]
    ctx.call("set-relations-suspended", ids=ids, suspended=ctx.command == "suspend-relation")
    return 0


def config(ctx: context.Context) -> int:
    """Get or set options: `config APPLICATION [KEY | KEY=VALUE...]`."""
    ctx.require_at_least(1, "application name")
    application, *words = ctx.arguments
    values = context.parse_settings([word for word in words if "=" in word])
    keys = [word for word in words if "=" not in word]
    if ctx.flags.given("file"):
        values = {**_config_from_file(ctx.flags.text("file"), application), **values}
    reset = ctx.flags.csv("reset")
    if values or reset:
        from_file = ctx.flags.given("file")
        ctx.call(
            "config", application=application, values=values, reset=reset, from_file=from_file
        )
        return 0
    shown = ctx.view("config", application=application)
    if not keys:
        return ctx.write_output(shown)
    known = {**shown["settings"], **shown["application-config"]}
    if keys[0] not in known:
        raise errors.JujuError(
            f'key "{keys[0]}" not found in "{application}" application config or charm settings'
        )
    value = known[keys[0]].get("value")
    return ctx.write_output(value, context.scalar_text(value), "plain")


def trust(ctx: context.Context) -> int:
    """Grant or remove access to the cloud credential: `trust APPLICATION [--remove]`."""
    ctx.call(
        "trust",
        application=ctx.single_argument("application name"),
        remove=ctx.flags.enabled("remove"),
    )
    return 0


def expose(ctx: context.Context) -> int:
    """Set the exposed flag in the status: `expose APPLICATION` or `unexpose APPLICATION`."""
    ctx.call(
        "expose",
        application=ctx.single_argument("application name"),
        exposed=ctx.command == "expose",
    )
    return 0


def resolved(ctx: context.Context) -> int:
    """Retry or skip failed hooks: `resolved [UNIT...] [--no-retry] [--all]`."""
    everything = ctx.flags.enabled("all")
    if not everything:
        ctx.require_at_least(1, "unit")
    for name in ctx.arguments:
        if not UNIT.match(name):
            raise argv.UsageError(f'unit name "{name}" not valid')
    ctx.call(
        "resolved",
        units=ctx.arguments,
        no_retry=ctx.flags.enabled("no-retry"),
        everything=everything,
    )
    return 0


def attach_resource(ctx: context.Context) -> int:
    """Upload a resource: `attach-resource APPLICATION NAME=FILE`."""
    if len(ctx.arguments) != 2:
        raise argv.UsageError("expected an application and NAME=FILE")
    ((name, path),) = argv.parse_pairs(ctx.arguments[1:]).items()
    if not os.path.isfile(path):
        raise errors.JujuError(f"open {path}: no such file or directory")
    ctx.call(
        "attach-resource", application=ctx.arguments[0], name=name, path=os.path.abspath(path)
    )
    return 0


def resources(ctx: context.Context) -> int:
    """List an application's resources: `resources APPLICATION`."""
    found = ctx.view("resources", application=ctx.single_argument("application name"))
    rows = [[row["name"], "admin", row["revision"]] for row in found["resources"]]
    if not rows:
        return ctx.write_output(found, "No resources to display.", "tabular")
    return ctx.write_output(
        found, formats.table(["Resource", "Supplied by", "Revision"], rows), "tabular"
    )


def add_storage(ctx: context.Context) -> int:
    """Add storage to a unit: `add-storage UNIT NAME[=DIRECTIVE]...`."""
    ctx.require_at_least(2, "unit and storage")
    unit, *words = ctx.arguments
    directives = argv.parse_pairs([word if "=" in word else f"{word}=1" for word in words])
    for name in ctx.call("add-storage", unit=unit, storage=directives):
        context.print_stderr(f"added storage {name} to {unit}")
    return 0


def attach_storage(ctx: context.Context) -> int:
    """Attach detached storage to a unit: `attach-storage UNIT STORAGE...`."""
    ctx.require_at_least(2, "unit and storage")
    unit, *storage = ctx.arguments
    ctx.call("attach-storage", unit=unit, storage=storage)
    for name in storage:
        context.print_stderr(f"attaching {name} to {unit}")
    return 0


def detach_storage(ctx: context.Context) -> int:
    """Detach storage from its unit: `detach-storage STORAGE...`."""
    ctx.require_at_least(1, "storage")
    ctx.call("detach-storage", storage=ctx.arguments, force=ctx.flags.enabled("force"))
    for name in ctx.arguments:
        context.print_stderr(f"detaching {name}")
    return 0


def remove_storage(ctx: context.Context) -> int:
    """Remove storage: `remove-storage STORAGE...`."""
    ctx.require_at_least(1, "storage")
    destroy = not ctx.flags.enabled("no-destroy")
    ctx.call(
        "remove-storage", storage=ctx.arguments, force=ctx.flags.enabled("force"), destroy=destroy
    )
    for name in ctx.arguments:
        context.print_stderr(f"{'removing' if destroy else 'detaching'} {name}")
    return 0


def storage(ctx: context.Context) -> int:
    """List the model's storage."""
    found = ctx.view("storage")
    if not found:
        context.print_stderr("No storage to display.")
        return ctx.write_output({}, "", "tabular")
    return ctx.write_output(found, formats.storage_table(found), "tabular")


def add_machine(ctx: context.Context) -> int:
    """Add empty machines: `add-machine [zone=ZONE] [-n N]`."""
    ctx.require_at_most(1)
    if ctx.arguments and not ctx.arguments[0].startswith("zone="):
        raise errors.JujuError(f'placement "{ctx.arguments[0]}" is not supported by minijuju')
    models.ensure_image()
    machines = ctx.call(
        "add-machine",
        count=ctx.flags.integer("n", 1),
        base=ctx.flags.text("base"),
        constraints=_constraints(ctx),
        placement=ctx.arguments[0] if ctx.arguments else "",
    )
    context.print_stderr(*[f"created machine {name}" for name in machines])
    return 0


def remove_machine(ctx: context.Context) -> int:
    """Remove machines: `remove-machine MACHINE...`."""
    ctx.require_at_least(1, "machines")
    dry = ctx.flags.enabled("dry-run")
    if not dry:
        ctx.confirm("\n".join(f"will remove machine {name}" for name in ctx.arguments))
    return _report_removal(
        ctx.call(
            "remove-machine",
            machines=ctx.arguments,
            force=ctx.flags.enabled("force"),
            keep=ctx.flags.enabled("keep-instance"),
            dry_run=dry,
        )
    )


def constraints(ctx: context.Context) -> int:
    """Show an application's constraints: `constraints APPLICATION`. Only `zones` has an effect."""
    ctx.require_at_least(1, "application name")
    if ctx.command == "set-constraints":
        raise errors.JujuError("set-constraints is not supported by minijuju")
    shown = ctx.view("show_application", applications=ctx.arguments[:1])
    found = shown[ctx.arguments[0]]["constraints"]
    return ctx.write_output(
        found, " ".join(f"{key}={value}" for key, value in found.items()), "tabular"
    )
