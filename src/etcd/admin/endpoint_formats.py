"""Prints a cluster's client endpoints in the forms that clients are configured with."""

from __future__ import annotations

import json
import shlex
import urllib.parse
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from values import sans
from values.invalid import InvalidValueError, quote

FORMATS: Mapping[str, Sequence[str]] = {
    "text": ("table", "plain"),
    "http": (),
    "json": (),
    "shell": ("env", "sh"),
    "srv": ("dns",),
    "kube-apiserver": ("kubernetes", "k8s"),
}
"""The name of each format, with its aliases."""
_TTL = 60  # seconds
_SERVICE = "_etcd-client-ssl._tcp"
_KUBERNETES_PKI = "/etc/kubernetes/pki/etcd"


class Endpoints(msgspec.Struct, frozen=True):
    """Where clients reach a cluster.

    Attributes:
        stable: the URLs of a single address for the whole cluster, such as a load balancer's.
            Empty if the cluster has no such address.
        members: the client URL of each voting member, by member name.
        http: the members' URLs for the JSON gateway and HTTP pages. Empty without `http-port`.
    """

    stable: tuple[str, ...] = ()
    members: dict[str, str] = msgspec.field(default_factory=dict[str, str])
    http: tuple[str, ...] = ()

    @property
    def urls(self) -> tuple[str, ...]:
        """The URLs that a client should use."""
        return self.stable or tuple(sorted(self.members.values()))

    @property
    def http_urls(self) -> tuple[str, ...]:
        """The URLs that a client of the JSON gateway should use."""
        return self.http or self.urls

    def to_record(self) -> dict[str, Any]:
        """Return the content of the JSON format."""
        found = {
            "endpoints": list(self.urls),
            "stable": bool(self.stable),
            "members": self.members,
        }
        return found | ({"http": list(self.http)} if self.http else {})


def parse_domain(text: str) -> str:
    """Return a DNS domain in lower case and without a final dot, or "" for an empty text.

    Raises:
        InvalidValueError: it is not one domain.
    """
    names = sans.parse(text)
    if len(names) > 1 or any(sans.is_ip(name) or set(name) & set("*{") for name in names):
        raise InvalidValueError(
            f"{quote(text)} is not a DNS domain. Give a single domain, such as example.com"
        )
    return "".join(names)


def render(endpoints: Endpoints, form: str, domain: str = "") -> str:
    """Return the endpoints in one of `FORMATS`.

    `domain` is for the DNS records. Without it, their names are relative to the zone.
    """
    joined = ",".join(endpoints.urls)
    match form:
        case "http":
            return ",".join(endpoints.http_urls)
        case "json":
            return json.dumps(endpoints.to_record(), indent=2, sort_keys=True)
        case "shell":
            return f"export ETCDCTL_ENDPOINTS={shlex.quote(joined)}"
        case "srv":
            return _zone(endpoints, domain)
        case "kube-apiserver":
            return (
                f"--etcd-servers={joined}\n"
                f"--etcd-cafile={_KUBERNETES_PKI}/ca.crt\n"
                f"--etcd-certfile={_KUBERNETES_PKI}/client.crt\n"
                f"--etcd-keyfile={_KUBERNETES_PKI}/client.key"
            )
        case _:
            return joined


def _zone(endpoints: Endpoints, domain: str) -> str:
    """Return the lines of a zone file for etcd's DNS discovery.

    The target of an SRV record must be a host name. So an IP address gets a name and an address
    record: the member's name, or `etcd` for the stable address.
    """
    suffix = f".{domain}." if domain else ""
    named = [("etcd", url) for url in endpoints.stable] or sorted(endpoints.members.items())
    services: list[str] = []
    hosts: list[str] = []
    for name, url in named:
        parts = urllib.parse.urlsplit(url)
        host = parts.hostname or ""
        target = f"{host}."
        if sans.is_ip(host):
            target = f"{name}{suffix}"
            hosts.append(f"{target} {_TTL} IN {'AAAA' if ':' in host else 'A'} {host}")
        services.append(f"{_SERVICE}{suffix} {_TTL} IN SRV 0 0 {parts.port} {target}")
    if hosts:
        name = f"{'etcd' if endpoints.stable else '{unit}'}.{domain or 'DOMAIN'}"
        hosts.append(
            f"; Clients check these names against the server certificate. Add {name} to "
            "certificate-extra-sans."
        )
    return "\n".join(dict.fromkeys((*services, *hosts)))
