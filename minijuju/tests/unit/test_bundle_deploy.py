"""Deploy bundles and use availability zones through the command line, without machines."""

import json
import pathlib
from typing import TYPE_CHECKING, Any

import pytest
import yaml

from minijuju.cli import main
from minijuju.cli.commands import models
from minijuju.controller import client, controller

if TYPE_CHECKING:
    from collections.abc import Iterator

PROBE = str(pathlib.Path(__file__).parents[2] / "charms" / "probe")
BUNDLE = f"""
applications:
  one:
    charm: {PROBE}
    num_units: 2
    options: {{text: hello, number: 3, switch: true}}
    storage: {{data: "lxd,1,2G"}}
    bindings: {{"": alpha}}
    resources: {{blob: ./blob.bin}}
  two:
    charm: {PROBE}
    num_units: 1
relations:
- [one:source, two:sink]
"""


class Model:
    """A model in a controller that was never started, so it creates no machines."""

    def __init__(self, folder: pathlib.Path) -> None:
        self.folder = folder
        self.controller = controller.Controller(folder)
        self.controller.add_model("test")
        self.state = self.controller.state("test")

    def deploy(self, *overlays: Any, bundle: str = BUNDLE, flags: str = "") -> int:
        """Deploy a bundle with overlays, and return the exit code."""
        (self.folder / "bundle.yaml").write_text(bundle)
        (self.folder / "overlays").mkdir(exist_ok=True)
        words = ["deploy", str(self.folder / "bundle.yaml"), *flags.split()]
        for number, overlay in enumerate(overlays):
            path = self.folder / "overlays" / f"{number}.yaml"
            path.write_text(yaml.safe_dump(overlay))
            words += ["--overlay", str(path)]
        return main.main(words)

    def machines(self) -> dict[str, str]:
        """Return the machine of each unit."""
        return {unit.name: unit.machine for unit in self.state.units}

    def relations(self) -> list[str]:
        """Return the keys of the relations between applications."""
        return [relation.key for relation in self.state.relations if not relation.peer]

    def snapshot(self) -> str:
        """Return all records, and the names of the stored charms and resources."""
        tables = [list(table) for table in self.state.tables.values()]
        files = sorted(map(str, self.folder.glob("models/*/*/*")))
        return json.dumps([self.state.model, tables, files], default=vars)


@pytest.fixture
def model(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Model]:
    made = Model(tmp_path)
    (tmp_path / "blob.bin").write_text("first")

    def call(verb: str, params: dict[str, Any]) -> Any:
        return made.controller.call(verb, json.loads(json.dumps(params)) | {"model": "test"})

    monkeypatch.setattr(client, "call", call)
    monkeypatch.setattr(models, "ensure_image", lambda: None)
    yield made
    made.controller.store.close()


def apps(**applications: Any) -> dict[str, Any]:
    return {"applications": applications}


def test_bundle_deploys_every_field(model: Model) -> None:
    assert model.deploy() == 0
    one = model.state.applications["one"]
    assert model.machines() == {"one/0": "0", "one/1": "1", "two/0": "2"}
    assert one.config == {"text": "hello", "number": 3, "switch": True}
    assert [(each.pool, each.size) for each in model.state.storage] == [("lxd", 2048)] * 2
    assert pathlib.Path(model.state.resources["one/blob"].path).read_text() == "first"
    assert model.relations() == ["two:sink one:source"]
    assert len(model.state.charms) == 1


def test_second_deploy_changes_nothing(model: Model, capsys: pytest.CaptureFixture[str]) -> None:
    assert model.deploy() == 0
    before = model.snapshot()
    assert model.deploy() == 0
    assert model.snapshot() == before
    assert capsys.readouterr().err.endswith("No changes to apply.\n")


def test_changed_bundle_updates_the_model(model: Model) -> None:
    assert model.deploy() == 0
    (model.folder / "blob.bin").write_text("second")
    assert model.deploy(apps(one={"num_units": 3, "options": {"number": 4}}, two=None)) == 0
    assert set(model.machines()) == {"one/0", "one/1", "one/2", "two/0"}
    assert model.state.applications["one"].config["number"] == 4
    assert pathlib.Path(model.state.resources["one/blob"].path).read_text() == "second"


def test_dry_run_changes_nothing(model: Model, capsys: pytest.CaptureFixture[str]) -> None:
    before = model.snapshot()
    assert model.deploy(flags="--dry-run") == 0
    assert model.snapshot() == before
    assert "- add unit two/0 to machine 2" in capsys.readouterr().out


def test_overlays_add_change_and_remove(model: Model) -> None:
    first = apps(two=None, three={"charm": PROBE}, one={"options": {"text": None, "number": 5}})
    second = apps(one={"num_units": 1, "storage": None}) | {
        "relations": [["three:sink", "one:source"]]
    }
    assert model.deploy(first, second) == 0
    assert model.state.applications.names() == ["one", "three"]
    assert model.state.applications["one"].config == {"number": 5, "switch": True}
    assert model.machines() == {"one/0": "0"}
    assert not len(model.state.storage)
    assert model.relations() == ["three:sink one:source"]


