"""Actions return the classic charm's keys and phrases, but only when they are true."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

import errors
from commands import classic
from commands.framework import parameters
from commands.framework.result import CommandResult
from commands.members import alarm_list
from etcd.admin.health import Health
from support import fake_host


def add_results(action: str, result: CommandResult, channel: str = "auto", client=None) -> dict:
    charm = SimpleNamespace(model=SimpleNamespace(config={"channel": channel}))
    host = fake_host.create(client, action=action, charm=charm)
    return classic.add_results(host, result).as_results()


def read_revision(given: object) -> int:
    keywords = parameters.read(parameters.schemas("compact"), {"revision": given})
    return classic.convert_keywords("compact", keywords)["revision"]


@pytest.mark.parametrize(("given", "revision"), [(7, 7), ("7", 7), (" 7\n", 7), (0, 0), ("0", 0)])
def test_compact_takes_a_number_or_its_text(given, revision):
    assert read_revision(given) == revision


@pytest.mark.parametrize("given", ["", "-1", "1.5", "latest", "7 8"])
def test_compact_rejects_other_text(given):
    with pytest.raises(parameters.ParameterError):
        read_revision(given)


def test_unhealthy_cluster_lacks_the_healthy_phrase():
    text = Health((), None, None, (), (), ()).to_text() + "\nrepairs: cluster is healthy"
    output = add_results("health", CommandResult(text, {}))["output"]
    assert "cluster is unhealthy" in output
    assert "cluster is healthy" not in output


@pytest.mark.parametrize(
    ("channel", "running", "differs"),
    [
        *((each, "3.6.18", False) for each in ("auto", " AUTO", "", "3.6/stable", "3.6")),
        *((each, "3.6.18", True) for each in ("3.4/stable", "3.7/edge", "3.60", "latest/stable")),
        ("3.4/stable", "", False),
    ],
)
def test_health_says_when_the_channel_differs(channel, running, differs):
    text = "cluster is healthy\n3 voters"
    own = {"summary": text, "version": running, "healthy": "true"}
    found = add_results("health", CommandResult(text, {}, own), channel)
    if differs:
        advice = found.pop("channel-advice")
        assert channel in advice and running in advice
    assert found == {**own, "output": "cluster is healthy"}


def test_alarm_output_is_empty_without_alarms():
    result = alarm_list.alarm_list(fake_host.create(SimpleNamespace(alarms=tuple)))
    assert add_results("alarm-list", result) == {**result.results, "output": ""}


def test_snapshot_has_a_version_only_if_etcd_responds():
    def fail():
        raise errors.EtcdError("no response")

    saved = CommandResult("", {}, {"snapshot": {"path": "/a"}})
    serving = SimpleNamespace(status=lambda: SimpleNamespace(version="3.6.18"))
    found = add_results("snapshot", saved, client=serving)
    assert found == {"snapshot": {"path": "/a", "version": "3.6.18"}}
    assert add_results("snapshot", saved, client=SimpleNamespace(status=fail)) == saved.results
