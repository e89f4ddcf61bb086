"""Charms that use published libraries from the package index work on this controller."""

import pathlib
from typing import TYPE_CHECKING

import pytest

from conformance import prober as probers
from minijuju.machines import image
from minijuju.testing import packing

if TYPE_CHECKING:
    from collections.abc import Callable

ROOT = pathlib.Path(__file__).parents[3]
PYTHON = "3.12"
"""The Python version of these charms' first base. minijuju's image has its own version."""
STATUS_TIMEOUT = 120.0
"""How long to wait for a status, in seconds. Each event of these charms takes a second or two."""
LIBRARIES = {"reactive": "charm-reactive", "data": "charm-data", "tls": "charm-tls"}
"""The dependency group of each charm."""
PAIRS = {
    "reactive": ("speaker:source", "hearer:sink"),
    "data": ("server:server", "client:client"),
    "tls": ("authority:authority", "web:certificates"),
}
"""The two applications of each charm, with the endpoints that relate them."""


@pytest.fixture(scope="module", autouse=True)
def related(
    prober: probers.Prober,
    pack_charm: Callable[..., pathlib.Path],
    charms: pathlib.Path,
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    """Deploy and relate all pairs, with each pair split across the same two machines."""
    python = PYTHON
    if prober.on_minijuju:
        python = (image.ensure() / "usr/bin/python3").readlink().name.removeprefix("python")
    for number, (name, group) in enumerate(LIBRARIES.items()):
        files = packing.locked_libraries(ROOT, group, tmp_path_factory.mktemp(group), python)
        charm = pack_charm(charms / name, files=files)
        for side, endpoint in enumerate(PAIRS[name]):
            application = endpoint.partition(":")[0]
            prober.juju.deploy(charm, application, **({"to": str(side)} if number else {}))
    for first, second in PAIRS.values():
        prober.juju.integrate(first, second)


def _wait_for_status(
    prober: probers.Prober, application: str, *words: str, other_than: str = ""
) -> str:
    """Wait until a unit is active with all `words` in its status message. Return the message."""

    def check() -> str:
        for unit in prober.units(application).values():
            status = unit.workload_status
            assert status.current != "error", status
            matches = status.current == "active" and all(word in status.message for word in words)
            if matches and status.message != other_than:
                return status.message
        return ""

    return prober.until(check, f"{application} says {words}", STATUS_TIMEOUT)


def test_charmhelpers_charms_exchange_data(
    prober: probers.Prober,
) -> None:
    version = prober.juju.status().model.version
    prober.juju.config("speaker", {"word": "hello"})
    prober.juju.config("hearer", {"word": "you too"})
    for unit, other, word in (("speaker", "hearer", "you too"), ("hearer", "speaker", "hello")):
        address = prober.units(other)[f"{other}/0"].public_address
        _wait_for_status(prober, unit, f"{word} from {address}, Juju {version}-")
    prober.juju.config("speaker", {"word": "good bye"})
    _wait_for_status(prober, "hearer", "good bye from")
    prober.juju.remove_relation(*PAIRS["reactive"])
    for unit in ("speaker", "hearer"):
        prober.until(
            lambda unit=unit: (
                prober.units(unit)[f"{unit}/0"].workload_status.message == "for a word"
            ),
            f"{unit} waits",
        )


def test_data_interfaces_library_rotates_password(
    prober: probers.Prober,
) -> None:
    _wait_for_status(prober, "client", "words: reader, first")
    prober.juju.run("server/0", "rotate")
    _wait_for_status(prober, "client", "words: reader, second")
    prober.settle()
    prober.juju.remove_relation(*PAIRS["data"])
    _wait_for_status(prober, "client", "no server")


def test_tls_certificates_library_rotates_key(
    prober: probers.Prober,
) -> None:
    first = _wait_for_status(prober, "web", "web-0: ")
    prober.juju.run("web/0", "rotate")
    _wait_for_status(prober, "web", "web-0: ", other_than=first)
    prober.settle()
    prober.juju.remove_relation(*PAIRS["tls"])
    _wait_for_status(prober, "web", "no authority")


def test_removal_causes_no_hook_error(prober: probers.Prober) -> None:
    applications = [endpoint.partition(":")[0] for pair in PAIRS.values() for endpoint in pair]
    prober.juju.remove_application(*applications)

    def gone() -> bool:
        units = prober.units()
        assert not [
            name for name, unit in units.items() if unit.workload_status.current == "error"
        ]
        return not units

    prober.until(gone, "all are gone", STATUS_TIMEOUT)
