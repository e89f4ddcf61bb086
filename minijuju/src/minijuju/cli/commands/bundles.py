"""The `deploy` command, when its argument is a bundle."""

lazy from minijuju.cli import argv, bundle_files, context
lazy from minijuju.cli.commands import models
lazy from minijuju.model import bundle, errors

_CHARM_ONLY_FLAGS = (
    "attach-storage",
    "base",
    "bind",
    "config",
    "constraints",
    "num-units",
    "resource",
    "series",
    "to",
)


def deploy_bundle(ctx: context.Context, path: str) -> int:
    """Deploy the bundle file at `path` with the overlays from `--overlay`."""
    ctx.require_at_most(1)
    if rejected := [f"--{flag}" for flag in _CHARM_ONLY_FLAGS if ctx.flags.given(flag)]:
        raise errors.JujuError(
            f"options provided but not supported when deploying a bundle: {', '.join(rejected)}"
        )
    document = bundle_files.read_merged(path, ctx.flags.all("overlay"))
    document = bundle.merge(document, _storage_overlay(ctx, document))
    _check_trust(ctx, bundle.parse(document))
    mappings = ctx.flags.csv("map-machines")
    machine_map = argv.parse_pairs([mapping for mapping in mappings if mapping != "existing"])
    dry_run = ctx.flags.enabled("dry-run")
    if not dry_run:
        models.ensure_image()
    changes = ctx.call(
        "deploy-bundle",
        document=document,
        machine_map=machine_map,
        use_existing="existing" in mappings,
        force=ctx.flags.enabled("force"),
        dry_run=dry_run,
    )
    if not changes:
        context.print_stderr("No changes to apply.")
        return 0
    print("Changes to deploy bundle:" if dry_run else "Executing changes:")
    print("\n".join(f"- {change}" for change in changes), flush=True)
    if not dry_run:
        context.print_stderr("Deploy of bundle completed.")
    return 0


def _storage_overlay(ctx: context.Context, document: bundle.Document) -> bundle.Document:
    """Return an overlay for the `--storage APPLICATION:NAME=DIRECTIVE` flags."""
    applications: bundle.Document = {}
    for key, directive in argv.parse_pairs(ctx.flags.all("storage")).items():
        application, _, name = key.partition(":")
        if not name or application not in (document.get("applications") or {}):
            raise errors.JujuError(
                f'invalid --storage "{key}": expected APPLICATION:NAME, with an application '
                "from the bundle"
            )
        applications.setdefault(application, {"storage": {}})["storage"][name] = directive
    return {"applications": applications}


def _check_trust(ctx: context.Context, wanted: bundle.Bundle) -> None:
    names = [name for name, application in wanted.applications.items() if application.trust]
    if names and not ctx.flags.enabled("trust"):
        raise errors.JujuError(
            f"the bundle needs access to your cloud credentials for: {', '.join(names)}. "
            "Nothing was deployed. To allow it, repeat the command with --trust"
        )
