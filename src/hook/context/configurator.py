"""Builds, checks and writes etcd's configuration file."""

from __future__ import annotations

import contextlib
import logging
import urllib.parse
from typing import TYPE_CHECKING

import errors
from cluster.model.view import Service
from etcd import listening
from etcd.datadir import inspection
from etcd.release import install
from etcd.server import config as etcd_config
from etcd.server import config_check, known_settings, service
from etcd.server.config import InitialClusterState
from machine import files, state_file
from machine.state_file import StateFile

if TYPE_CHECKING:
    import pathlib

    from etcd.datadir.root import DataRoot
    from hook.context.unit import Node

log = logging.getLogger(__name__)

FINGERPRINT_FILE = StateFile(
    files.MEMORY / "configured",
    state_file.TEXT,
    default="",
    folder_mode=0o755,
)
VALIDATED_FILE = StateFile(
    files.MEMORY / "tried",
    state_file.TEXT,
    default="",
)
_CACHE_SIZE = 4  # digests to keep


class EtcdConfigurator:
    """Turns a unit's current settings into etcd's configuration."""

    def __init__(self, node: Node):
        self._node = node

    def configure(
        self,
        *,
        initial: InitialClusterState = InitialClusterState.EXISTING,
        initial_cluster: str = "",
        token: str = "",
        compare: bool = True,
    ) -> bool:
        """Check the configuration, write it, and return whether it changed.

        Args:
            initial: whether etcd bootstraps a new cluster or belongs to an existing one.
            initial_cluster: the members, for a first start.
            token: the generation's token, for a first start.
            compare: have etcd compare its data with its peers' at start-up.

        Raises:
            errors.OptionsError: etcd cannot start with it. The file is unchanged.
            errors.EtcdError: the check could not run. The file is unchanged.
        """
        config = self.config_for(None, initial, initial_cluster, token, compare)
        self._validate(config)
        changed = etcd_config.ensure_config(config)
        FINGERPRINT_FILE.write(self._node.settings.fingerprint)
        record_valid(config)
        return changed

    def refresh(self) -> None:
        """Run `configure` if this unit has data, and tolerate a full disk.

        Call this after the certificates are installed: if etcd crashes, it restarts with the new
        file at once.
        """
        self._node.root.reclaim_ownership()
        if self._node.root.stamp() is None:
            return
        install.await_install()
        try:
            self.configure()
        except OSError as error:
            log.warning("Cannot write etcd's configuration, so it is unchanged: %s", error)

    def check_options(self) -> None:
        """Check the configuration as `configure` does, without writing it."""
        if not self._node.settings.has_default_etcd_options:
            install.await_install()  # the test start needs etcd, and apt changes the data root
        self._validate(self.config_for())

    def _validate(self, config: etcd_config.EtcdConfig) -> None:
        validate_config(
            config, self._node.root, usual=self._node.settings.has_default_etcd_options
        )

    def _listen_urls(self, port: int) -> tuple[str, ...]:
        """Return the URLs of a port for clients."""
        hosts = dict.fromkeys((self._node.addresses.client_bind, "127.0.0.1"))
        return tuple(etcd_config.url(host, port) for host in hosts)

    def _listen_peer_urls(self) -> tuple[str, ...]:
        """Return the configured peer URL, and that of the port which the other members still dial.

        A machine may reboot before its rolling restart registers a new port, above all in a pause.
        """
        host = self._node.addresses.peer_bind
        wanted = self._node.settings
        port = urllib.parse.urlsplit(self._node.state.me.etcd.registered_peer_url).port
        new = etcd_config.url(host, wanted.peer_port)
        if port is None or port in wanted.ports:
            return (new,)
        old = etcd_config.url(host, port)
        running = service.state() is Service.RUNNING and old in listening.read_running().urls
        return (new, old) if running or not config_check.bind_error(host, port) else (new,)

    def config_for(
        self,
        program: pathlib.Path | None = None,
        initial: InitialClusterState = InitialClusterState.EXISTING,
        initial_cluster: str = "",
        token: str = "",
        compare: bool = True,
    ) -> etcd_config.EtcdConfig:
        """Return this unit's configuration for an etcd binary, by default the active one.

        Raises:
            errors.SettingError: that etcd cannot use the `extra-settings`.
        """
        node = self._node
        wanted = self._node.settings
        # Before `GATEWAY_CERT_SINCE`, etcd's HTTP gateway logs in with the server certificate.
        # That works only if the CA of that certificate is trusted for clients.
        server_is_client = wanted.trust_client_authority or not node.external_ca
        version = service.version(program)
        extra = wanted.extra and known_settings.resolve(
            program or service.binary("etcd"), wanted.extra
        )
        return etcd_config.EtcdConfig(
            name=node.member,
            data_dir=node.root.etcd_dir,
            version=version,
            listen_client_urls=self._listen_urls(wanted.port),
            listen_http_urls=self._listen_urls(wanted.http_port) if wanted.http_port else (),
            advertise_client_urls=(etcd_config.url(node.client_host, wanted.port),),
            listen_peer_urls=self._listen_peer_urls(),
            advertise_peer_urls=(node.peer_url,),
            gateway_tls=etcd_config.tls_files(etcd_config.GATEWAY),
            gateway=server_is_client or version >= etcd_config.GATEWAY_CERT_SINCE,
            token=token,
            initial_cluster=initial_cluster,
            initial=initial,
            compare=compare,
            revoked=etcd_config.CRL if etcd_config.CRL.exists() else None,
            extra_entries=extra,
            **wanted.etcd_values(),
        )


def validate_config(config: etcd_config.EtcdConfig, root: DataRoot, *, usual: bool) -> None:
    """Test-start etcd with a configuration, unless it is known to work.

    The test start gets a temporary folder in `root`. If the options have their default values
    (`usual`), etcd's first start needs no check.

    Raises:
        errors.EtcdError: the check could not run.
        errors.OptionsError: etcd cannot use the configuration.
    """
    if problem := etcd_config.unsupported_reason(config):
        raise errors.OptionsError(problem)
    if etcd_config.matches_file(config) or (usual and not etcd_config.CONFIG.exists()):
        return
    if problem := _quota_problem(config):
        raise errors.OptionsError(problem)
    if etcd_config.digest(config) in VALIDATED_FILE.read().split():
        return

    # The test start runs as the etcd user, which must be able to enter the data root. Installing
    # or updating the distribution's package resets the owner and mode of that directory.
    with contextlib.suppress(OSError):  # the test start reports a directory that it cannot use
        root.path.mkdir(parents=True, exist_ok=True)
        root.reclaim_ownership()
    if problem := config_check.find_problem(config, root.path / "trial"):
        raise errors.OptionsError(problem)


def _quota_problem(config: etcd_config.EtcdConfig) -> str:
    """Return why the database quota cannot be lowered to the value in `config`, or "" if it can.

    If one member's database exceeds its quota, the whole cluster rejects writes. A quota that is
    not being lowered is accepted even if the database is already full, because it makes nothing
    worse.
    """
    size = inspection.database_size(config.data_dir)
    if size < config.quota_bytes or etcd_config.quota() <= config.quota_bytes:
        return ""
    return (
        f"the database already has {size} bytes, which reaches the new quota, so etcd would "
        "reject all writes until the database is compacted and defragmented"
    )


def record_valid(config: etcd_config.EtcdConfig) -> None:
    """Record that etcd starts with a configuration, so that it is not checked again."""
    digest = etcd_config.digest(config)
    known = [each for each in VALIDATED_FILE.read().split() if each != digest]
    VALIDATED_FILE.write("\n".join([*known[1 - _CACHE_SIZE :], digest]))
