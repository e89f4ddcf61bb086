"""The commands for secrets, on a controller without machines."""

import contextlib
import json
from typing import TYPE_CHECKING, Any

import pytest
import yaml

from minijuju.cli import main
from minijuju.controller import client, controller

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Iterator

type Juju = Callable[..., str]


@pytest.fixture
def juju(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Iterator[Juju]:
    """Yield a function that runs a command, which must exit with 0, and returns its output."""
    api = controller.Controller(tmp_path)
    api.add_model("test")

    def call(verb: str, params: dict[str, Any]) -> Any:
        return json.loads(json.dumps(api.call(verb, json.loads(json.dumps(params)))))

    def run(*words: str) -> str:
        assert main.main(list(words)) == 0
        return capsys.readouterr().out

    monkeypatch.setattr(client, "call", call)
    with contextlib.closing(api.store):
        yield run


def _reveal(juju: Juju, *flags: str) -> dict[str, Any]:
    (shown,) = yaml.safe_load(juju("show-secret", "name", "--reveal", *flags)).values()
    return shown


@pytest.mark.parametrize(
    ("content", "in_yaml", "in_json"),
    [
        (b"caf\xc3\xa9\r\n", "caf\xe9\r\n", "caf\xe9\r\n"),
        (b"caf\xe9", b"caf\xe9", "caf\ufffd"),
    ],
)
def test_file_is_stored_unchanged(
    juju: Juju, tmp_path: pathlib.Path, content: bytes, in_yaml: str | bytes, in_json: str
) -> None:
    (tmp_path / "file").write_bytes(content)
    juju("add-secret", "name", f"key#file={tmp_path / 'file'}")
    assert _reveal(juju)["content"] == {"key": in_yaml}
    assert _reveal(juju, "--format=json")["content"] == {"Data": {"key": in_json}}


def test_failed_reveal_prints_an_error_instead_of_the_content(juju: Juju) -> None:
    juju("add-secret", "name", "key=value")
    juju("chaos", "fail-reveal")
    assert {"error", "checksum", "content"} & _reveal(juju).keys() == {"error"}
    juju("chaos", "allow-reveal")
    assert {"error", "checksum", "content"} & _reveal(juju).keys() == {"checksum", "content"}
