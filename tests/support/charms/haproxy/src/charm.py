"""Configure haproxy from the `haproxy-route-tcp` relations. Every hook does the same work."""

from __future__ import annotations

import ipaddress
import json
import os
import pathlib
import shutil
import subprocess
import tempfile
from typing import Any

ENDPOINT = "haproxy-route-tcp"
CONFIG = pathlib.Path("/etc/haproxy/haproxy.cfg")
HEADER = """\
global
    user haproxy
    group haproxy
    maxconn 1000
    nbthread 1

defaults
    mode tcp
    timeout connect 5s
    timeout client 50s
    timeout server 50s

listen statistics
    mode http
    bind :8404
    stats uri /stats
"""


def run(*argv: str) -> str:
    """Run a command, and return its output."""
    environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    return subprocess.check_output(argv, text=True, env=environment, timeout=600)


def ask(tool: str, *arguments: str) -> Any:
    """Return the output of a hook tool."""
    return json.loads(run(tool, "--format=json", *arguments))


def install() -> None:
    """Install haproxy from the resource, or from the package archive if the resource is empty."""
    apt = ("apt-get", "-q", "-y", "-o", "DPkg::Lock::Timeout=300")
    packages = pathlib.Path(run("resource-get", "packages").strip())
    if packages.stat().st_size:
        with tempfile.TemporaryDirectory() as folder:
            run("tar", "-xf", str(packages), "-C", folder)
            run("dpkg", "--install", "--recursive", folder)
    else:
        run(*apt, "update")
        run(*apt, "install", "--no-install-recommends", "haproxy")


def read_request(relation: str) -> dict[str, Any]:
    """Return the requirer's decoded request, or {} if it has made none.

    An empty list of hosts means all units, so every unit must have published its address.
    """
    application = ask("relation-list", "--app", "-r", relation)
    databag = ask("relation-get", "--app", "-r", relation, "-", application)
    request = {key: json.loads(text) for key, text in databag.items()}
    if request and not request.get("hosts"):
        units = ask("relation-list", "-r", relation)
        databags = (ask("relation-get", "-r", relation, "-", unit) for unit in units)
        request["hosts"] = [json.loads(each["address"]) for each in databags]
    return request


def render(request: dict[str, Any]) -> str:
    """Return the configuration of one route. Raise KeyError or ValueError if it is invalid."""
    if request.get("tls_terminate", True):
        raise ValueError("this charm cannot terminate TLS")
    port = int(request["port"])
    lines = [f"listen route-{port}", f"bind :{port}"]
    if request.get("enforce_tls", True):
        lines.append("tcp-request inspect-delay 5s")
        lines.append("tcp-request content reject unless { req.ssl_hello_type 1 }")
    if balancing := request.get("load_balancing"):
        lines.append(f"balance {balancing['algorithm']}")
    if retry := request.get("retry"):
        lines.append(f"retries {retry['count']}")
        lines += ["option redispatch"] if retry.get("redispatch") else []
    if timeouts := request.get("timeout"):
        names = ("server", "connect", "queue")
        lines += [f"timeout {name} {timeouts[name]}s" for name in names if timeouts[name]]
    if check := request.get("check"):
        lines.append(
            "default-server check inter {interval}s rise {rise} fall {fall}".format(**check)
        )
    for host in map(ipaddress.ip_address, request["hosts"]):
        lines.append(f"server {host} {host}:{request.get('backend_port', port)}")
    return "\n    ".join(lines) + "\n"


def main() -> None:
    """Run one hook."""
    hook = os.environ["JUJU_DISPATCH_PATH"].rpartition("/")[2]
    if hook in ("stop", "remove", "update-status"):
        return
    if not shutil.which("haproxy", path="/usr/sbin"):
        install()
    sections, ports, problem = [HEADER], {}, ""
    for relation in ask("relation-ids", ENDPOINT):
        ports[relation] = []
        try:
            if request := read_request(relation):
                sections.append(render(request))
                ports[relation] = [request["port"]]
        except (KeyError, ValueError, TypeError) as error:
            problem = f"Invalid request on {relation}: {error!r}"
    if CONFIG.read_text() != (text := "\n".join(sections)):
        CONFIG.write_text(text)
        run("systemctl", "reload-or-restart", "haproxy")
    if ask("is-leader"):
        address = ask("network-get", ENDPOINT)["ingress-addresses"][0]
        for relation, used in ports.items():
            endpoints = json.dumps([f"{address}:{port}" for port in used])
            run("relation-set", "--app", "-r", relation, f"endpoints={endpoints}")
    run("status-set", "blocked" if problem else "active", problem)


if __name__ == "__main__":
    main()
