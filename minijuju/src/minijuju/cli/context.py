"""Helpers for all commands: arguments, calls to the controller, output, and reading files."""

import os
import sys
from typing import Any

lazy import yaml

lazy from minijuju.cli import argv
lazy from minijuju.controller import client
lazy from minijuju.model import errors, formats


class Context:
    """One invocation of the command line.

    Attributes:
        command: the command's name.
        flags: the command's parsed arguments.
    """

    def __init__(self, command: str, flags: argv.Flags) -> None:
        self.command = command
        self.flags = flags

    @property
    def arguments(self) -> list[str]:
        """The positional arguments."""
        return self.flags.positionals

    @property
    def model(self) -> str:
        """The model from `--model` or the environment, or "" for the current model."""
        named = self.flags.text("model")
        return named or os.environ.get("MINIJUJU_MODEL") or os.environ.get("JUJU_MODEL") or ""

    def single_argument(self, what: str) -> str:
        """Return the only positional argument. `what` names the argument in the error message."""
        self.require_at_least(1, what)
        self.require_at_most(1)
        return self.arguments[0]

    def require_at_least(self, count: int, what: str) -> None:
        """Raise a usage error if there are fewer than `count` positional arguments."""
        if len(self.arguments) < count:
            raise argv.UsageError(f"no {what} specified")

    def require_at_most(self, count: int) -> None:
        """Raise a usage error if there are more than `count` positional arguments."""
        if len(self.arguments) > count:
            rest = ", ".join(f'"{word}"' for word in self.arguments[count:])
            raise argv.UsageError(f"unrecognized args: [{rest}]")

    def call(self, method: str, **params: Any) -> Any:
        """Call an API method of the controller for the selected model."""
        return client.call(method, {"model": self.model, **params})

    def call_without_model(self, method: str, **params: Any) -> Any:
        """Call an API method of the controller without passing the selected model."""
        return client.call(method, params)

    def call_with_streams(self, method: str, **params: Any) -> Any:
        """Call an API method that runs a command on this process's stdin, stdout and stderr."""
        return client.call(method, {"model": self.model, **params}, fds=(0, 1, 2))

    def view(self, name: str, **params: Any) -> Any:
        """Ask the controller for the data of a read-only command. See `controller.views`."""
        return self.call("view", name=name, **params)

    def write_output(self, data: Any, table: str | None = None, default: str = "yaml") -> int:
        """Write `data` in the format from `--format`, or write `table` for a tabular format.

        The output goes to stdout, or to the file from `--output`.

        Returns:
            0, so that a command can return it as its exit code.
        """
        form = self.flags.text("format", default)
        if table is not None and form in ("tabular", "plain", "smart"):
            text = table
        else:
            text = formats.dump(data, form)
        output = self.flags.text("output")
        if output:
            with open(output, "w") as stream:
                stream.write(text + "\n")
        elif text:
            print(text)
        return 0

    def confirm(self, warning: str) -> None:
        """Ask the user to confirm a destructive command, unless `--no-prompt` was given."""
        if self.flags.enabled("no-prompt"):
            return
        print_stderr(warning)
        print("\nContinue [y/N]? ", end="", file=sys.stderr, flush=True)
        if sys.stdin.readline().strip().lower() not in ("y", "yes"):
            raise errors.JujuError(f"{self.command}: aborted")


def print_stderr(*lines: str) -> None:
    """Print messages for the user to stderr, because stdout is reserved for data."""
    for line in lines:
        print(line, file=sys.stderr, flush=True)


def read_file(path: str) -> str:
    """Return the text of a local file, or of stdin for `-`.

    Raises:
        errors.JujuError: the file cannot be read.
    """
    return sys.stdin.read() if path == "-" else read_bytes(path).decode()


def read_bytes(path: str) -> bytes:
    """Return the content of a local file.

    Raises:
        errors.JujuError: the file cannot be read.
    """
    try:
        with open(path, "rb") as stream:
            return stream.read()
    except OSError as error:
        raise errors.JujuError(f"open {path}: {(error.strerror or str(error)).lower()}") from None


def yaml_value(text: str) -> Any:
    """Parse YAML as Juju does.

    Raises:
        yaml.YAMLError: the text is not valid YAML.
    """
    return yaml.load(text, Loader=yaml_loader())


def yaml_loader() -> Any:
    """Return a YAML loader class that behaves like Juju's parser, yaml.v2.

    Timestamps stay strings. So does `10:30`, which PyYAML would read as the base-60 number 630.
    """

    class Loader(yaml.SafeLoader):
        def resolve(self, kind: Any, value: Any, implicit: Any) -> Any:
            prefix, _, name = (tag := super().resolve(kind, value, implicit)).rpartition(":")
            number = name in ("int", "float") and ":" in value
            return f"{prefix}:str" if number or name == "timestamp" else tag

    return Loader


def read_yaml(path: str, *, as_text: bool = False) -> dict[str, Any]:
    """Return the map in a local YAML file. With `as_text`, all scalars stay strings.

    Raises:
        errors.JujuError: the file cannot be read, or does not contain a map.
    """
    try:
        text = read_file(path)
        data = yaml.load(text, Loader=yaml.BaseLoader) if as_text else yaml_value(text)
    except yaml.YAMLError as error:
        raise errors.JujuError(f"cannot parse {path}: {error}") from None
    if data is None:
        return {}
    if not isinstance(data, dict):
        raise errors.JujuError(f"{path} must contain a YAML map")
    return {str(key): value for key, value in data.items()}


def scalar_text(value: Any) -> str:
    """Return a YAML scalar as it would be typed on the command line."""
    if isinstance(value, bool):
        return "true" if value else "false"
    return "" if value is None else str(value)


def parse_settings(items: list[str]) -> dict[str, str]:
    """Parse `key=value` arguments. `key=@FILE` takes the value from a file."""
    values = argv.parse_pairs(items)
    return {
        key: read_file(value[1:]) if value.startswith("@") else value
        for key, value in values.items()
    }
