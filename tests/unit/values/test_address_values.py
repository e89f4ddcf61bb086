"""The parser of the option `client-address`."""

from __future__ import annotations

import pytest

from values import addresses
from values.invalid import InvalidValueError


@pytest.mark.parametrize(
    ("text", "hosts"),
    [
        ("", ""),
        ("[]", ""),
        (" Etcd.Example.com. ", "etcd.example.com:2379"),
        ("HTTPS://etcd.example.com:443/", "etcd.example.com:443"),
        ("10.0.0.5:2379, 10.0.0.4 10.0.0.5", "10.0.0.4:2379 10.0.0.5:2379"),
        ('["b.lan", "a.lan:1"]', "a.lan:1 b.lan:2379"),
        ("- a.lan\n- b.lan", "a.lan:2379 b.lan:2379"),
        ("2001:DB8:0::1", "[2001:db8::1]:2379"),
        ("[2001:db8::1]", "[2001:db8::1]:2379"),
        ("[2001:db8::1]:443", "[2001:db8::1]:443"),
        ("[2001:db8::1], [2001:db8::2]", "[2001:db8::1]:2379 [2001:db8::2]:2379"),
        ("[[2001:db8::1]:1, a.lan]", "[2001:db8::1]:1 a.lan:2379"),
    ],
)
def test_address_spellings_are_normalized(text, hosts):
    assert addresses.parse(text, 2379) == tuple(f"https://{each}" for each in hosts.split())


@pytest.mark.parametrize(
    "text",
    [
        "http://a.lan", "a.lan/v3", "a.lan:0", "a.lan:65536", "a.lan:", "a.lan:x", "*.lan",
        "{unit}.lan", "user@a.lan", "10.0.0.256", "10.0.0.0/24", "0.0.0.0", "::", "[1:2]:3",
        "fe80::1%eth0", "a..lan", ".", ":2379", " ".join(f"h{n}" for n in range(17)),
    ],
)  # fmt: skip
def test_unusable_address_is_rejected(text):
    with pytest.raises(InvalidValueError):
        addresses.parse(text, 2379)
