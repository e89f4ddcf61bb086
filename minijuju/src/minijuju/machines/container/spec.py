"""`machine.json`, the file that describes a machine. `inside.py` reads it too."""

import dataclasses
import json
lazy import pathlib

from minijuju.machines import system

FILE = "machine.json"


@dataclasses.dataclass(frozen=True)
class Attachment:
    """A host directory that is bind-mounted into a machine.

    Attributes:
        source: the path on the host.
        target: the path in the machine.
        read_only: whether the mount is read-only.
        volume: the directory of the `disk.Volume` that holds `source`, or "".
    """

    source: str
    target: str
    read_only: bool = False
    volume: str = ""


@dataclasses.dataclass(frozen=True)
class Spec:
    """The description of a machine. The field names are the keys of `machine.json`.

    Attributes:
        id: the machine's name on the host.
        machine_id: the content of its /etc/machine-id.
        image: the path of the image's root directory.
        name: the name to use in messages.
        hostname: the machine's hostname.
        network: the network's directory.
        bridge: the name of the network's bridge.
        address: the IPv4 address.
        disk_size: the size of the disk in bytes.
        cgroup: the path of the control group.
        attachments: the attached directories, in the order in which they were attached.
    """

    id: str
    machine_id: str
    image: str
    name: str
    hostname: str
    network: str
    bridge: str
    address: str
    disk_size: int
    cgroup: str
    attachments: tuple[Attachment, ...] = ()

    @classmethod
    def read(cls, directory: pathlib.Path) -> Spec:
        """Read the description from a machine's directory.

        Raises:
            system.Error: the directory holds no machine.
        """
        try:
            fields = json.loads((directory / FILE).read_text())
        except FileNotFoundError:
            raise system.Error(f"There is no machine in {directory}.") from None
        attachments = tuple(Attachment(**each) for each in fields.pop("attachments"))
        return cls(**fields, attachments=attachments)

    def write(self, directory: pathlib.Path) -> None:
        """Write the description to a machine's directory atomically."""
        part = directory / "machine.part"
        part.write_text(json.dumps(dataclasses.asdict(self), indent=2) + "\n")
        part.rename(directory / FILE)
