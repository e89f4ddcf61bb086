"""The framework for hook tools: registration, argument parsing, output and exit codes.

`call` runs a tool from `hooktools`. As with `jujuc` in Juju 3.6, the exit code is 0 for success, 1
for a failure and 2 for invalid arguments, and errors go to stderr as `ERROR <text>`.
"""

import dataclasses
from typing import Any
lazy from collections.abc import Callable

import yaml

from minijuju.model import charm, errors, formats
lazy from minijuju.agent import hookcontext

FORMATS = ("smart", "json", "yaml")
_AGENT_TOOLS = frozenset({"is-leader", "juju-log", "relation-ids", "relation-list"})
"""The tools that an agent answers without the controller."""


class UsageError(errors.JujuError):
    """The arguments are invalid. The tool exits with 2."""

    def __init__(self, text: str) -> None:
        super().__init__(text, 2)


@dataclasses.dataclass
class Call:
    """One call of a hook tool: its context, its parsed arguments, and access to the machine."""

    context: hookcontext.Context
    tool: str
    flags: dict[str, Any]
    words: list[str]
    read: Callable[[str], bytes]
    """Returns the content of a file in the machine, or the caller's stdin for "-"."""
    services: Any
    """The agent's `services.Services`."""

    def flag(self, name: str) -> str:
        """Return the value of a flag, or ""."""
        return str(self.flags.get(name) or "")

    def word(self, index: int, default: str = "") -> str:
        """Return the positional argument at `index`, or `default`."""
        return self.words[index] if index < len(self.words) else default

    def relation(self) -> int:
        """Return the relation ID from `-r`, or else that of the running hook."""
        given = self.flag("r") or self.flag("relation")
        if given:
            number = given.rsplit(":", 1)[-1]
            try:
                relation = self.context.relation(int(number))
            except ValueError, errors.JujuError:
                raise UsageError(
                    f'invalid value "{given}" for option -r: relation not found'
                ) from None
            return relation.id
        hook = self.context.hook
        if hook is None or hook.relation is None:
            raise UsageError("no relation id specified")
        return hook.relation


@dataclasses.dataclass(frozen=True)
class Spec:
    """The definition of a hook tool: its function, its flags and its default output format."""

    run: Callable[[Call], Any]
    values: frozenset[str]
    switches: frozenset[str]
    format: str
    needs_task: bool
    unlocked: bool
    """Whether the tool runs without the store's lock, because it is slow or changes no records."""


TOOLS: dict[str, Spec] = {}


def tool(
    name: str,
    *,
    values: str = "",
    switches: str = "",
    form: str = "",
    needs_task: bool = False,
    unlocked: bool = False,
) -> Callable[[Callable[[Call], Any]], Callable[[Call], Any]]:
    """Return a decorator that registers a function as a hook tool.

    If `form` is set, the tool accepts `--format`, and `form` is the default format.
    """

    def register(run: Callable[[Call], Any]) -> Callable[[Call], Any]:
        wanted = {*values.split(), *(("format", "o", "output") if form else ())}
        TOOLS[name] = Spec(
            run, frozenset(wanted), frozenset(switches.split()), form, needs_task, unlocked
        )
        return run

    return register


@dataclasses.dataclass(frozen=True)
class PlainOutput:
    """Output that is printed unchanged, whatever the format."""

    text: str


def call(
    context: hookcontext.Context,
    argv: list[str],
    read: Callable[[str], bytes],
    services: Any,
) -> tuple[int, str, str]:
    """Run a hook tool, and return its exit code, stdout and stderr."""
    spec = TOOLS.get(argv[0])
    if spec is None:
        return 1, "", f"ERROR unknown command {argv[0]}\n"
    if _wants_help(argv):
        return 0, _help(argv[0], spec), ""
    try:
        flags, words = parse(spec, argv[1:])
        form = str(flags.get("format") or spec.format)
        if spec.format and form not in FORMATS:
            raise UsageError(
                f'invalid value "{form}" for option --format: unknown format "{form}"'
            )
        if spec.needs_task and (context.task is None or context.task.name == "juju-exec"):
            raise errors.JujuError("not running an action")
        if context.unit_deleted and argv[0] not in _AGENT_TOOLS:
            raise errors.JujuError(f'unit "{context.unit_name}" not found')
        result = _run(spec, Call(context, argv[0], flags, words, read, services))
    except errors.JujuError as error:
        return error.code, "", f"ERROR {error.text}\n"
    if isinstance(result, PlainOutput):
        return 0, result.text, ""
    return 0, render(form, result) if spec.format else "", ""


