"""Fixtures that start real machines. They need root."""

import concurrent.futures
import pathlib
from collections.abc import Iterator

import pytest
from machines_support import Make, Trio

from minijuju.machines import image, system
from minijuju.machines.container import machine, network


@pytest.fixture(scope="session")
def root_image() -> pathlib.Path:
    """The cached machine image."""
    try:
        system.require()
    except system.Unsupported as error:
        pytest.skip(str(error))
    return image.ensure(progress=print)


@pytest.fixture(scope="session")
def home(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    return tmp_path_factory.mktemp("machines")


@pytest.fixture(scope="session")
def net(root_image: pathlib.Path, home: pathlib.Path) -> Iterator[network.Network]:
    created = network.Network(home / "network")
    created.up()
    yield created
    created.down()


@pytest.fixture(scope="session")
def make(root_image: pathlib.Path, home: pathlib.Path, net: network.Network) -> Iterator[Make]:
    """Yield a function that returns a new `Machine` object. All are destroyed at the end."""
    made: list[machine.Machine] = []

    def make_one(**options: object) -> machine.Machine:
        number = len(made)
        new = machine.Machine(
            home / f"m{number}",
            image=root_image,
            name=str(number),
            hostname=f"juju-0a1b2c-{number}",
            network=net,
            address=net.address(number),
            **options,  # type: ignore[arg-type]
        )
        made.append(new)
        return new

    yield make_one
    for new in made:
        new.destroy()


@pytest.fixture(scope="session")
def trio(make: Make) -> Trio:
    """Three running machines."""
    machines = [make() for _ in range(3)]

    def bring_up(one: machine.Machine) -> None:
        one.create()
        one.start()

    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(bring_up, machines))
    return machines
