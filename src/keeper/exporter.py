"""Serves the metrics page over TLS: to every user of the machine, and to known remote scrapers.

etcd serves its metrics on the client port, which needs a certificate that can also read keys. The
keeper therefore fetches them and serves them on a port of its own. On loopback, it needs no client
certificate. On the unit's address, it accepts only the certificates in `Inputs.scrapers`.
"""

from __future__ import annotations

import http.server
import logging
import pathlib
import socket
import socketserver
import ssl
import threading
import time
import urllib.parse
from collections.abc import Callable
from typing import Any, cast

import background
from backup import archiver_status, keeper_files, keeper_status
from backup.standby import status as standby_status
from cluster.model.mode import Role
from etcd.faults import check_reports, crashes, fault_reports
from etcd.server import config as etcd_config
from etcd.server import hiding, service
from keeper import metrics
from keeper.maintenance import store
from keeper.monitor import Reachability
from tls import pem_files

log = logging.getLogger("etcd-keeper")

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
_SCRAPER_TIMEOUT = 10.0  # seconds that a scraper has to send its request
_POLL = 5.0  # seconds between the server's checks for a shutdown, and after an error
# New connections are rejected while the keeper process has this many threads. Up to 25
# threads do work other than serving metrics.
_MAX_THREADS = 36


class Exporter:
    """Serves the metrics page on the configured port, in a background thread."""

    def __init__(
        self,
        config: pathlib.Path = keeper_files.INPUTS.path,
        status: pathlib.Path = keeper_status.FILE.path,
        tls: pem_files.TLSFiles | None = None,
        sight: Callable[[], Reachability | None] = lambda: None,
        *,
        remote: bool = False,
    ) -> None:
        """Create the exporter. It starts to listen in `apply_config`.

        `tls` defaults to etcd's server certificate. `sight` returns which members respond to this
        unit. With `remote`, serve other machines instead of loopback.
        """
        self._inputs = keeper_files.INPUTS.at(config)
        self._status = status
        self._tls = tls or etcd_config.tls_files("server")
        self._sight = sight
        self._server: _Server | None = None
        self._remote = remote
        self._task = background.Task("remote-metrics" if remote else "metrics")
        self._last_logged = ""

    def apply_config(self, inputs: keeper_files.Inputs) -> None:
        """Listen on the configured port. If the port is in use, the next call tries again."""
        host = (
            inputs.config.monitoring.metrics_address if self._remote else keeper_files.METRICS_HOST
        )
        port = inputs.config.monitoring.metrics_port
        if self._server and self._server.place == (host, port) and self._task.running:
            return
        self.close()
        if not (host and port):
            return
        address = etcd_config.url(host, port)
        try:
            self._server = _Server(host, port, self)
        except OSError as error:
            self._log_once(f"Cannot serve metrics on {address}: {error.strerror}")
            return
        self._log_once(f"Serving metrics on {address}{keeper_files.METRICS_PATH}")
        self._task.repeat(self._server.handle_request, 0.0, _POLL)

    def close(self) -> None:
        """Stop serving."""
        server = self._server
        self._server = None
        if server is not None:
            self._task.stop()
            server.server_close()

    def render_page(self) -> str:
        """Collect the current metrics and return the page."""
        inputs = self._inputs.read()
        config = inputs.optional_config
        seen = metrics.scrape_etcd(config.connection) if config is not None else None
        status = keeper_status.FILE.at(self._status).read()
        closed = service.blocks_clients() or hiding.is_active()
        reason = keeper_files.REASON.read()
        archived = archiver_status.FILE.beside(self._status).read()
        mode = inputs.mode
        return metrics.render(
            config,
            status,
            seen,
            time.time(),
            closed,
            self._sight(),
            reason,
            archived,
            config.workspace.free_bytes if config is not None else None,
            (fault_reports.current_stall(), fault_reports.DATA.read().fault),
            store.REPORT.beside(self._status).read(),
            background.failures(),
            mode.paused,
            standby_status.FILE.read() if mode.role is Role.STANDBY else None,
            keeper_files.SECRETS.beside(self._inputs.path).read().deadlines,
            check_reports.FILE.read(),
            crashes.FILE.beside(self._status).read(),
        )

    def tls_context(self) -> ssl.SSLContext:
        """Return a new TLS context. Each connection gets its own, so renewals apply at once."""
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.minimum_version = ssl.TLSVersion.TLSv1_2
        inputs = self._inputs.read()
        config = inputs.optional_config
        if config and config.monitoring.tls_min_version != etcd_config.TLS_1_2:
            tls.minimum_version = ssl.TLSVersion.TLSv1_3
        tls.set_ciphers(etcd_config.OPENSSL_CIPHERS)
        tls.load_cert_chain(self._tls.cert, self._tls.key)
        if self._remote:
            tls.verify_mode = ssl.CERT_REQUIRED
            tls.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # The list has no CAs.
            tls.load_verify_locations(cadata=inputs.scrapers)
        return tls

    def _log_once(self, message: str) -> None:
        if message != self._last_logged:
            log.info("%s", message)
        self._last_logged = message


class _Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    timeout = _POLL

    def __init__(self, host: str, port: int, exporter: Exporter) -> None:
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        super().__init__((host, port), _Handler)
        self.place = host, port
        self.exporter = exporter

    def verify_request(self, request: Any, client_address: Any) -> bool:
        """Reject a connection if too many threads are running.

        Anyone can open a connection, and must not be able to use up the threads that backups need.
        """
        return threading.active_count() < _MAX_THREADS

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Do the TLS handshake in the connection's thread, so an idle client blocks no others."""
        plain: socket.socket = request
        plain.settimeout(_SCRAPER_TIMEOUT)
        with self.exporter.tls_context().wrap_socket(plain, server_side=True) as secured:
            super().finish_request(secured, client_address)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Log a failed connection at debug level only, because the scraper reports it."""
        log.debug("A scraper's connection failed", exc_info=True)


class _Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        """Respond with the metrics page."""
        if urllib.parse.urlsplit(self.path).path != keeper_files.METRICS_PATH:
            self.send_error(http.HTTPStatus.NOT_FOUND)
            return
        try:
            body = cast("_Server", self.server).exporter.render_page().encode()
        except Exception:
            log.exception("Cannot collect the metrics")
            self.send_error(http.HTTPStatus.INTERNAL_SERVER_ERROR)
            return
        self.send_response(http.HTTPStatus.OK)
        self.send_header("Content-Type", CONTENT_TYPE)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 - http.server's name
        """Do not log requests: a scraper sends one every minute."""
