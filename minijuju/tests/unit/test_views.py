"""The views: JSON that jubilant can parse, and tables for people."""

import contextlib
import json
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import jubilant
import pytest
from jubilant import modeltypes, secrettypes, unittypes

from minijuju.cli.commands import showing
from minijuju.controller import views
from minijuju.model import errors, formats, records, store

if TYPE_CHECKING:
    import pathlib


@pytest.fixture
def records_store() -> Iterator[store.Store]:
    with contextlib.closing(store.Store()) as made:
        yield made


@pytest.fixture
def state(records_store: store.Store, tmp_path: pathlib.Path) -> store.ModelState:
    """A model with two applications, a subordinate, a relation, storage and secrets."""
    for name, text in {
        "metadata.yaml": "name: etcd\nprovides: {db: {interface: etcd}}\n"
        "peers: {cluster: {interface: c}}\n",
        "config.yaml": "options: {port: {type: int, default: 2379, description: The port},"
        " note: {type: string}}\n",
        "actions.yaml": "health: {description: Is it well}\n",
    }.items():
        (tmp_path / name).write_text(text)
    with records_store.transaction():
        model = records_store.new_model(records.Model(name="m", uuid="u-1"))
        model.charms.add("local:etcd-4", records.Charm("local:etcd-4", "etcd", 4, str(tmp_path)))
        etcd = model.applications.add("etcd", records.Application("etcd", "local:etcd-4"))
        etcd.lease.holder = "etcd/1"
        model.applications.add("web", records.Application("web", "local:etcd-4"))
        model.applications.add(
            "agent", records.Application("agent", "local:etcd-4", subordinate=True)
        )
        model.machines.add("0", _machine("0"))
        model.machines.add("1", _machine("1"))
        for number in (0, 1):
            unit = _unit("etcd", number, str(number))
            unit.workload = records.Status("active", "Healthy with 2 known peers")
            unit.ports = [{"endpoint": "", "protocol": "tcp", "from": 2379, "to": 2379}]
            model.units.add(unit.name, unit)
        sub = _unit("agent", 0, "0")
        sub.principal = "etcd/0"
        model.units.add("agent/0", sub)
        model.relations.add(
            7,
            records.Relation(
                7,
                [
                    records.Endpoint("etcd", "db", "etcd", "provider"),
                    records.Endpoint("web", "db", "etcd", "requirer"),
                ],
                units={"etcd/0": records.Databag({"a": "1"}, 1, in_scope=True)},
                apps={"etcd": records.Databag({"b": "2"}, 1)},
            ),
        )
    return model


def _machine(name: str) -> records.MachineRecord:
    return records.MachineRecord(
        name,
        f"juju-abcdef-{name}",
        f"juju-abcdef-{name}",
        address=f"198.18.0.{int(name) + 2}",
        agent=records.Status("started"),
        status=records.Status("running", "Running"),
    )


def _unit(application: str, number: int, machine: str) -> records.Unit:
    unit = records.Unit(f"{application}/{number}", application, number, machine)
    unit.agent = records.Status("idle")
    unit.state.installed = True
    return unit


def _status(state: store.ModelState) -> jubilant.Status:
    return jubilant.Status._from_dict(json.loads(json.dumps(views.status.status(state))))


def test_jubilant_parses_status(state: store.ModelState) -> None:
    status = _status(state)
    etcd = status.apps["etcd"]
    assert (etcd.charm, etcd.charm_rev, etcd.charm_origin) == ("local:etcd-4", 4, "local")
    assert etcd.app_status.current == "active"
    assert etcd.units["etcd/1"].leader
    assert not etcd.units["etcd/0"].leader
    assert etcd.units["etcd/0"].open_ports == ["2379/tcp"]
    assert list(etcd.units["etcd/0"].subordinates) == ["agent/0"]
    assert etcd.relations["db"][0].related_app == "web"
    assert etcd.endpoint_bindings == {"": "alpha", "cluster": "alpha", "db": "alpha"}
    assert status.apps["web"].app_status.current == "unknown"
    assert status.machines["0"].ip_addresses == ["198.18.0.2"]
    assert status.storage.storage == {}


