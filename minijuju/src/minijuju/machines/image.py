"""The machine image: a root directory that all machines share. It is built once and cached.

The image is a minimal installation of the host's distribution, with systemd. It includes a local
apt repository, so that machines can install packages without an external network.

From a shell, run `python -m minijuju.machines.image` with `ensure`, `path`, or `run [--bind
HOST:INSIDE] -- COMMAND`.
"""

import argparse
import contextlib
import dataclasses
import json
import os
import pathlib
import sys
lazy from collections.abc import Sequence

from minijuju.machines import build_root, image_builder, image_recipe, system

SELECTION = "image.json"
"""The file in a controller's home that holds the recipe for its new machines."""


def ensure(
    recipe: image_recipe.Recipe | None = None, *, progress: image_builder.Progress | None = None
) -> pathlib.Path:
    """Check that this host can run machines, build the image if necessary, and return its root.

    Args:
        recipe: the image to build. The default is `image_recipe.read()`.
        progress: called with a short message at the start of each step.

    Raises:
        system.Unsupported: this host cannot run machines.
        system.Error: a step failed. The message names the log file.
    """
    recipe = recipe or image_recipe.read()
    root = image_recipe.path(recipe)
    system.require()
    if root.is_dir():
        return root
    report = progress or (lambda _: None)
    lock = root.parent.with_suffix(".lock")
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(system.locked(lock, blocking=False))
        except BlockingIOError:
            report("Waiting for another process that is building the same machine image")
            stack.enter_context(system.locked(lock))
        if not root.is_dir():
            image_builder.build(recipe, root.parent, report)
    return root


def select(home: pathlib.Path, *, progress: image_builder.Progress | None = None) -> None:
    """Build the current project's image, and make the controller in `home` use that image.

    The project is found from the working directory, and its `pyproject.toml` determines the
    image's recipe. The controller runs in ``/`` and cannot find the project, so this function
    records the recipe in `home`. If the working directory is not in a project, the previously
    recorded recipe is kept.

    Raises:
        system.Error: as `ensure` does.
    """
    in_project = image_recipe.project_table() is not None
    recipe = (None if in_project else _selected_recipe(home)) or image_recipe.read()
    ensure(recipe, progress=progress)
    home.mkdir(parents=True, exist_ok=True)
    part = home / f"{SELECTION}.{os.getpid()}"
    part.write_text(json.dumps(dataclasses.asdict(recipe)))
    part.replace(home / SELECTION)


def ensure_selected(home: pathlib.Path) -> pathlib.Path:
    """Return the root directory of a controller's image, which `select` has recorded."""
    return ensure(_selected_recipe(home))


def _selected_recipe(home: pathlib.Path) -> image_recipe.Recipe | None:
    try:
        return image_recipe.Recipe(**json.loads((home / SELECTION).read_text()))
    except FileNotFoundError:
        return None


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line and return its exit code."""
    parser = argparse.ArgumentParser(
        prog="python -m minijuju.machines.image", description="machine images"
    )
    verbs = parser.add_subparsers(dest="verb", required=True)
    verbs.add_parser("ensure", help="build the image if necessary, and print its directory")
    verbs.add_parser("path", help="print the image's directory without building it")
    runner = verbs.add_parser("run", help="run a command in a temporary copy of the image")
    runner.add_argument("--bind", action="append", default=[], metavar="HOST:INSIDE")
    runner.add_argument("--cwd", default="/root", help="working directory in the image")
    runner.add_argument("--keep", type=pathlib.Path, help="keep written files in this directory")
    runner.add_argument("command", nargs="+")
    options = parser.parse_args(arguments)
    try:
        if options.verb == "path":
            print(image_recipe.path(image_recipe.read()))
            return 0
        root = ensure(progress=lambda text: print(text, file=sys.stderr, flush=True))
        if options.verb == "ensure":
            print(root)
            return 0
        binds: dict[str, str | os.PathLike[str]] = {}
        for bind in options.bind:
            outside, _, inside = bind.rpartition(":")
            binds[inside] = pathlib.Path(outside).resolve()
        with build_root.writable(root, directory=options.keep) as build:
            return build.run(options.command, binds=binds, cwd=options.cwd).returncode
    except system.Error as error:
        print(f"ERROR {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("ERROR Interrupted. No partial image was kept.", file=sys.stderr)
        return 130


if __name__ == "__main__":
    sys.exit(main())
