"""Which servers the HTTPS client trusts."""

from __future__ import annotations

import contextlib
import datetime
import pathlib
import ssl

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from etcd.client import https
from tls.ca import CA


def below(root: CA) -> CA:
    """Return an intermediate CA."""
    own = CA.create("intermediate")
    made = x509.load_pem_x509_certificate(own.cert)
    above = x509.load_pem_x509_certificate(root.cert)
    now = datetime.datetime.now(datetime.UTC)
    cert = (
        x509.CertificateBuilder()
        .subject_name(made.subject)
        .issuer_name(above.subject)
        .public_key(made.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(days=1))
        .not_valid_after(now + datetime.timedelta(days=9))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .sign(serialization.load_pem_private_key(root.key, None), hashes.SHA256())
    )
    return CA(cert.public_bytes(serialization.Encoding.PEM), own.key)


def test_intermediate_ca_is_trusted_without_its_root(
    tmp_path: pathlib.Path,
):
    signer = below(CA.create("root"))
    pair = signer.sign("etcd-0", ["127.0.0.1"])
    ca, cert, key = (tmp_path / name for name in ("ca", "cert", "key"))
    ca.write_bytes(signer.cert)
    cert.write_bytes(pair.cert + signer.cert)
    key.write_bytes(pair.key)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(cert, key)
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    at_server = server.wrap_bio(up, down, server_side=True)
    at_client = https.context(ca, cert, key).wrap_bio(down, up, server_hostname="127.0.0.1")
    for _ in range(3):
        for side in (at_client, at_server):
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
    assert at_client.getpeercert()
