"""Renders and writes etcd's configuration files, and reads values back from them."""

from __future__ import annotations

import contextlib
import enum
import functools
import hashlib
import pathlib
import re
from typing import Any

import msgspec
from msgspec import structs

import errors
from cluster.model import versions
from etcd import listening
from machine import files
from tls import pem_files
from values import extra_settings
from values.etcd_options import OPTIONS, EtcdOptions

CONFIG = pathlib.Path("/etc/etcd/etcd.conf.yaml")
CLOSED_CONFIG = pathlib.Path("/etc/etcd/etcd-closed.conf.yaml")
GATEWAY = "gateway"
"""Directory of the JSON gateway's client certificate. Its `ca.pem` holds the client CAs."""
GATEWAY_CERT_SINCE = (3, 5, 0)
"""The first version whose gateway can have its own certificate instead of the server's."""
CLOSED_TLS = "founder"
"""Directory of the admin certificate that etcd trusts while client access is blocked."""
TLS = pathlib.Path("/etc/etcd/tls")
CRL = TLS / "revoked.crl"
"""The CRL. etcd reads it at every handshake, so it must exist once it is configured."""
TEMPLATES = pathlib.Path(__file__).resolve().parents[2] / "templates"
CIPHERS = tuple(
    f"TLS_ECDHE_{key}_WITH_AES_{cipher}"
    for key in ("ECDSA", "RSA")
    for cipher in ("128_GCM_SHA256", "256_GCM_SHA384")
)
"""The TLS 1.2 cipher suites, under names that etcd 3.4 to 3.7 all accept."""
OPENSSL_CIPHERS = "ECDHE+AESGCM"
"""The same cipher suites for the charm's own servers."""
TLS_1_2 = "TLS1.2"
TLS_1_3_FROM = {(3, 4): (3, 4, 25), (3, 5): (3, 5, 8)}
"""The first release of 3.4 and of 3.5 that has `tls-min-version`. Later versions all have it."""
GiB = 1024**3
_LEASE_CHECKPOINT_GATES = ("LeaseCheckpoint=true", "LeaseCheckpointPersist=true")
type Entries = tuple[tuple[str, str | float | bool], ...]
"""Names and values for the configuration file."""


class InitialClusterState(enum.Enum):
    """`initial-cluster-state`: whether a member without data bootstraps or joins."""

    NEW = "new"
    EXISTING = "existing"


def tls_files(name: str, root: pathlib.Path | None = None) -> pem_files.TLSFiles:
    """Return the paths in one of this unit's certificate directories, such as `peer`."""
    folder = (root or TLS) / name
    return pem_files.TLSFiles(folder / "ca.pem", folder / "cert.pem", folder / "key.pem")


def server_tls_files(root: pathlib.Path | None = None) -> pem_files.TLSFiles:
    """Return the server certificate and key, with the CAs that clients are verified against.

    The CA that signed the server certificate is not necessarily trusted for clients.
    """
    shown = tls_files("server", root)
    return structs.replace(shown, ca=tls_files(GATEWAY, root).ca)


class EtcdConfig(EtcdOptions, frozen=True):
    """The values in etcd's configuration file.

    Attributes:
        name: the member name, such as `etcd-0`.
        version: the etcd version that will read the file. Some option names depend on it.
        server_tls: the server certificate, and the CAs that clients are verified against.
        gateway_tls: the JSON gateway's client certificate, or None to use the server's.
        peer_tls: the peer certificate and the peer CA.
        token: `initial-cluster-token`.
        initial_cluster: `etcd-0=https://...,etcd-1=https://...`; "" once data exists.
        initial: whether a member without data bootstraps or joins.
        gateway: serve the JSON gateway.
        compare: run the initial corruption check against the peers before serving.
        listen_http_urls: where to serve everything but gRPC, or () to use the client URLs.
        metrics_urls: additional HTTPS URLs that serve only metrics and health.
        revoked: the path of the CRL, or None for no CRL.
        extra_entries: `extra` for this version; see `known_settings.resolve`.
    """

    name: str
    data_dir: pathlib.Path
    version: tuple[int, int, int]
    listen_client_urls: tuple[str, ...]
    advertise_client_urls: tuple[str, ...]
    listen_peer_urls: tuple[str, ...]
    advertise_peer_urls: tuple[str, ...]
    server_tls: pem_files.TLSFiles = msgspec.field(default_factory=server_tls_files)
    gateway_tls: pem_files.TLSFiles | None = None
    peer_tls: pem_files.TLSFiles = msgspec.field(default_factory=lambda: tls_files("peer"))
    token: str = ""
    initial_cluster: str = ""
    initial: InitialClusterState = InitialClusterState.EXISTING
    gateway: bool = True
    listen_http_urls: tuple[str, ...] = ()
    metrics_urls: tuple[str, ...] = ()
    compare: bool = True
    revoked: pathlib.Path | None = None
    extra_entries: Entries = ()

    def __post_init__(self) -> None:
        """Reject any URL that would serve plaintext."""
        for address in (
            *self.listen_client_urls,
            *self.listen_http_urls,
            *self.advertise_client_urls,
            *self.listen_peer_urls,
            *self.advertise_peer_urls,
            *self.metrics_urls,
        ):
            if not address.startswith("https://"):
                raise errors.EtcdError(f"{address} is not an https URL. etcd only serves TLS")


def url(host: str, port: int) -> str:
    """Return `https://host:port`, with an IPv6 address in brackets."""
    return f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}"


