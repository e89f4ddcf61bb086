"""The workload of both requirer charms: an `etcdctl` command that uses the relation's answer."""

import hashlib
import pathlib
import ssl

import ops

ROOT = pathlib.Path("/var/lib")


def configure(charm: ops.CharmBase, user: dict[str, str], ca: str) -> ops.StatusBase:
    """Write the script `ROOT/APPLICATION/etcdctl`, and return the unit's status.

    A renewed certificate is used only once the provider says that every member accepts it.

    Args:
        charm: the requirer.
        user: the content of the provider's user secret.
        ca: the CAs that verify the servers.
    """
    folder = ROOT / charm.app.name
    folder.mkdir(mode=0o700, exist_ok=True)
    certificate = str(charm.config["certificate"])
    fingerprint = hashlib.sha256(ssl.PEM_cert_to_DER_cert(certificate)).hexdigest()
    _replace(folder / f"{fingerprint}.crt", certificate)
    _replace(folder / f"{fingerprint}.key", str(charm.config["key"]))
    _replace(folder / "ca.crt", ca)
    accepted = folder / user["mtls-cert-sha256"]
    flags = f"--cacert={folder}/ca.crt --cert={accepted}.crt --key={accepted}.key"
    script = f'#!/bin/sh\nexec etcdctl {flags} --endpoints="${{MEMBER:-{user["uris"]}}}" "$@"\n'
    _replace(folder / "etcdctl", script)
    return ops.ActiveStatus(f"{user['username']} {accepted.name[:8]}")


def _replace(path: pathlib.Path, text: str) -> None:
    new = path.with_name("new")
    new.write_text(text)
    new.chmod(0o700)
    new.replace(path)
