"""Installs the `etcd-admin` command, and the files that describe the cluster to it."""

from __future__ import annotations

import contextlib
import pathlib
import shlex
import urllib.parse
from typing import TYPE_CHECKING

import msgspec

import errors
from cluster.analysis.identity import Identity
from cluster.model import generation
from cluster.model.unit_record import Unit
from cluster.model.view import Member
from etcd.admin.checked_client import CheckedClient
from etcd.admin.endpoint_formats import Endpoints
from etcd.client.api import Client
from etcd.server import config as etcd_config
from etcd.server import service
from hook.context import client_endpoints
from machine import codec, files, processes, state_file, untrusted
from machine.state_file import StateFile

if TYPE_CHECKING:
    from hook.context.unit import Node
    from tls import pem_files

COMMAND = pathlib.Path("/usr/local/bin/etcd-admin")
ALIAS = COMMAND.with_name("flyadmin")
"""A symlink to `COMMAND`, under the name that users of fly-etcd know."""
ETCDCTL_ENV = state_file.CONFIG_DIR / "etcdctl.env"
"""Shell settings that let root run `etcdctl` without flags."""
REQUEST_VARIABLE = "ETCD_ADMIN_RESTORE"
"""Variable that carries a request from etcd-admin to the charm, as JSON.

The request holds the parameters of the `restore` action, or of `recover` if it has the key
`"action": "recover"`.
"""
PREVIEW_KEY = "asking"
"""Key in a request: only describe the restore, because a person has yet to confirm it."""
CONFIRMED_KEY = "confirmed"
"""Key in a request: the fingerprint of the source that the person has confirmed."""

_ETCDCTL_ENV = """\
# Written by the charm; changes made here are lost. As root, run: . {path}
unset ETCDCTL_API
export ETCDCTL_ENDPOINTS={endpoint}
export ETCDCTL_CACERT={ca}
export ETCDCTL_CERT={cert}
export ETCDCTL_KEY={key}
# Prefer the etcdctl of an attached release, and bypass any proxy.
export PATH={release}:"$PATH"
export NO_PROXY={host}"${{NO_PROXY:+,$NO_PROXY}}${{no_proxy:+,$no_proxy}}"
export no_proxy="$NO_PROXY"
"""


class RestoreProgress(msgspec.Struct, frozen=True):
    """The generation records as this unit last saw them. `etcd-admin restore --wait` polls this.

    Attributes:
        committed: number of the committed generation, 0 if there is none.
        confirmed: the leader has seen that generation healthy.
        rolled_back: that generation undoes a failed restore or recovery.
        proposed: number of the proposed generation, 0 if there is none.
        reason: why the last proposal was cancelled or, failing that, rolled back.
    """

    committed: int = 0
    confirmed: bool = False
    rolled_back: bool = False
    proposed: int = 0
    reason: str = ""

    @classmethod
    def from_node(cls, node: Node) -> RestoreProgress:
        """Return the current state of the peer relation's records."""
        committed = node.peers.generation()
        proposal = node.peers.proposal()
        proposed = proposal.number if proposal else 0
        cancelled = node.peers.state().get("withdrawn", "")
        reason = untrusted.printable(cancelled or (committed.rollback_reason if committed else ""))
        if committed is None:
            return cls(proposed=proposed, reason=reason)
        rolled_back = committed.source is generation.Source.PREVIOUS
        return cls(committed.number, committed.confirmed, rolled_back, proposed, reason)


class AdminConfig(msgspec.Struct, frozen=True):
    """What `etcd-admin` knows about the cluster.

    Attributes:
        endpoints: client URLs, this unit's first.
        quota: the configured database quota, in bytes.
        units: the living units, with the peer URL, member ID and zone of each.
        published: the endpoints that clients are given.
        identity: how to recognize the cluster, while `endpoints` includes old members.
    """

    endpoints: tuple[str, ...]
    quota: int = 0
    member: str = ""
    units: tuple[Unit, ...] = ()
    progress: RestoreProgress = RestoreProgress()
    published: Endpoints = msgspec.field(default_factory=Endpoints)
    identity: Identity | None = None

    @classmethod
    def from_node(cls, node: Node, members: tuple[Member, ...] | None = None) -> AdminConfig:
        """Return the configuration for the cluster's current state, and `members` if known."""
        units = (
            Unit(u.name, peer_url=u.peer_url, member_id=u.member_id, zone=u.zone)
            for u in node.peers.units()
            if u.alive
        )
        return cls(
            node.endpoints(),
            node.settings.quota_bytes,
            node.member,
            tuple(units),
            RestoreProgress.from_node(node),
            client_endpoints.known_endpoints(node, members),
            node.cluster_identity() if node.takeover else None,
        )

    def to_json(self) -> str:
        """Return the text of the file."""
        return _CODEC.to_json(self) + "\n"

    @classmethod
    def read(cls) -> AdminConfig:
        """Read the file.

        Raises:
            errors.EtcdError: the charm has not written it yet.
        """
        try:
            return CONFIG_FILE.load()
        except (OSError, ValueError) as error:
            raise errors.EtcdError(
                f"cannot read {CONFIG_FILE}. Run this command as root, after `juju status` shows "
                "that etcd is installed"
            ) from error

    def client(self) -> Client:
        """Return a client that uses the administrator's certificate."""
        if self.identity is None:
            return Client(self.endpoints, admin_tls())
        peer_tls = etcd_config.tls_files("peer")
        return CheckedClient(self.endpoints, admin_tls(), self.identity, peer_tls)


_CODEC = codec.Codec(AdminConfig, {"units": codec.Form(sparse=True)})
CONFIG_FILE = StateFile(
    state_file.CONFIG_DIR / "admin.json",
    state_file.json_text(_CODEC.read_json, AdminConfig.to_json),
    default=None,
)


def admin_tls() -> pem_files.TLSFiles:
    """Return the administrator's certificate that the local etcd currently trusts."""
    return etcd_config.tls_files(etcd_config.CLOSED_TLS if service.blocks_clients() else "client")


def ensure(charm_dir: pathlib.Path, place: AdminConfig) -> None:
    """Install the command and its configuration."""
    env, clean, *command = processes.charm_python(charm_dir, "commands.etcd_admin")
    # Pass on SUDO_USER, so that `etcd-admin` can record who pinned a backup.
    sudo_user = '${SUDO_USER:+"SUDO_USER=$SUDO_USER"}'
    text = f'#!/bin/sh\numask 077\nexec {env} {clean} {sudo_user} {shlex.join(command)} "$@"\n'
    files.ensure_dir(CONFIG_FILE.path.parent)
    files.write(COMMAND, text, mode=0o755)
    with contextlib.suppress(FileExistsError):  # It is our link, or another program's file.
        COMMAND.with_name(ALIAS.name).symlink_to(COMMAND.name)
    if place.endpoints:
        files.write(ETCDCTL_ENV, etcdctl_env(place.endpoints[0]), mode=0o644)
    CONFIG_FILE.write(place)


def etcdctl_env(endpoint: str) -> str:
    """Return the text of `ETCDCTL_ENV`.

    It names a single endpoint, because `etcdctl snapshot save` rejects a list.
    """
    tls = etcd_config.tls_files("client")
    values = {
        "path": ETCDCTL_ENV,
        "endpoint": endpoint,
        "ca": tls.ca,
        "cert": tls.cert,
        "key": tls.key,
        "release": service.INSTALLED,
        "host": urllib.parse.urlsplit(endpoint).hostname,
    }
    return _ETCDCTL_ENV.format(**{name: shlex.quote(str(each)) for name, each in values.items()})
