"""Read a bundle file and its overlays into one document."""

import base64
import json
import os
import pathlib

import yaml

from minijuju.cli import context
from minijuju.model import bundle, errors


def read_merged(bundle_path: str, overlay_paths: list[str]) -> bundle.Document:
    """Return the bundle with all overlays applied, and with absolute paths.

    Every YAML document after the first one is an overlay, including those in the bundle's own
    file. Unknown fields cause a warning on stderr.
    """
    paths = [pathlib.Path(os.path.abspath(path)) for path in (bundle_path, *overlay_paths)]
    merged: bundle.Document = {}
    for path in paths:
        for document in _read_documents(path):
            # An empty application in an overlay removes that application. In the first document
            # it is an error, so that document is kept unmerged for validation to report it.
            merged = bundle.merge(merged, document) if merged else document
            for application in filter(None, (merged.get("applications") or {}).values()):
                _resolve_paths(application, path.parent, paths[0].parent)
    return merged


def _read_documents(path: pathlib.Path) -> list[bundle.Document]:
    text = context.read_file(str(path))
    try:
        parsed = [each for each in yaml.load_all(text, context.yaml_loader()) if each is not None]
        # A round trip through JSON turns all keys into strings. It also copies values that YAML
        # anchors share, so that changing one of them does not change the others.
        documents = json.loads(json.dumps(parsed))
        unknown = [field for document in documents for field in bundle.check_fields(document)]
    except (yaml.YAMLError, TypeError, ValueError, errors.JujuError) as error:
        raise errors.JujuError(f"cannot read bundle {path}: {error}") from None
    if unknown:
        context.print_stderr(f"WARNING ignoring unknown fields in {path}: {', '.join(unknown)}")
    return documents


def _resolve_paths(
    application: bundle.Document, folder: pathlib.Path, bundle_folder: pathlib.Path
) -> None:
    """Make an application's paths absolute, and replace includes with the files' contents.

    An include is an option value that starts with `include-file://` or `include-base64://`. The
    paths of charms and includes are relative to `folder`, the folder of the bundle or overlay file
    that is being read. As in Juju, a resource's path is relative to `bundle_folder` if the file
    exists there, and otherwise to the working directory.
    """
    if (application.get("charm") or "").startswith("."):
        application["charm"] = os.path.abspath(folder / application["charm"])
    resources = application.get("resources") or {}
    for name, path in resources.items():
        if isinstance(path, str):
            in_bundle = bundle_folder / path
            resources[name] = os.path.abspath(in_bundle if in_bundle.exists() else path)
    options = application.get("options") or {}
    for name, value in options.items():
        scheme, separator, path = str(value).partition("://")
        if separator and scheme == "include-file":
            options[name] = context.read_file(str(folder / path))
        elif separator and scheme == "include-base64":
            options[name] = base64.b64encode((folder / path).read_bytes()).decode()
