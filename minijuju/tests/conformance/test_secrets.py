"""Secrets: which revision a unit reads, and which secret hooks run."""

import base64
import json
import pathlib
import tempfile

import jubilant
import pytest
import yaml

from conformance import prober as probers

OWNER, USER = "own", "use"
READER = "use/0"


@pytest.fixture(scope="module", autouse=True)
def related(prober: probers.Prober, probe: pathlib.Path) -> None:
    """Deploy two units that own secrets, and one related unit that reads them."""
    prober.juju.deploy(probe, OWNER, num_units=2)
    prober.juju.deploy(probe, USER)
    prober.juju.integrate(f"{OWNER}:source", f"{USER}:sink")
    prober.expect(READER, "start", timeout=probers.BOOT_TIMEOUT)
    for unit in prober.units(OWNER):
        prober.expect(unit, "start", timeout=probers.BOOT_TIMEOUT)
    prober.settle()


def _last_output(calls: list[dict[str, object]]) -> str:
    for call in calls:
        assert call["code"] == 0, call
    return str(calls[-1]["out"])


def _add_secret(prober: probers.Prober, content: str, *words: str, grant: bool = True) -> str:
    """Create a secret on the owner's leader, grant it if `grant` is set, and return its URI."""
    leader = prober.leader(OWNER)
    script = f"set -e; id=$(secret-add --owner application {' '.join(words)} {content}); "
    if grant:
        script += "secret-grant --relation $(relation-ids source) $id; "
    return _last_output(prober.run_steps(leader, script + "echo -n $id"))


def _get_secret(prober: probers.Prober, unit: str, *words: str) -> dict[str, str]:
    return json.loads(
        _last_output(prober.run_steps(unit, ["secret-get", *words, "--format=json"]))
    )


def _secret_id(uri: str) -> str:
    return uri.rpartition("/")[2].rpartition(":")[2]


def test_new_secret_is_readable_in_same_hook(prober: probers.Prober) -> None:
    leader = prober.leader(OWNER)
    calls = prober.run_steps(
        leader, "set -e; id=$(secret-add --owner unit key=new); secret-get $id --format=json"
    )
    assert json.loads(_last_output(calls)) == {"key": "new"}


def test_trap_23_reader_stays_on_old_revision(
    prober: probers.Prober,
) -> None:
    leader = prober.leader(OWNER)
    (peer,) = prober.other_units(OWNER, leader)
    uri = _add_secret(prober, "pass=one", "--label", "twenty-three")
    unread = _add_secret(prober, "pass=never")
    assert _get_secret(prober, READER, uri, "--label", "mine") == {"pass": "one"}
    assert _get_secret(prober, peer, uri) == {"pass": "one"}
    prober.settle()
    mark = prober.mark()
    prober.run_steps(leader, ["secret-set", uri, "pass=two"], ["secret-set", unread, "pass=again"])
    hook = prober.expect(READER, "secret-changed", mark)
    assert _secret_id(hook.env["JUJU_SECRET_ID"]) == _secret_id(uri)
    assert hook.env["JUJU_SECRET_ID"].startswith("secret:")
    assert hook.env["JUJU_SECRET_LABEL"] == "mine"
    assert "JUJU_SECRET_REVISION" not in hook.env
    prober.expect(peer, "secret-changed", mark)
    prober.settle()
    changed = [event for event in prober.events(after=mark) if event.name == "secret-changed"]
    assert sorted(event.unit for event in changed) == sorted([READER, peer])
    assert _get_secret(prober, READER, uri) == {"pass": "one"}
    assert _get_secret(prober, READER, uri, "--peek") == {"pass": "two"}
    assert _get_secret(prober, READER, uri) == {"pass": "one"}
    assert _get_secret(prober, READER, uri, "--refresh") == {"pass": "two"}
    assert _get_secret(prober, READER, uri) == {"pass": "two"}
    assert _get_secret(prober, peer, uri) == {"pass": "one"}


def test_trap_15_same_content_adds_no_revision(
    prober: probers.Prober,
) -> None:
    leader = prober.leader(OWNER)
    uri = _add_secret(prober, "pass=same")
    _get_secret(prober, READER, uri)
    mark = prober.mark()
    prober.run_steps(leader, ["secret-set", uri, "pass=same"])
    prober.settle()
    assert [event.name for event in prober.events(after=mark)] == ["do"]
    info = prober.tool_json(leader, "secret-info-get", uri, "--format=json")
    assert info[_secret_id(uri)]["revision"] == 1