def test_hook_error_shows_as_workload_status(
    state: store.ModelState,
) -> None:
    with state.store.transaction():
        unit = state.units["etcd/0"]
        unit.agent = records.Status("error", 'hook failed: "db-relation-changed"')
        unit.state.hook = records.Hook("db-relation-changed", relation=7)
    status = _status(state)
    shown = status.apps["etcd"].units["etcd/0"]
    assert shown.workload_status.current == "error"
    assert shown.workload_status.message == 'hook failed: "db-relation-changed" for web:db'
    assert shown.juju_status.current == "idle"
    assert status.apps["etcd"].app_status.current == "error"


def test_unit_on_dead_machine_is_lost(state: store.ModelState) -> None:
    with state.store.transaction():
        state.machines["1"].agent = records.Status("down")
    shown = _status(state).apps["etcd"].units["etcd/1"]
    assert shown.juju_status.current == "lost"
    assert shown.workload_status.current == "unknown"
    assert shown.workload_status.message == "agent lost, see 'juju show-status-log etcd/1'"
    assert shown.leader


def test_application_status_set_by_leader_overrides_unit_statuses(
    state: store.ModelState,
) -> None:
    with state.store.transaction():
        state.applications["etcd"].status = records.Status("waiting", "for all")
        state.units["etcd/0"].workload = records.Status("blocked")
    assert _status(state).apps["etcd"].app_status.message == "for all"


@pytest.mark.parametrize(
    ("first", "second", "worst"),
    [
        ("active", "blocked", "blocked"),
        ("maintenance", "waiting", "maintenance"),
        ("active", "unknown", "active"),
        ("terminated", "active", "active"),
    ],
)
def test_application_shows_worst_unit_status(
    state: store.ModelState, first: str, second: str, worst: str
) -> None:
    with state.store.transaction():
        state.units["etcd/0"].workload = records.Status(first, first)
        state.units["etcd/1"].workload = records.Status(second, second)
    shown = _status(state).apps["etcd"].app_status
    assert (shown.current, shown.message) == (worst, worst)


def test_jubilant_parses_storage(state: store.ModelState) -> None:
    with state.store.transaction():
        state.storage.add(
            "data/0",
            records.StorageInstance(
                *("data/0", "data", "rootfs", 1024),
                owner="etcd/0",
                machine="0",
                location="/srv",
                attachment="attached",
            ),
        )
        state.storage.add(
            "data/1",
            records.StorageInstance("data/1", "data", "lxd", 64, number=1, directory="/x"),
        )
    storage = _status(state).storage
    attached = storage.storage["data/0"]
    assert attached.attachments is not None
    assert attached.attachments.units["etcd/0"].location == "/srv"
    assert not attached.persistent
    assert storage.storage["data/1"].persistent
    assert storage.storage["data/1"].status.current == "detached"
    assert storage.filesystems["0/0"].pool == "rootfs"
    assert "data/0" in formats.storage_table(views.status.storage(state))


def test_jubilant_parses_show_unit(
    state: store.ModelState,
) -> None:
    shown = views.applications.show_unit(state, units=["etcd/0"])["etcd/0"]
    unit = unittypes.UnitInfo._from_dict(shown)
    (relation,) = unit.relation_info
    assert relation.local_unit is not None
    assert relation.local_unit.data == {"a": "1"}
    assert relation.app_data == {}
    assert (relation.relation_id, relation.endpoint) == (7, "db")
    with pytest.raises(errors.JujuError, match='unit "etcd/9" not found'):
        views.applications.show_unit(state, units=["etcd/9"])


def test_config_shows_source_and_value(state: store.ModelState) -> None:
    shown = views.applications.config(state, application="etcd")
    assert shown["settings"]["port"]["value"] == 2379
    assert shown["settings"]["port"]["source"] == "default"
    assert "value" not in shown["settings"]["note"]
    assert shown["application-config"]["trust"]["value"] is False