def test_paths_in_overlay_are_relative_to_the_overlay_file(model: Model) -> None:
    (model.folder / "probe").symlink_to(PROBE)
    options = {"text": "include-file://../blob.bin", "unset": "include-base64://../blob.bin"}
    bundle = "applications: {one: {charm: probe}}\n---\n" + yaml.safe_dump(
        apps(one={"num_units": 1})
    )
    assert model.deploy(apps(one={"charm": "../probe", "options": options}), bundle=bundle) == 0
    assert model.state.applications["one"].config == {"text": "first", "unset": "Zmlyc3Q="}
    assert model.machines() == {"one/0": "0"}


def test_local_charm_cannot_have_a_channel(model: Model) -> None:
    bundle = "applications: {one: {charm: probe, channel: edge}}"
    assert model.deploy(apps(one={"charm": str(PROBE)}), bundle=bundle) != 0
    assert not model.state.applications
    assert model.deploy(apps(one={"charm": str(PROBE), "channel": ""}), bundle=bundle) == 0


def test_units_are_placed_on_given_machines_and_units(model: Model) -> None:
    overlay = apps(one={"to": ["two"]}, two={"num_units": 2, "to": [7]})
    overlay["machines"] = {7: {"constraints": "zones=east"}}
    assert model.deploy(overlay) == 0
    assert model.machines() == {"one/0": "0", "two/0": "0", "one/1": "1", "two/1": "1"}
    assert model.state.machines["0"].zone == "east"
    assert model.deploy(overlay, apps(three={"charm": PROBE, "num_units": 1, "to": [7]})) == 0
    assert model.machines()["three/0"] == "0"


def test_map_machines_uses_existing_machines(model: Model) -> None:
    assert main.main(["add-machine", "-n", "2"]) == 0
    overlay = apps(one={"to": [0, 5]}) | {"machines": {0: None, 5: None}}
    assert model.deploy(overlay, flags="--map-machines existing,5=1") == 0
    assert model.machines() == {"one/0": "0", "one/1": "1", "two/0": "2"}


@pytest.mark.parametrize(
    ("overlay", "expected"),
    [
        (apps(two={"charm": "easyrsa"}), "Charmhub"),
        (apps(two={"charm": "./missing.charm"}), "missing.charm"),
        (apps(two={"options": {"colour": "red"}}), "colour"),
        (apps(two={"options": {"number": "many"}}), "expected int"),
        (apps(two={"options": {"text": 5}}), "expected string"),
        (apps(two={"storage": {"logs": "1G"}}), "logs"),
        (apps(two={"bindings": {"sink": "nowhere"}}), "nowhere"),
        (apps(two={"resources": {"blob": "./missing.bin"}}), "missing.bin"),
        (apps(two={"resources": {"blob": 3}}), "path of a file"),
        (apps(two={"num_units": "three"}), "num_units"),
        (apps(two={"num_units": -1}), "negative"),
        (apps(two={"to": [4]}), "machine not defined"),
        (apps(two={"to": ["lxd:new"]}), "container"),
        (apps(one={"to": ["two/0"]}, two={"to": ["one/0"]}), "cycle"),
        (apps(two={"trust": True}), "--trust"),
        (apps(one=None, two=None), "at least one application"),
        ({"relations": [["one", "three"]]}, '"three" not defined'),
        ({"relations": [["one:source", "two:solo"]]}, "two:solo"),
        ({"relations": [["two:sink", "one:source"]]}, "more than once"),
        ({"relations": ["one"]}, "two endpoints"),
        ({"machines": {0: None}}, "not referred to"),
        ({"saas": {}}, "not supported"),
        (["one"], "must be a map"),
    ],
)
def test_invalid_bundle_changes_nothing(
    model: Model, capsys: pytest.CaptureFixture[str], overlay: Any, expected: str
) -> None:
    before = model.snapshot()
    assert model.deploy(overlay) == 1
    assert expected in capsys.readouterr().err
    assert model.snapshot() == before


def test_failed_redeploy_keeps_the_resource(model: Model) -> None:
    assert model.deploy() == 0
    before = model.snapshot()
    (model.folder / "blob.bin").write_text("second")
    assert model.deploy({"relations": [["one:source", "two:solo"]]}) == 1
    assert model.snapshot() == before


def test_charm_flags_and_bundle_flags_cannot_be_mixed(model: Model) -> None:
    assert model.deploy(flags="-n 3") == 1
    assert main.main(["deploy", PROBE, "--overlay", "more.yaml"]) == 1
    assert not len(model.state.applications)


def test_zones_constraint_spreads_units(model: Model) -> None:
    assert main.main(["deploy", PROBE, "--constraints", "zones=a,b,c", "--to", "zone=b"]) == 0
    assert main.main(["add-unit", "probe", "-n", "3"]) == 0
    assert main.main(["add-unit", "probe", "--to", "zone=d"]) == 1
    assert main.main(["add-machine", "zone=d"]) == 0
    assert main.main(["add-machine"]) == 0
    assert [machine.zone for machine in model.state.machines] == ["b", "a", "c", "a", "d", ""]
