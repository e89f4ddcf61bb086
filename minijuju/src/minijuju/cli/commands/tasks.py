"""Commands that run actions and shell commands, and copy files to and from machines."""

import os
from typing import Any
lazy import re

lazy import yaml

lazy from minijuju.cli import argv, context
lazy from minijuju.controller.views import tasks
lazy from minijuju.model import errors, formats

RUN_SECONDS = 60.0
EXEC_SECONDS = 300.0
TARGET = re.compile(r"^[a-z][a-z0-9-]*/(\d+|leader)$")

_SSH_FLAGS_WITH_VALUE = "BbcDEeFIiJLlmOopQRSWw"
"""The OpenSSH options that take a value, which can be the next argument."""


def run(ctx: context.Context) -> int:
    """Run an action: `run UNIT... ACTION [KEY=VALUE...]`."""
    receivers: list[str] = []
    words = list(ctx.arguments)
    while words and TARGET.match(words[0]):
        receivers.append(words.pop(0))
    if not receivers:
        wrong = f'invalid unit or action name "{words[0]}"' if words else "no unit specified"
        raise argv.UsageError(wrong)
    if not words:
        raise argv.UsageError("no action specified")
    action = words.pop(0)
    answer = ctx.call("run", receivers=receivers, action=action, params=_params(ctx, words))
    return _wait_and_report(ctx, answer, RUN_SECONDS)


def _params(ctx: context.Context, words: list[str]) -> dict[str, Any]:
    """Return the parameters from `--params FILE`, overridden by `key.sub=value` arguments."""
    params: dict[str, Any] = {}
    if ctx.flags.given("params"):
        params = context.read_yaml(ctx.flags.text("params"))
    for word in words:
        key, equals, value = word.partition("=")
        if not equals:
            raise argv.UsageError(f'argument "{word}" must be of the form key.key.key...=value')
        _set_nested(params, key.split("."), _parse_value(value, ctx.flags.enabled("string-args")))
    return params


def _parse_value(value: str, as_text: bool) -> Any:
    if as_text or not value:  # An empty value is an empty string, not null.
        return value
    try:
        return context.yaml_value(value)
    except yaml.YAMLError as error:
        raise errors.JujuError(f"cannot parse {value}: {error}") from None


def _set_nested(params: dict[str, Any], path: list[str], value: Any) -> None:
    *parents, last = path
    for name in parents:
        inner = params.get(name)
        if not isinstance(inner, dict):
            inner = params[name] = {}
        params = inner
    params[last] = value


def execute(ctx: context.Context) -> int:
    """Run a shell command: `exec --unit U | --machine M | --application A | --all -- COMMAND`."""
    ctx.require_at_least(1, "commands")
    units, machines = ctx.flags.csv("unit"), ctx.flags.csv("machine")
    applications, everywhere = ctx.flags.csv("application"), ctx.flags.enabled("all")
    if not (units or machines or applications or everywhere):
        raise argv.UsageError(
            "You must specify a target, either through --all, --machine, --application or --unit"
        )
    answer = ctx.call(
        "execute",
        command=command_string(ctx.arguments),
        units=units,
        machines=machines,
        applications=applications,
        everywhere=everywhere,
        timeout=max(EXEC_SECONDS, ctx.flags.seconds("wait", EXEC_SECONDS)),
    )
    return _wait_and_report(ctx, answer, EXEC_SECONDS)


def command_string(words: list[str]) -> str:
    """Join arguments into a shell command, quoted as Juju's `utils.CommandString` does.

    A single argument is used unchanged. Among several arguments, only those with whitespace,
    double quotes, dollar signs or backslashes are quoted, so `a;b` remains two commands.
    """
    if len(words) == 1:
        return words[0]
    return " ".join(_double_quoted(word) for word in words)


def _double_quoted(word: str) -> str:
    escaped = re.sub(r'(["$\\])', r"\\\1", word)
    return f'"{escaped}"' if escaped != word or re.search(r"\s", word) else word


def _tag(receiver: str) -> str:
    return f"machine-{receiver}" if receiver.isdigit() else f"unit-{receiver.replace('/', '-')}"