def _wants_help(argv: list[str]) -> bool:
    flags = argv[: argv.index("--")] if "--" in argv else argv
    return "--help" in flags or "-h" in flags


def _help(name: str, spec: Spec) -> str:
    """Return the output of `--help`. Some charms search it to find out which flags exist."""
    flags = [f"{_dashed(flag)} (= false)" for flag in spec.switches]
    flags += [f"{_dashed(flag)}  VALUE" for flag in spec.values]
    listed = "".join(f"{flag}\n" for flag in sorted(flags, key=lambda flag: flag.lstrip("-")))
    summary = (spec.run.__doc__ or "").strip().partition("\n")[0]
    return f"Usage: {name} [options] ...\n\nSummary:\n{summary}\n\nOptions:\n{listed}"


def _dashed(flag: str) -> str:
    return f"-{flag}" if len(flag) == 1 else f"--{flag}"


def _run(spec: Spec, tool_call: Call) -> Any:
    """Run a hook tool while holding the store's lock.

    The lock is released while the tool waits for the calling process to send a file.
    """
    if spec.unlocked:
        return spec.run(tool_call)
    lock, read = tool_call.context.state.store.lock, tool_call.read

    def unlocked(name: str) -> bytes:
        lock.release()
        try:
            return read(name)
        finally:
            lock.acquire()

    with lock:
        return spec.run(dataclasses.replace(tool_call, read=unlocked))


def parse(spec: Spec, argv: list[str]) -> tuple[dict[str, Any], list[str]]:
    """Split arguments into flags and positional arguments. They can be mixed until `--`."""
    flags: dict[str, Any] = {}
    words: list[str] = []
    rest = list(argv)
    while rest:
        word = rest.pop(0)
        if word == "--":
            words += rest
            break
        if not word.startswith("-") or word == "-":
            words.append(word)
            continue
        name, given, value = word.lstrip("-").partition("=")
        if name in spec.switches:
            if value and value not in charm.TRUE + charm.FALSE:
                raise UsageError(f'invalid boolean value "{value}" for option --{name}')
            flags[name] = value in charm.TRUE if given else True
        elif name in spec.values:
            if not given and not rest:
                raise UsageError(f"option needs an argument: --{name}")
            value = value if given else rest.pop(0)
            flags[name] = [*flags.get(name, []), value] if name == "file-list" else value
        else:
            dashes = "--" if word.startswith("--") else "-"
            raise UsageError(f"option provided but not defined: {dashes}{name}")
    return flags, words


def render(form: str, value: Any) -> str:
    """Format a tool's result as `json`, `yaml` or `smart`."""
    if form == "json":
        return formats.dump(value, "json") + "\n"
    if form == "yaml":
        return formats.yaml_text(formats.sort_keys(value))
    if value is None or value == "":
        return ""
    if isinstance(value, bool):
        return f"{value}\n"
    if isinstance(value, list):
        return "".join(f"{item}\n" for item in value)
    return render("yaml", value) if isinstance(value, dict) else f"{value}\n"


def parse_settings(call: Call, words: list[str]) -> dict[str, str]:
    """Return the settings from `--file`, overridden by the `key=value` arguments."""
    values: dict[str, str] = {}
    if call.flag("file"):
        try:
            read = yaml.load(call.read(call.flag("file")), Loader=yaml.CSafeLoader) or {}
        except yaml.YAMLError as error:
            raise errors.JujuError(f"cannot parse settings: {error}") from None
        if not isinstance(read, dict):
            raise errors.JujuError("cannot parse settings: not a map")
        values = {str(k): "" if v is None else scalar_text(v) for k, v in read.items()}
    for word in words:
        key, given, value = word.partition("=")
        if not given or not key:
            raise UsageError(f'expected "key=value", got "{word}"')
        values[key] = value
    return values


def scalar_text(value: Any) -> str:
    """Convert a YAML scalar to a string as Juju does, with booleans in lower case."""
    if isinstance(value, bool):
        return str(value).lower()
    return value if isinstance(value, str) else str(value)
