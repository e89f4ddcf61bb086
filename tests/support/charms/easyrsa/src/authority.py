"""A certificate authority that uses easy-rsa 3.1 or later."""

from __future__ import annotations

import json
import os
import pathlib
import re
import shutil
import subprocess

EASYRSA = pathlib.Path("/usr/share/easy-rsa/easyrsa")
TIMEOUT = 300.0
DAYS = 825
"""The lifetime of the real charm's certificates. Its CA is valid for ten years."""
# easy-rsa takes only whole days, so this wrapper gives openssl the exact expiry.
_SHORT_OPENSSL = """#!/bin/sh
[ "$1" = ca ] && set -- "$@" -enddate "$(date -u -d '{seconds} seconds' +%y%m%d%H%M%SZ)"
exec openssl "$@"
"""
_NAME = re.compile(r"[A-Za-z0-9_.-]{1,64}")


class Authority:
    """A PKI in one directory. It is created on first use, and all methods are idempotent.

    Args:
        root: holds `pki`, and `asked` with the SANs that each certificate was issued for.
        days: the lifetime of new certificates.
        server_seconds: if not 0, the lifetime of new server certificates.
    """

    def __init__(self, root: pathlib.Path, days: int = DAYS, server_seconds: int = 0):
        self._pki = root / "pki"
        self._asked = root / "asked"
        self._days = days
        self._server_seconds = server_seconds

    def ca(self) -> str:
        """Return the CA certificate as PEM, after creating the CA if necessary."""
        cert = self._pki / "ca.crt"
        if not cert.exists():
            shutil.rmtree(self._pki, ignore_errors=True)
            shutil.rmtree(self._asked, ignore_errors=True)
            self._asked.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._easyrsa("init-pki")
            self._easyrsa("build-ca", "nopass", cn="easyrsa test CA")
        self._asked.mkdir(mode=0o700, exist_ok=True)
        return cert.read_text()

    def server(self, name: str, sans: list[str]) -> tuple[str, str]:
        """Return a server certificate, preceded by openssl's text dump, and its key.

        The certificate is issued once, and is revoked and reissued when its SANs change. As
        in the real charm, nothing else renews it: not a new relation, a new CSR, or its expiry.
        """
        return self._issue("serverClient", name, sorted(set(sans)))

    def client(self, name: str) -> tuple[str, str]:
        """Return a client certificate without SANs, and its key. It is issued only once."""
        return self._issue("client", name, [])

    def _issue(self, kind: str, name: str, sans: list[str]) -> tuple[str, str]:
        if not _NAME.fullmatch(name):
            raise ValueError(f"{name!r} cannot be a common name here")
        self.ca()
        cert = self._pki / "issued" / f"{name}.crt"
        key = self._pki / "private" / f"{name}.key"
        note = self._asked / f"{name}.json"
        asked = json.dumps(sans)
        noted = note.read_text() if note.exists() else None
        # Like the real EasyRSA charm, never reissue a client certificate.
        if noted is None or (kind != "client" and noted != asked):
            if noted is not None and cert.exists():
                self._easyrsa("revoke", name)
            self._forget(name)
            arguments = [f"--subject-alt-name={','.join(map(_san, sans))}"] if sans else []
            self._easyrsa(f"--days={self._days}", *arguments, f"build-{kind}-full", name, "nopass")
            note.write_text(asked)
        return cert.read_text(), key.read_text()

    def _forget(self, name: str) -> None:
        """Delete the files that a revocation or an interrupted build has left behind."""
        for path in (
            self._asked / f"{name}.json",
            self._pki / "reqs" / f"{name}.req",
            self._pki / "private" / f"{name}.key",
            self._pki / "issued" / f"{name}.crt",
            self._pki / "inline" / f"{name}.inline",
            self._pki / f"{name}.creds",
        ):
            path.unlink(missing_ok=True)

    def _easyrsa(self, *arguments: str, cn: str | None = None) -> None:
        environment = {
            "PATH": os.environ.get("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"),
            "HOME": str(self._pki.parent),
            "EASYRSA_PKI": str(self._pki),
            "EASYRSA_BATCH": "1",
            "EASYRSA_REQ_CN": cn or "ChangeMe",
        }
        if self._server_seconds and "build-serverClient-full" in arguments:
            wrapper = self._pki.parent / "openssl"
            wrapper.write_text(_SHORT_OPENSSL.format(seconds=self._server_seconds))
            wrapper.chmod(0o700)
            environment["EASYRSA_OPENSSL"] = str(wrapper)
        done = subprocess.run(
            [str(EASYRSA), "--batch", *arguments],
            cwd=self._pki.parent,
            env=environment,
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            check=False,
        )
        if done.returncode:
            raise RuntimeError(f"easyrsa {' '.join(arguments)}: {done.stderr or done.stdout}")


def _san(name: str) -> str:
    address = re.fullmatch(r"[0-9.]+|[0-9a-fA-F:.]*:[0-9a-fA-F:.]*", name)
    return f"IP:{name}" if address else f"DNS:{name}"
