"""The command line: parsing arguments as Juju does, output, and errors."""

import json
import os
import pathlib
from typing import Any

import pytest

from minijuju.cli import argv
from minijuju.cli import main as cli
from minijuju.cli.commands import tasks

CHARMS = pathlib.Path(__file__).parents[2] / "charms"


def test_flags_and_positionals_can_be_mixed() -> None:
    flags = argv.parse(
        "model,m= num-units,n= config=* force",
        ["-m", "m1", "./x.charm", "--config", "a=1", "app", "-n=3", "--config=b=2", "--force"],
    )
    assert flags.positionals == ["./x.charm", "app"]
    assert flags.text("model") == "m1"
    assert flags.integer("num-units", 1) == 3
    assert flags.all("config") == ["a=1", "b=2"]
    assert flags.enabled("force")
    assert not flags.given("quiet")


def test_short_flag_with_attached_value() -> None:
    assert argv.parse("num-units,n=", ["-n3"]).integer("num-units", 1) == 3


def test_double_dash_ends_flags() -> None:
    flags = argv.parse("unit,u=", ["--unit", "a/0", "--", "ls", "-l", "--", "x"])
    assert flags.text("unit") == "a/0"
    assert flags.positionals == ["ls", "-l", "--", "x"]


def test_flags_end_at_first_positional_when_mixing_is_off() -> None:
    flags = argv.parse("model,m=", ["--model", "m", "a/0", "-v", "--model", "x"], mixed=False)
    assert flags.positionals == ["a/0", "-v", "--model", "x"]
    assert flags.text("model") == "m"


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["--no-such"], "option provided but not defined: --no-such"),
        (["--no-such=1"], "option provided but not defined: --no-such"),
        (["--model"], "option needs an argument: --model"),
        (["--force=maybe"], 'invalid boolean value "maybe" for --force: invalid syntax'),
    ],
)
def test_invalid_flag_is_a_usage_error(words: list[str], text: str) -> None:
    with pytest.raises(argv.UsageError, match=text):
        argv.parse("model,m= force", words)


@pytest.mark.parametrize(("text", "value"), [("true", True), ("True", True), ("0", False)])
def test_boolean_flag_accepts_go_values(text: str, value: bool) -> None:
    assert argv.parse("force", [f"--force={text}"]).enabled("force") is value


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("90s", 90), ("60.0s", 60), ("1m30s", 90), ("1h", 3600), ("500ms", 0.5), ("0", 0)],
)
def test_duration_is_parsed(text: str, seconds: float) -> None:
    assert argv.parse_duration(text) == pytest.approx(seconds)


@pytest.mark.parametrize("text", ["", "90", "s", "1x", "1.2.3s", "-1s", "."])
def test_invalid_duration_is_a_usage_error(text: str) -> None:
    with pytest.raises(argv.UsageError):
        argv.parse_duration(text)


def test_key_value_pairs_split_at_first_equals_sign() -> None:
    assert argv.parse_pairs(["a=b=c", "d="]) == {"a": "b=c", "d": ""}
    with pytest.raises(argv.UsageError):
        argv.parse_pairs(["novalue"])
    with pytest.raises(argv.UsageError):
        argv.parse_pairs(["=x"])


def test_ssh_options_are_dropped() -> None:
    words = ["-t", "-o", "StrictHostKeyChecking=no", "-L8080:x:80", "ls", "-l"]
    assert tasks.without_ssh_options(words) == ["ls", "-l"]
    assert tasks.without_ssh_options([]) == []
    assert tasks.without_ssh_options(["--", "-x"]) == ["-x"]


JUBILANT = [
    "add-model --no-switch m --config k=v --controller c --credential x",
    "set-model-constraints --model m arch=amd64",
    "destroy-model m --no-prompt --destroy-storage --force --no-wait --release-storage",
    "deploy --model m ./c a --attach-storage d/0 --base ubuntu@24.04 --bind x --channel s "
    "--config k=v --constraints k=v --force --num-units 3 --overlay o --resource k=v "
    "--revision 1 --storage k=v --to 0 --trust",
    "refresh --model m a --base b --channel c --config k=v --force --force-base --force-units "
    "--path p --resource k=v --revision 1 --storage k=v --trust",
    "remove-unit --model m --no-prompt a/0 --destroy-storage --force --num-units 2",
    "integrate --model m a b --via 1",
    "config --model m --format json a",
    "config --model m a k=v --reset x,y",
    "run --model m --format json a/0 act --wait 60.0s --params f",
    "exec --model m --format json --unit a/0 --wait 5s -- ls -l",
    "ssh --model m --container c --no-host-key-checks u@a/0 -v ls",
    "scp --model m --container c --no-host-key-checks -- -r a b",
    "status --model m --format json",
    "show-secret --model m x --format json --reveal --revisions --revision 2",
    "add-secret --model m n --info i --file f",
    "update-secret --model m n --info i --name n --auto-prune --file f",
    "add-machine --model m --base b --constraints k=v --disks d -n 2",
    "debug-log --model m --limit 0",
    "version --format json --all",
    "trust --model m a --remove --scope cluster",
    "bootstrap c n --no-switch --config k=v --constraints k=v --model-default k=v --to x",
    "add-cloud c --client --controller x --credential y --force --target-controller z --file f",
    "update-cloud c --client --controller x -f f",
    "offer m.a:e --controller c n",
    "consume --model m o a",
]