def render(config: EtcdConfig, force_new_cluster: bool = False) -> str:
    """Return the text of the configuration file.

    `force_new_cluster` starts a one-member cluster from existing data. Use it only on a copy.
    """
    values = structs.asdict(config)
    extra = dict(config.extra_entries)
    extra_gates = str(extra.pop(extra_settings.FEATURE_GATES, "")).split(",")
    values |= {
        "extra": extra,
        "options": {option.name: getattr(config, field) for field, option in OPTIONS.items()},
        "added": config.added_values(),
        "data_dir": str(config.data_dir),
        "initial": config.initial.value,
        "gates": [
            f"InitialCorruptCheck={str(config.compare).lower()}",
            "CompactHashCheck=false",  # see `cluster.maintenance.blocking`
            "StopGRPCServiceOnDefrag=true",
            *(_LEASE_CHECKPOINT_GATES if config.lease_checkpoints else ()),
            *filter(None, map(str.strip, extra_gates)),
        ],
        "ciphers": CIPHERS,
        "own_gateway": GATEWAY_CERT_SINCE,
        "force_new_cluster": force_new_cluster,
        "revoked": config.revoked and str(config.revoked),
    }
    return template("etcd.conf.yaml.j2").render(values)


def unsupported_reason(config: EtcdConfig) -> str:
    """Return why this etcd version cannot apply the configuration, or "" if it can.

    A test start would not reveal the problem, because old versions of etcd ignore unknown options
    in the file.
    """
    version = config.version
    first = TLS_1_3_FROM.get(version[:2], TLS_1_3_FROM[3, 5])
    if config.tls_min_version == TLS_1_2 or version >= first:
        return ""
    return (
        f"a minimum TLS version of {config.tls_min_version} needs etcd {versions.dotted(first)} "
        f"or later, but this unit has etcd {versions.dotted(version)}"
    )


def ensure_config(config: EtcdConfig) -> bool:
    """Write the configuration, and its variant that blocks client access.

    Returns:
        Whether a file changed. etcd reads the files only at start-up.
    """
    CONFIG.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    wrote = files.write(CLOSED_CONFIG, render(closed_to_clients(config)), 0o644)
    return files.write(CONFIG, render(config), 0o644) or wrote


def enable_initial_check() -> None:
    """Turn the initial corruption check on in the configuration file, for the next start."""
    with contextlib.suppress(OSError):  # The next hook writes the whole file again.
        files.write(CONFIG, re.sub(CORRUPT_CHECK_PATTERN, r"\1true", CONFIG.read_text()), 0o644)


def digest(config: EtcdConfig) -> str:
    """Return a hash of the configuration, without its start-up options."""
    return hashlib.sha256(strip_startup_options(render(config)).encode()).hexdigest()


def matches_file(config: EtcdConfig) -> bool:
    """Return whether the configuration file matches `config`, ignoring start-up-only options."""
    with contextlib.suppress(OSError):
        return strip_startup_options(CONFIG.read_text()) == strip_startup_options(render(config))
    return False


def strip_startup_options(text: str) -> str:
    """Return the text without the options that matter only at start-up.

    These are the `initial-*` options and the initial corruption check.
    """
    lines = (
        x for x in text.splitlines(keepends=True) if not re.match(BOOTSTRAP_OPTION_PATTERN, x)
    )
    return "".join(re.sub(CORRUPT_CHECK_PATTERN, "", line) for line in lines)


def closed_to_clients(config: EtcdConfig) -> EtcdConfig:
    """Return a configuration that blocks clients, by trusting only the peer CA on the client port.

    The client port then presents the peer certificate. The JSON gateway uses the same certificate
    to connect.
    """
    return structs.replace(config, server_tls=config.peer_tls, gateway_tls=None, gateway=True)


def read_listeners() -> listening.Listeners:
    """Return the listen URLs of the running etcd, or else those for its next start."""
    running = listening.read_running()
    return running if running.urls else listening.read(CONFIG)


def quota() -> int:
    """Return the configured quota in bytes, or 0 if etcd is not configured yet."""
    return _integer_option("quota-backend-bytes")


def max_request() -> int:
    """Return the configured limit for a request in bytes, or its default."""
    return _integer_option("max-request-bytes") or EtcdOptions().max_request_bytes


def _integer_option(name: str) -> int:
    found = re.search(rf"^{name}: ([0-9]+)$", files.read_or_empty(CONFIG), re.MULTILINE)
    return int(found[1]) if found else 0


def auto_compaction() -> tuple[str, str]:
    """Return the configured `auto-compaction-mode` and `auto-compaction-retention`."""
    text = files.read_or_empty(CONFIG)
    found = dict(re.findall(r'^auto-compaction-(\w+): "(.+)"$', text, re.MULTILINE))
    return found.get("mode", "periodic"), found.get("retention", "0")


@functools.cache
def template(name: str) -> Any:
    """Return one of the charm's templates as a `jinja2.Template`."""
    import jinja2  # Slow to import, and most hooks render nothing.

    environment = jinja2.Environment(
        loader=jinja2.FileSystemLoader(TEMPLATES),
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
        autoescape=False,  # noqa: S701 - YAML and systemd syntax; strings go through tojson
    )
    return environment.get_template(name)


BOOTSTRAP_OPTION_PATTERN = "^initial-"
CORRUPT_CHECK_PATTERN = "(initial-corrupt-check: |InitialCorruptCheck=)(true|false)"
