"""Commands that manage user secrets and show all secrets."""

from typing import Any

lazy from minijuju.cli import argv, context
lazy from minijuju.model import formats


def _content(ctx: context.Context, words: list[str]) -> dict[str, str]:
    """Return the content from `--file` and `KEY=VALUE` arguments. `KEY#file=PATH` reads a file."""
    values: dict[str, str] = {}
    if ctx.flags.given("file"):
        read = context.read_yaml(ctx.flags.text("file"), as_text=True)
        values = {key: context.scalar_text(value) for key, value in read.items()}
    for key, value in argv.parse_pairs(words).items():
        if key.endswith("#file"):
            content = context.read_bytes(value)
            values[key.removesuffix("#file")] = content.decode(errors="surrogateescape")
        else:
            values[key] = value
    return values


def add_secret(ctx: context.Context) -> int:
    """Create a user secret, and print its URI: `add-secret NAME KEY=VALUE...`."""
    ctx.require_at_least(1, "secret name")
    name, *words = ctx.arguments
    print(
        ctx.call("add-secret", name=name, data=_content(ctx, words), info=ctx.flags.text("info"))
    )
    return 0


def update_secret(ctx: context.Context) -> int:
    """Change a user secret: `update-secret NAME|URI [KEY=VALUE...]`."""
    ctx.require_at_least(1, "secret URI")
    secret, *words = ctx.arguments
    ctx.call(
        "update-secret",
        secret=secret,
        data=_content(ctx, words) or None,
        info=ctx.flags.text("info") if ctx.flags.given("info") else None,
        name=ctx.flags.text("name"),
        auto_prune=ctx.flags.enabled("auto-prune") if ctx.flags.given("auto-prune") else None,
    )
    return 0


def grant_secret(ctx: context.Context) -> int:
    """Grant or revoke access: `grant-secret|revoke-secret NAME|URI APPLICATION[,...]`."""
    ctx.require_at_least(2, "secret and application")
    ctx.require_at_most(2)
    applications = [name for name in ctx.arguments[1].split(",") if name]
    ctx.call(ctx.command, secret=ctx.arguments[0], applications=applications)
    return 0


def remove_secret(ctx: context.Context) -> int:
    """Remove a user secret or one revision: `remove-secret NAME|URI [--revision N]`."""
    revision = ctx.flags.integer("revision", 0)
    ctx.call("remove-secret", secret=ctx.single_argument("secret URI"), revision=revision or None)
    return 0


def secrets(ctx: context.Context) -> int:
    """List the model's secrets."""
    found: dict[str, Any] = ctx.view("secrets", owner=ctx.flags.text("owner"))
    rows = [
        [
            key,
            secret.get("name") or secret.get("label") or "-",
            secret["owner"],
            secret.get("rotation", "never"),
            str(secret["revision"]),
            secret["updated"],
        ]
        for key, secret in found.items()
    ]
    header = ["ID", "Name", "Owner", "Rotation", "Revision", "Last updated"]
    return ctx.write_output(
        found, formats.table(header, rows, right=(4,)) if rows else "", "tabular"
    )


def show_secret(ctx: context.Context) -> int:
    """Show a secret: `show-secret NAME|URI [--reveal] [--revisions] [--revision N]`."""
    found = ctx.view(
        "show_secret",
        secret=ctx.single_argument("secret URI"),
        reveal=ctx.flags.enabled("reveal"),
        revisions=ctx.flags.enabled("revisions"),
        revision=ctx.flags.integer("revision", 0) or None,
    )
    for shown in found.values():
        if "content" in shown and ctx.flags.text("format", "yaml") == "yaml":
            shown["content"] = shown["content"]["Data"]  # Only Juju's JSON has this level.
    return ctx.write_output(found)
