"""A model's network: a bridge that connects the host and the machines, and can be partitioned.

Each network has a /22 from 198.18.0.0/15, which RFC 2544 reserves and which is never routed, and a
/64 of unique local IPv6 addresses. The host has the first address of both. There is no route to
the outside. On the host, both ranges are unreachable wherever no bridge has them, so that traffic
to a destroyed model never follows the default route.
"""

import contextlib
import dataclasses
import hashlib
import ipaddress
import json
import pathlib
from typing import Any, Protocol
lazy from collections.abc import Iterable

from minijuju.machines import system

RANGE = ipaddress.IPv4Network("198.18.0.0/15")
RANGE6 = ipaddress.IPv6Network("fd6d:6a75::/32")
PREFIX = 22
"""The prefix length of a model's network, which has 1,024 addresses."""
INTERFACE = "eth0"
"""The interface's name in a machine, as on LXD. It is renamed from systemd-nspawn's `host0`."""

_NEIGHBOURS = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert }"
_LAST_RESORT = 65535  # A route metric. It lets the host keep a route of its own for a range.
_HOST_LOCK = pathlib.Path("/run/lock/minijuju-network.lock")


class Port(Protocol):
    """A machine, or anything else that has an interface on the bridge."""

    @property
    def interface(self) -> str:
        """The name of its interface on the host."""
        ...


@dataclasses.dataclass
class _State:
    """The contents of `network.json`.

    Attributes:
        index: which /22 subnet the network uses.
        ipv6: whether the network has IPv6 addresses.
        isolated: the interfaces that are cut off from all other machines.
        pairs: pairs of interfaces that cannot reach each other.
        ways: (sender, receiver) pairs whose packets are dropped in that direction only.
    """

    index: int
    ipv6: bool
    isolated: list[str] = dataclasses.field(default_factory=lambda: [])
    pairs: list[list[str]] = dataclasses.field(default_factory=lambda: [])
    ways: list[list[str]] = dataclasses.field(default_factory=lambda: [])