def _wait_and_report(ctx: context.Context, answer: dict[str, Any], default: float) -> int:
    """Wait for an operation's tasks and print their results."""
    tasks: list[dict[str, str]] = answer["tasks"]
    operation = answer["operation"]
    if not tasks:
        context.print_stderr(
            f"Operation {operation} failed to schedule any tasks:", *answer["errors"]
        )
        return 0
    if answer["errors"]:
        context.print_stderr("Some actions could not be scheduled:", *answer["errors"], "")
    if ctx.flags.enabled("background"):
        return _report_scheduled(operation, tasks)
    noun = "task" if len(tasks) == 1 else "tasks"
    context.print_stderr(f"Running operation {operation} with {len(tasks)} {noun}")
    context.print_stderr(
        *[f"  - task {task['id']} on {_tag(task['receiver'])}" for task in tasks], ""
    )
    context.print_stderr(*[f"Waiting for task {task['id']}..." for task in tasks])
    wait = ctx.flags.seconds("wait", default)
    found = ctx.call("wait-tasks", tasks=[task["id"] for task in tasks], timeout=wait)
    late = [task for task in tasks if not _is_done(found[task["id"]])]
    done = [found[task["id"]] for task in tasks if _is_done(found[task["id"]])]
    if done:
        _print_results(ctx, done)
    if late:
        names = ", ".join(_receiver(task["receiver"]) for task in late)
        raise errors.JujuError(f"timed out waiting for results from: {names}")
    return _report_failures(done)


def _receiver(name: str) -> str:
    return f"machine {name}" if name.isdigit() else f"unit {name}"


def _is_done(task: dict[str, Any]) -> bool:
    return task["status"] in ("completed", "failed", "cancelled", "aborted", "error")


def _report_scheduled(operation: str, tasks: list[dict[str, str]]) -> int:
    """Print the IDs of tasks that were started in the background.

    As in Juju, a summary goes to stderr. If there are several tasks, their IDs also go to stdout
    as YAML, whatever `--format` says.
    """
    if len(tasks) == 1:
        shown, which = f"task {tasks[0]['id']}", tasks[0]["id"]
    else:
        shown, which = f"{len(tasks)} tasks", "<id>"
    context.print_stderr(f"Scheduled operation {operation} with {shown}")
    if len(tasks) > 1:
        print(formats.dump({task["receiver"]: {"id": task["id"]} for task in tasks}, "yaml"))
    context.print_stderr(
        f"Check operation status with 'juju show-operation {operation}'",
        f"Check task status with 'juju show-task {which}'",
    )
    return 0


def _print_results(ctx: context.Context, done: list[dict[str, Any]]) -> None:
    shown = {task["receiver"]: tasks.format_task(task) for task in done}
    if ctx.flags.text("format", "plain") != "plain":
        ctx.write_output(shown)
        return
    for task in done:
        for _, text in task.get("log") or []:
            context.print_stderr(text)
    ctx.write_output(
        shown, "\n".join(_format_plain(each, len(done) > 1) for each in done).rstrip("\n"), "plain"
    )


def _format_plain(task: dict[str, Any], named: bool) -> str:
    """Format the results of a task for the default, human-readable output."""
    results = dict(task.get("results") or {})
    results.pop("return-code", None)
    out, err = results.pop("stdout", ""), results.pop("stderr", "")
    lines: list[str] = []
    if named:
        lines.append(f"{task['receiver']}:")
    if task["status"] == "failed" and task.get("message"):
        lines.append(f"Action id {task['id']} failed: {task['message']}")
    if results:
        lines.append(formats.dump(formats.sort_keys(results), "yaml"))
    if out:
        lines.append(str(out).rstrip("\n"))
    if err:
        context.print_stderr(str(err).rstrip("\n"))
    return "\n".join(lines)