def test_jubilant_parses_secrets(state: store.ModelState) -> None:
    with state.store.transaction():
        state.secrets.add(
            "9m4e2mr0ui3e8a215n4g",
            records.Secret(
                *("9m4e2mr0ui3e8a215n4g", "etcd", "label"),
                latest=2,
                revisions={
                    1: records.Revision(1, {"k": "old"}, "c1"),
                    2: records.Revision(2, {"k": "new"}, "c2"),
                },
                grants=[records.Grant("web", 7)],
            ),
        )
    ((key, shown),) = views.secrets.show_secret(
        state, secret="secret:9m4e2mr0ui3e8a215n4g", reveal=True, revisions=True
    ).items()
    assert secrettypes.RevealedSecret._from_dict({"uri": key, **shown}).content == {"k": "new"}
    secret = secrettypes.Secret._from_dict({"uri": key, **shown})
    assert secret.owner == "etcd"
    assert [one.revision for one in secret.revisions or []] == [1, 2]
    assert secret.access is not None
    assert secret.access[0].target == "application-web"
    assert list(views.secrets.secrets(state, owner="etcd")) == [key]
    assert views.secrets.secrets(state, owner="web") == {}


def test_jubilant_parses_show_model(state: store.ModelState) -> None:
    (shown,) = views.models.show_model(state).values()
    info = modeltypes.ModelInfo._from_dict(shown)
    assert (info.short_name, info.life, info.model_uuid) == ("m", "alive", "u-1")
    assert info.machines["0"].cores >= 1


def test_task_times_use_juju_format() -> None:
    record: dict[str, Any] = vars(
        records.Task("2", "1", "etcd/0", "health", status="completed", log=[(0.0, "hi")])
    )
    record = {**record, "enqueued": 0.0, "results": {"return-code": 0}}
    shown = views.tasks.format_task(record)
    assert shown["timing"]["enqueued"] == "1970-01-01 00:00:00 +0000 UTC"
    assert shown["log"] == ["1970-01-01 00:00:00 +0000 UTC hi"]
    assert shown["unit"] == "etcd/0"


def test_status_table_marks_the_leader(state: store.ModelState) -> None:
    table = formats.status_tables(views.status.status(state), relations=True).splitlines()
    assert table[0].split() == [
        *("Model", "Controller", "Cloud/Region", "Version", "SLA", "Timestamp")
    ]
    leader = next(line for line in table if line.startswith("etcd/1"))
    assert leader.split()[:6] == ["etcd/1*", "active", "idle", "1", "198.18.0.3", "2379/tcp"]
    nested = next(line for line in table if "agent/0" in line)
    assert nested.startswith("  agent/0")
    assert any(line.startswith("etcd:db") for line in table)


def test_status_table_reports_empty_model(records_store: store.Store) -> None:
    with records_store.transaction():
        empty = records_store.new_model(records.Model(name="void", uuid="u-2"))
    data = views.status.status(empty)
    assert (data["machines"], data["applications"]) == ({}, {})
    assert 'Model "void" is empty.' in formats.status_tables(data)


def test_status_shows_failure_of_a_thread_until_it_works_again(state, capsys) -> None:
    state.store.report_failure(OSError("no pidfd"))
    data = views.status.status(state)
    assert data["model"]["model-status"]["current"] == "error"
    assert "no pidfd" in formats.status_tables(data)
    assert "no pidfd" in capsys.readouterr().err
    state.store.clear_failure()
    assert views.status.status(state)["model"]["model-status"]["current"] == "available"


def test_status_filter_keeps_named_units(state: store.ModelState) -> None:
    data = showing.filter_status(views.status.status(state), ["etcd/1"])
    assert list(data["applications"]) == ["etcd"]
    assert list(data["applications"]["etcd"]["units"]) == ["etcd/1"]
    assert list(data["machines"]) == ["1"]


def test_table_aligns_columns() -> None:
    assert formats.table(["A", "Long"], [["xx", "1"], ["y"]], right=(1,)) == (
        "A   Long\nxx     1\ny"
    )


def test_unknown_format_rejected() -> None:
    with pytest.raises(formats.FormatError):
        formats.dump({}, "xml")