class Network:
    """A bridge and its addresses. All of its state is in its directory.

    Args:
        directory: holds the network's state. The network's names on the host, such as that of
            the bridge, are derived from this path.
        index: which /22 of `RANGE` to use, from 0 to 127. By default, `up` chooses a free one.
        ipv6: whether to add IPv6 addresses, if the host supports them.
    """

    def __init__(self, directory: pathlib.Path, index: int | None = None, *, ipv6: bool = True):
        self.directory = directory.resolve()
        self._requested_index = index
        self._ipv6 = ipv6
        digest = hashlib.sha256(str(self.directory).encode()).hexdigest()
        self.bridge = f"mj{digest[:8]}"
        self._table = f"minijuju_{digest[:8]}"
        self._mac = f"02:{digest[:2]}:{digest[2:4]}:{digest[4:6]}:{digest[6:8]}:01"
        self._ula = ipaddress.IPv6Network((RANGE6[int(digest[:8], 16) << 64], 64))

    @property
    def _file(self) -> pathlib.Path:
        return self.directory / "network.json"

    def _load(self) -> _State | None:
        try:
            return _State(**json.loads(self._file.read_text()))
        except FileNotFoundError:
            return None

    def _save(self, state: _State) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        part = self._file.with_suffix(".part")
        part.write_text(json.dumps(dataclasses.asdict(state)))
        part.rename(self._file)

    def _require_state(self) -> _State:
        state = self._load()
        if state is None:
            raise system.Error(f"The network in {self.directory} is not up.")
        return state

    @property
    def ipv4(self) -> ipaddress.IPv4Network:
        """The IPv4 subnet. It is only known after `up`."""
        return _subnet(self._require_state().index)

    @property
    def ipv6(self) -> ipaddress.IPv6Network | None:
        """The IPv6 subnet, or None if the network has no IPv6."""
        state = self._load()
        return self._ula if (state.ipv6 if state else self._ipv6) else None

    @property
    def gateway(self) -> ipaddress.IPv4Address:
        """The host's own address in this network."""
        return self.ipv4[1]

    def address(self, number: int) -> ipaddress.IPv4Address:
        """Return the IPv4 address of machine `number`: the subnet's address plus 10 + `number`.

        Raises:
            system.Error: the subnet has too few addresses.
        """
        if not 0 <= number < self.ipv4.num_addresses - 11:
            raise system.Error(f"A model's network has no address for machine {number}.")
        return self.ipv4[number + 10]

    def address6(self, address: ipaddress.IPv4Address | str) -> ipaddress.IPv6Address | None:
        """Return the IPv6 address that corresponds to an IPv4 address in this network."""
        network = self.ipv6
        offset = int(ipaddress.IPv4Address(address)) - int(self.ipv4[0])
        return network[offset] if network else None

    def address_arguments(self, address: ipaddress.IPv4Address) -> list[str]:
        """Return the arguments of `ip address add` for each of a machine's addresses."""
        found = [f"{address}/{self.ipv4.prefixlen} dev {INTERFACE}"]
        other = self.address6(address)
        return [*found, f"{other}/64 dev {INTERFACE} nodad"] if other else found

    def boot_commands(self, address: ipaddress.IPv4Address) -> str:
        """Return the ip(8) batch file that configures a machine's network at boot."""
        adding = [f"address add {each}" for each in self.address_arguments(address)]
        lines = ["link set lo up", f"link set host0 name {INTERFACE}", *adding]
        return "\n".join([*lines, f"link set {INTERFACE} up"]) + "\n"

    def up(self) -> None:
        """Create the bridge unless it exists. The first call also chooses the subnet.

        Raises:
            system.Error: something else on this host uses the subnet.
        """
        with system.locked(_HOST_LOCK):
            state = self._load()
            used = self._used_subnets()
            if state is None:
                index = (
                    self._free_index(used)
                    if self._requested_index is None
                    else self._requested_index
                )
                state = _State(index, self._ipv6 and _has_ipv6())
            if any(_subnet(state.index).overlaps(other) for other in used):
                raise system.Error(
                    f"Addresses {_subnet(state.index)} are in use by another network on this host."
                )
            self._save(state)
            if not pathlib.Path("/sys/class/net", self.bridge).exists():
                self._make_bridge(state)
            self._apply(state)

    def _make_bridge(self, state: _State) -> None:
        network = _subnet(state.index)
        lines = [
            # Set a fixed MAC address. By default, a bridge uses the address of one of its ports,
            # so the address could change whenever a port is added or removed.
            f"link add {self.bridge} address {self._mac} type bridge stp_state 0"
            " forward_delay 0 mcast_snooping 0",
            f"address add {network[1]}/{network.prefixlen} dev {self.bridge}",
        ]
        if state.ipv6:
            lines.append(f"address add {self._ula[1]}/64 dev {self.bridge} nodad")
        # A bridge's own route is more specific. These routes outlast it, until the host reboots.
        ranges = (RANGE, RANGE6) if state.ipv6 else (RANGE,)
        lines += [f"route replace unreachable {each} metric {_LAST_RESORT}" for each in ranges]
        lines.append(f"link set {self.bridge} up")
        system.run("ip", "-batch", "-", stdin="\n".join(lines) + "\n")
        self._allow_in_firewall()

    def _allow_in_firewall(self, *, remove: bool = False) -> None:
        """Allow traffic across the bridge, if the host passes bridged packets to iptables."""
        switch = pathlib.Path("/proc/sys/net/bridge/bridge-nf-call-iptables")
        if not switch.exists() or switch.read_text().strip() == "0":
            return
        rule = ("FORWARD", "-i", self.bridge, "-o", self.bridge, "-j", "ACCEPT")
        for tool in ("iptables", "ip6tables"):
            with contextlib.suppress(system.CommandError):
                system.run(tool, "-D", *rule)
            if not remove:
                with contextlib.suppress(system.CommandError):
                    system.run(tool, "-I", *rule)

    def _used_subnets(self) -> list[ipaddress.IPv4Network]:
        """Return the IPv4 subnets of the host's other interfaces."""
        found: list[ipaddress.IPv4Network] = []
        links: list[dict[str, Any]] = json.loads(system.run("ip", "-json", "-4", "address"))
        for link in links:
            if link.get("ifname") == self.bridge:
                continue
            for info in link.get("addr_info", []):
                text = f"{info['local']}/{info['prefixlen']}"
                found.append(ipaddress.IPv4Network(text, strict=False))
        return found

    def _free_index(self, used: list[ipaddress.IPv4Network]) -> int:
        count = 2 ** (PREFIX - RANGE.prefixlen)
        first = int(self.bridge[2:], 16) % count
        for index in ((first + step) % count for step in range(count)):
            if not any(_subnet(index).overlaps(other) for other in used):
                return index
        raise system.Error(f"All networks of {RANGE} are in use on this host.")

    def down(self) -> None:
        """Remove the bridge, its partitions and its state file, if they exist."""
        with system.locked(_HOST_LOCK):
            if pathlib.Path("/sys/class/net", self.bridge).exists():
                self._allow_in_firewall(remove=True)
                system.run("ip", "link", "delete", self.bridge)
            self._replace_rules([])
            self._file.unlink(missing_ok=True)

    def cut(self, machine: Port, others: Iterable[Port] | None = None) -> None:
        """Drop all traffic between a machine and others, including established connections.

        The host can still reach every machine. The partition persists across reboots.

        Args:
            machine: the machine to cut off.
            others: the machines to cut it off from. The default is all, including future ones.
        """
        with system.locked(_HOST_LOCK):
            state = self._require_state()
            if others is None:
                state.isolated = sorted({*state.isolated, machine.interface})
            else:
                pairs = {tuple(pair) for pair in state.pairs}
                pairs |= {_pair(machine, other) for other in others}
                state.pairs = [list(pair) for pair in sorted(pairs)]
            self._save(state)
            self._apply(state)

    def mute(self, machine: Port, others: Iterable[Port]) -> None:
        """Drop the packets that a machine sends to `others`, but not those that it receives.

        ARP and neighbour discovery still pass, because `others` need them to send packets to the
        machine.
        """
        with system.locked(_HOST_LOCK):
            state = self._require_state()
            ways = {(sender, other) for sender, other in state.ways}
            ways |= {(machine.interface, other.interface) for other in others}
            state.ways = [list(way) for way in sorted(ways)]
            self._save(state)
            self._apply(state)

    def heal(self, machine: Port, others: Iterable[Port] | None = None) -> None:
        """Undo `cut` and `mute` for a machine.

        Args:
            machine: the machine to reconnect.
            others: undo only the partitions that were made between `machine` and these specific
                machines. By default, undo all partitions of `machine`. In both cases, another
                machine that was cut off from all machines stays cut off.
        """
        with system.locked(_HOST_LOCK):
            state = self._load()
            if state is None:
                return
            name = machine.interface
            if others is None:
                state.isolated = [each for each in state.isolated if each != name]
                state.pairs = [pair for pair in state.pairs if name not in pair]
                state.ways = [way for way in state.ways if name not in way]
            else:
                healed = {_pair(machine, other) for other in others}
                state.pairs = [pair for pair in state.pairs if tuple(pair) not in healed]
                state.ways = [way for way in state.ways if tuple(sorted(way)) not in healed]
            self._save(state)
            self._apply(state)

    def _apply(self, state: _State) -> None:
        rules = [
            f'{side} "{name}" drop' for name in state.isolated for side in ("iifname", "oifname")
        ]
        for first, other in state.pairs:
            rules.append(f'iifname "{first}" oifname "{other}" drop')
            rules.append(f'iifname "{other}" oifname "{first}" drop')
        for first, other in state.ways:
            way = f'iifname "{first}" oifname "{other}"'
            rules.append(f"{way} {_NEIGHBOURS} accept")
            rules.append(f"{way} meta protocol {{ ip, ip6 }} drop")
        self._replace_rules(rules)

    def _replace_rules(self, rules: list[str]) -> None:
        """Replace the nftables table atomically. If there are no rules, delete the table."""
        script = f"add table bridge {self._table}\ndelete table bridge {self._table}\n"
        if rules:
            body = "\n".join(rules)
            script += (
                f"table bridge {self._table} {{\nchain forward {{\n"
                f"type filter hook forward priority -200;\n{body}\n}}\n}}\n"
            )
        system.run("nft", "-f", "-", stdin=script)


def _has_ipv6() -> bool:
    switch = pathlib.Path("/proc/sys/net/ipv6/conf/default/disable_ipv6")
    return switch.exists() and switch.read_text().strip() == "0"


def _subnet(index: int) -> ipaddress.IPv4Network:
    step = 2 ** (32 - PREFIX)
    return ipaddress.IPv4Network((int(RANGE[0]) + index * step, PREFIX))


def _pair(port: Port, other: Port) -> tuple[str, str]:
    first, second = sorted((port.interface, other.interface))
    return first, second