def _report_failures(done: list[dict[str, Any]]) -> int:
    """Print the tasks that failed, and return the command's exit code.

    As in Juju, an action that calls `action-fail` but exits with 0 does not fail the command.
    """
    failed = [task for task in done if (task.get("results") or {}).get("return-code", 0)]
    failed += [
        task for task in done if task["status"] in ("error", "aborted") and task not in failed
    ]
    if not failed:
        return 0
    noun = "task" if len(failed) == 1 else "tasks"
    listed = "\n".join(
        f' - id "{task["id"]}" with return code '
        f"{(task.get('results') or {}).get('return-code', 1)}"
        for task in failed
    )
    context.print_stderr(
        f"ERROR the following {noun} failed:\n{listed}\n\nuse 'juju show-task' to inspect the "
        f"failure{'s' if len(failed) > 1 else ''}"
    )
    return 1


def cancel_task(ctx: context.Context) -> int:
    """Cancel tasks: `cancel-task TASK...`."""
    ctx.require_at_least(1, "task IDs")
    for task in ctx.arguments:
        ctx.call("cancel-task", task=task)
    return 0


def show_task(ctx: context.Context) -> int:
    """Show the status and results of a task: `show-task TASK`."""
    return ctx.write_output(ctx.view("task", task=ctx.single_argument("task ID")))


def operations(ctx: context.Context) -> int:
    """List or show operations: `operations` or `show-operation ID`."""
    found = ctx.view("operations")
    if ctx.command == "show-operation":
        name = ctx.single_argument("operation ID")
        if name not in found:
            raise errors.JujuError(f'operation "{name}" not found')
        return ctx.write_output(found[name])
    rows = [
        [
            name,
            operation["status"],
            operation["timing"]["enqueued"],
            ",".join(operation["tasks"]),
            operation["summary"],
        ]
        for name, operation in found.items()
    ]
    header = ["ID", "Status", "Enqueued", "Task IDs", "Summary"]
    return ctx.write_output(found, formats.table(header, rows), "plain")


def ssh(ctx: context.Context) -> int:
    """Run a command or a shell in a machine: `ssh [USER@]TARGET [SSH OPTIONS] [COMMAND...]`."""
    ctx.require_at_least(1, "target name")
    user, at, target = ctx.arguments[0].rpartition("@")
    command = without_ssh_options(ctx.arguments[1:])
    return int(
        ctx.call_with_streams(
            "ssh",
            target=target,
            command=command,
            user=user if at else "ubuntu",
            direct=ctx.flags.enabled("direct"),
        )
    )


def without_ssh_options(words: list[str]) -> list[str]:
    """Return `words` without the leading OpenSSH options, which leaves the command.

    minijuju ignores these options because it does not use SSH.
    """
    index = 0
    while index < len(words) and words[index].startswith("-") and words[index] != "-":
        word = words[index]
        index += 1
        if word == "--":
            break
        if len(word) == 2 and word[1] in _SSH_FLAGS_WITH_VALUE:
            index += 1
    return words[index:]


def scp(ctx: context.Context) -> int:
    """Copy files to or from a machine: `scp [-- SCP OPTIONS] SOURCE... DESTINATION`."""
    words = list(ctx.arguments)
    recursive = False
    while words and words[0].startswith("-") and words[0] != "-":
        word = words.pop(0)
        recursive = recursive or (not word.startswith("--") and "r" in word[1:])
        if len(word) == 2 and word[1] in "cFiJloPSX" and words:
            words.pop(0)
    if len(words) < 2:
        raise errors.JujuError("at least two arguments required")
    *sources, destination = [_absolute_if_local(word) for word in words]
    for source in sources:
        if (":" in source) == (":" in destination) and _is_remote(source) == _is_remote(
            destination
        ):
            raise errors.JujuError("exactly one of source and destination must be on a machine")
        ctx.call(
            "copy",
            source=source,
            destination=destination,
            recursive=recursive,
            direct=ctx.flags.enabled("direct"),
        )
    return 0


def _is_remote(word: str) -> bool:
    return ":" in word and not word.startswith(("/", "./", "../"))


def _absolute_if_local(word: str) -> str:
    """Make a local path absolute, keeping a trailing slash. Return a remote path unchanged."""
    if _is_remote(word):
        return word
    slash = "/" if word.endswith("/") and word != "/" else ""
    return os.path.abspath(word) + slash