@pytest.mark.parametrize("line", JUBILANT, ids=lambda line: line.split()[0])
def test_flags_used_by_jubilant_are_accepted(line: str) -> None:
    verb, *words = line.split()
    _, spec = cli.COMMANDS[verb]
    argv.parse(spec, words, mixed=verb not in ("ssh", "scp"))


@pytest.mark.parametrize(
    ("words", "command"),
    [
        (["echo $HOME; ls"], "echo $HOME; ls"),
        (["sh", "-c", "a; b"], 'sh -c "a; b"'),
        (
            ["echo", 'say "it"', "$HOME", "back\\slash"],
            r'echo "say \"it\"" "\$HOME" "back\\slash"',
        ),
        (["echo", "a;b", "*"], "echo a;b *"),
    ],
)
def test_exec_arguments_are_quoted_like_juju(words: list[str], command: str) -> None:
    assert tasks.command_string(words) == command


@pytest.mark.parametrize("line", ["deploy ./x.charm --num-units 0", "add-unit x -n 0"])
def test_zero_units_is_a_usage_error(
    line: str, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    from minijuju.cli.commands import models

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(models, "ensure_image", lambda: None)
    (tmp_path / "x.charm").touch()
    assert cli.main(line.split()) == 2
    assert capsys.readouterr().err == "ERROR --num-units must be a positive integer\n"


def _fake_tasks(monkeypatch: pytest.MonkeyPatch, *ids: str, **results: Any) -> None:
    """Fake a controller that schedules tasks with these IDs and reports them as completed."""
    from minijuju.controller import client

    made = [{"id": each, "receiver": f"etcd/{number}"} for number, each in enumerate(ids)]
    done = {
        one["id"]: {**one, "status": "completed", "results": {"return-code": 0, **results}}
        for one in made
    }
    answers = {"run": {"operation": "1", "tasks": made, "errors": []}, "wait-tasks": done}
    monkeypatch.setattr(client, "call", lambda verb, params, **_: answers[verb])


@pytest.mark.parametrize(
    ("typed", "sent"),
    [
        ("2026-12-18T19:00:00Z", "2026-12-18T19:00:00Z"),
        ("2026-12-18", "2026-12-18"),
        ("10:30", "10:30"),
        ("[2026-12-18, 1:2]", ["2026-12-18", "1:2"]),
        ("12", 12),
        ("1.5", 1.5),
        ("yes", True),
    ],
)
def test_action_parameters_are_typed_like_juju(
    typed: str, sent: Any, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from minijuju.controller import client

    received: list[Any] = []

    def call(_verb: str, params: dict[str, Any], **_: Any) -> Any:
        received.append(json.loads(json.dumps(params))["params"])
        return {"operation": "1", "tasks": [], "errors": []}

    monkeypatch.setattr(client, "call", call)
    (tmp_path / "params.yaml").write_text(f"time: {typed}\n")
    cli.main(["run", "etcd/leader", "restore", f"time={typed}"])
    cli.main(["run", "etcd/leader", "restore", "--params", str(tmp_path / "params.yaml")])
    assert received == [{"time": sent}] * 2


def test_secret_file_values_stay_strings(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from minijuju.controller import client

    received: list[Any] = []
    monkeypatch.setattr(client, "call", lambda _, params, **__: received.append(params["data"]))
    (tmp_path / "keys.yaml").write_text("pin: 0123\nrate: 1.50\nyes: no\nquoted: '07'\nnone:\n")
    assert cli.main(["add-secret", "keys", "--file", str(tmp_path / "keys.yaml")]) == 0
    assert received == [{"pin": "0123", "rate": "1.50", "yes": "no", "quoted": "07", "none": ""}]


@pytest.mark.parametrize("form", ["plain", "json", "yaml"])
def test_background_run_prints_operation_and_task_ids(
    form: str, monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    _fake_tasks(monkeypatch, "2")
    assert cli.main(["run", "etcd/0", "health", "--background", "--format", form]) == 0
    assert capsys.readouterr() == (
        "",
        "Scheduled operation 1 with task 2\n"
        "Check operation status with 'juju show-operation 1'\n"
        "Check task status with 'juju show-task 2'\n",
    )
    _fake_tasks(monkeypatch, "2", "3")
    assert cli.main(["run", "etcd/0", "health", "--background", "--format", form]) == 0
    out, stderr = capsys.readouterr()
    assert out == 'etcd/0:\n  id: "2"\netcd/1:\n  id: "3"\n'
    assert "operation 1 with 2 tasks" in stderr
    assert "show-task <id>" in stderr


def test_results_are_sorted_and_tables_keep_their_layout(
    monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    table = "ID  NAME\n1   etcd-0\n2   etcd-1"
    long = " ".join(["word"] * 20)
    _fake_tasks(monkeypatch, "2", members=table, count="2", text=long, m10="x", m9="yes")
    assert cli.main(["run", "etcd/0", "member-list"]) == 0
    out, stderr = capsys.readouterr()
    assert out == (
        'count: "2"\nm9: "yes"\nm10: x\n'
        "members: |-\n  ID  NAME\n  1   etcd-0\n  2   etcd-1\n"
        # A line is wrapped after the word that crosses column 80.
        f"text: {' '.join(['word'] * 16)}\n  {' '.join(['word'] * 4)}\n"
    )
    assert stderr == (
        "Running operation 1 with 1 task\n  - task 2 on unit-etcd-0\n\nWaiting for task 2...\n"
    )


@pytest.mark.parametrize(
    ("line", "stderr"),
    [
        ("version --all --output no/such/file", "No such file or directory: 'no/such/file'"),
        ("config etcd --file scalar.yaml", 'no settings found for "etcd" in scalar.yaml'),
        ("config etcd key=@bytes", "can't decode byte 0xff"),
        ("status", "belongs to another user: run this as root or with sudo"),
    ],
)
def test_unusable_file_gives_one_line_error(
    line: str, stderr: str, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    from minijuju.controller import client

    def dial(directory: pathlib.Path) -> None:
        raise PermissionError(13, "Permission denied", str(directory))

    monkeypatch.setattr(client, "_open_socket", dial)
    monkeypatch.setenv("MINIJUJU_HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "scalar.yaml").write_text("etcd: 5\n")
    (tmp_path / "bytes").write_bytes(b"\xff")
    assert cli.main(line.split()) == 1
    error = capsys.readouterr().err
    assert error.startswith("ERROR ")
    assert stderr in error
    assert error.count("\n") == 1


def test_dry_run_changes_nothing(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    from minijuju.controller import client, controller

    charm = str(CHARMS / "deferring")
    api = controller.Controller(tmp_path)  # It is never started, so it creates no machines.
    monkeypatch.setattr(client, "call", lambda verb, params, **_: api.call(verb, params))
    api.call("add-model", {"name": "dry"})
    api.call("deploy", {"model": "", "charm": charm, "application": "mine"})
    assert cli.main(["remove-application", "mine", "--dry-run", "--no-prompt"]) == 0
    assert cli.main(["remove-machine", "0", "--dry-run", "--force", "--no-prompt"]) == 0
    assert "will remove application mine" in capsys.readouterr().out
    assert cli.main(["deploy", charm, "other", "--dry-run"]) == 1
    state = api.state("dry")
    assert state.applications.names() == ["mine"]
    assert {state.applications["mine"].life, state.machines["0"].life} == {"alive"}
    api.store.close()


@pytest.mark.parametrize("key", ["update-status-hook-interval", "minijuju-lease-seconds"])
def test_invalid_model_interval_rejected(
    key: str, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    from minijuju.controller import client, controller

    api = controller.Controller(tmp_path)
    monkeypatch.setattr(client, "call", lambda verb, params, **_: api.call(verb, params))
    api.call("add-model", {"name": "any", "config": {key: "10"} if "lease" in key else {}})
    assert cli.main(["model-config", f"{key}=5x"]) == 1
    assert 'invalid duration "5x"' in capsys.readouterr().err
    assert api.state("any").model.config.get(key) != "5x"
    assert cli.main(["model-config", "update-status-hook-interval=10s"]) == 0
    api.store.close()


def test_every_command_is_implemented() -> None:
    import importlib

    for place, _ in cli.COMMANDS.values():
        module, _, function = place.partition(".")
        assert callable(
            getattr(importlib.import_module(f"minijuju.cli.commands.{module}"), function)
        )


def test_unknown_command_exits_2(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["conquer"]) == 2
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err.startswith("ERROR ")


def test_jubilant_parses_version(
    capsys: pytest.CaptureFixture[str],
) -> None:
    import json

    from jubilant import _version

    assert cli.main(["version", "--format", "json", "--all"]) == 0
    version = _version.Version._from_dict(json.loads(capsys.readouterr().out))
    assert version.tuple >= (3, 6, 0)


def test_down_command_keeps_unrelated_files(
    tmp_path: pathlib.Path,
) -> None:
    from minijuju.cli.commands import models

    (tmp_path / "models" / "uuid").mkdir(parents=True)
    for name in ("state.db", "state.db-wal", "lock", "pid", "letter-to-mum"):
        (tmp_path / name).write_text("x")
    models._remove_files(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["letter-to-mum"]
    (tmp_path / "letter-to-mum").unlink()
    models._remove_files(tmp_path)
    assert not tmp_path.exists()


def test_add_model_needs_root(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert cli.main(["add-model", "m"]) == 1
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err.startswith("ERROR minijuju ")
    assert "root" in captured.err
    assert captured.err.count("\n") == 1