def test_trap_24_owner_gets_secret_remove_hook_once(
    prober: probers.Prober,
) -> None:
    leader = prober.leader(OWNER)
    uri = _add_secret(prober, "pass=one")
    _get_secret(prober, READER, uri)
    mark = prober.mark()
    prober.run_steps(leader, ["secret-set", uri, "pass=two"])
    prober.expect(READER, "secret-changed", mark)
    prober.settle()
    assert "secret-remove" not in [event.name for event in prober.events(OWNER, after=mark)]
    _get_secret(prober, READER, uri, "--refresh")
    hook = prober.expect(leader, "secret-remove", mark)
    assert _secret_id(hook.env["JUJU_SECRET_ID"]) == _secret_id(uri)
    assert hook.env["JUJU_SECRET_REVISION"] == "1"
    assert "JUJU_SECRET_LABEL" in hook.env
    prober.settle()
    removes = [
        event
        for event in prober.events(OWNER, after=mark)
        if event.name == "secret-remove"
        and _secret_id(event.env["JUJU_SECRET_ID"]) == _secret_id(uri)
    ]
    assert [event.unit for event in removes] == [leader]
    shown = prober.juju.show_secret(uri, revisions=True)
    assert [one.revision for one in shown.revisions or []] == [1, 2]
    prober.run_steps(leader, ["secret-remove", uri, "--revision", "1"])
    shown = prober.juju.show_secret(uri, revisions=True)
    assert [one.revision for one in shown.revisions or []] == [2]


def test_trap_26_labels_are_per_unit_and_unique(
    prober: probers.Prober,
) -> None:
    leader = prober.leader(OWNER)
    (peer,) = prober.other_units(OWNER, leader)
    uri = _add_secret(prober, "pass=labelled", "--label", "owned")
    assert _get_secret(prober, READER, uri, "--label", "consumed") == {"pass": "labelled"}
    assert _get_secret(prober, READER, "--label", "consumed") == {"pass": "labelled"}
    assert _get_secret(prober, leader, "--label", "owned") == {"pass": "labelled"}
    code, _, error = prober.run_tool(READER, "secret-info-get", uri)
    assert (code, error.strip()) == (1, f'ERROR secret "{_secret_id(uri)}" not found')
    code, _, error = prober.run_tool(peer, "secret-get", "--label", "consumed", "--format=json")
    assert (code, 'consumer label "consumed" not found' in error) == (1, True)
    twice = ["secret-add", "--owner", "application", "--label", "twin", "key=value"]
    first, second = prober.run_steps(leader, twice, [*twice[:-1], "key=other"])
    assert first["code"] == 0
    assert (second["code"], 'secret with label "twin" already exists' in second["err"]) == (
        1,
        True,
    )
    with pytest.raises(jubilant.TaskError) as failed:
        prober.run_steps(leader, [*twice[:-1], "key=third"])
    assert failed.value.task.status == "failed"


def test_trap_13_non_leader_cannot_add_app_secret(
    prober: probers.Prober,
) -> None:
    (peer,) = prober.other_units(OWNER, prober.leader(OWNER))
    code, _, error = prober.run_tool(peer, "secret-add", "--owner", "application", "key=value")
    assert (code, error.strip()) == (1, "ERROR this unit is not the leader")


def test_trap_25_user_secret_grant_runs_no_hook(
    prober: probers.Prober,
) -> None:
    uri = prober.juju.add_secret("user-secret", {"pass": "word"})
    mark = prober.mark()
    prober.juju.config(USER, {"credential": str(uri)})
    prober.expect(READER, "config-changed", mark)
    prober.settle()
    code, _, error = prober.run_tool(READER, "secret-get", str(uri), "--format=json")
    assert (code, "permission denied" in error) == (1, True)
    code, _, error = prober.run_tool(READER, "secret-get", "secret:9m4e2mr0ui3e8a215n4g")
    assert (code, 'secret "9m4e2mr0ui3e8a215n4g" not found' in error) == (1, True)
    mark = prober.mark()
    prober.juju.grant_secret("user-secret", USER)
    prober.settle()
    assert prober.events(after=mark) == []
    assert _get_secret(prober, READER, str(uri)) == {"pass": "word"}
    assert prober.tool_json(READER, "config-get", "--format=json", "credential") == str(uri)
    mark = prober.mark()
    prober.juju.update_secret("user-secret", {"pass": "other"})
    hook = prober.expect(READER, "secret-changed", mark)
    assert _secret_id(hook.env["JUJU_SECRET_ID"]) == _secret_id(str(uri))
    assert _get_secret(prober, READER, str(uri), "--refresh") == {"pass": "other"}
    with probers.expect_error():
        prober.juju.config(USER, {"credential": "no-uri"})


def test_trap_29_missing_secret_label_is_empty(
    prober: probers.Prober,
) -> None:
    uri = _add_secret(prober, "pass=one")
    _get_secret(prober, READER, uri)
    mark = prober.mark()
    prober.run_steps(prober.leader(OWNER), ["secret-set", uri, "pass=two"])
    hook = prober.expect(READER, "secret-changed", mark)
    assert hook.env["JUJU_SECRET_LABEL"] == ""
    prober.settle()


def test_secrets_are_listed_and_revealed(prober: probers.Prober) -> None:
    uri = _add_secret(prober, "pass=shown", "--description", "'for the eyes'")
    listed = {secret.uri.unique_identifier: secret for secret in prober.juju.secrets()}
    found = listed[_secret_id(uri)]
    assert found.owner == OWNER
    assert found.description == "for the eyes"
    revealed = prober.juju.show_secret(uri, reveal=True)
    assert revealed.content == {"pass": "shown"}
    access = prober.juju.show_secret(uri).access or []
    assert [(one.target, one.role) for one in access] == [(f"application-{USER}", "view")]


def test_trap_50_secret_file_is_stored_as_bytes(prober: probers.Prober) -> None:
    content = b"caf\xe9\r\n"
    # The Juju snap can read files in the home directory, but not in /tmp.
    with tempfile.NamedTemporaryFile(dir=pathlib.Path.home(), prefix="juju-secret-") as file:
        file.write(content)
        file.flush()
        uri = prober.juju.cli("add-secret", "bytes", f"key#file={file.name}").strip()
    prober.juju.grant_secret("bytes", USER)
    assert _get_secret(prober, READER, uri) == {"key": "caf\ufffd\r\n"}
    encoded = prober.tool_json(READER, "secret-get", uri, "key#base64", "--format=json")
    assert base64.b64decode(encoded) == content
    (shown,) = yaml.safe_load(prober.juju.cli("show-secret", uri, "--reveal")).values()
    assert shown["content"] == {"key": content}

    script = 'printf "caf\\351" > /tmp/bytes; id=$(secret-add key#file=/tmp/bytes); '
    calls = prober.run_steps(READER, script + "secret-get $id key#base64")
    assert base64.b64decode(_last_output(calls)) == b"caf\xe9"


@pytest.mark.minijuju
def test_failed_reveal_exits_with_zero(prober: probers.Prober) -> None:
    uri = _add_secret(prober, "pass=hidden")
    prober.juju.cli("chaos", "fail-reveal")
    (shown,) = yaml.safe_load(prober.juju.cli("show-secret", uri, "--reveal")).values()
    assert {"error", "checksum", "content"} & shown.keys() == {"error"}
    assert "error:" not in prober.juju.cli("show-secret", uri)
    prober.juju.cli("chaos", "allow-reveal")
    assert prober.juju.show_secret(uri, reveal=True).content == {"pass": "hidden"}


def test_expired_secret_notifies_owner(
    prober: probers.Prober,
) -> None:
    leader = prober.leader(OWNER)
    mark = prober.mark()
    uri = _add_secret(prober, "pass=short", "--expire", "2s", grant=False)
    hook = prober.expect(leader, "secret-expired", mark, timeout=120)
    assert _secret_id(hook.env["JUJU_SECRET_ID"]) == _secret_id(uri)
    assert hook.env["JUJU_SECRET_REVISION"] == "1"
    prober.run_steps(leader, ["secret-remove", uri])
    with probers.expect_error() as text:
        prober.juju.show_secret(uri)
    assert "not found" in text[0]
