"""A minimal provider and requirer for the tls_certificates library."""

import datetime
import hashlib
import pathlib

import ops
from charmlibs.interfaces import tls_certificates as tls
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

CA_DIRECTORY = pathlib.Path("/var/lib/tls-authority")
DAY = datetime.timedelta(days=1)


class TLSCharm(ops.CharmBase):
    """Acts as a CA on one endpoint, and as a server on the other."""

    def __init__(self, framework: ops.Framework):
        super().__init__(framework)
        self.authority = tls.TLSCertificatesProvidesV4(self, "authority")
        name = self.unit.name.replace("/", "-")
        self.certificates = tls.TLSCertificatesRequiresV4(
            self,
            "certificates",
            [tls.CertificateRequestAttributes(common_name=name, sans_dns=frozenset({name}))],
            refresh_events=[self.on.config_changed],
        )
        framework.observe(self.on.authority_relation_changed, self._on_requests)
        framework.observe(self.certificates.on.certificate_available, self._on_certificate)
        framework.observe(self.on.certificates_relation_broken, self._on_certificates_broken)
        framework.observe(self.on.rotate_action, self._on_rotate)
        framework.observe(self.on.renew_root_action, self._on_renew_root)
        framework.observe(self.on.renew_issuer_action, self._on_renew_issuer)
        framework.observe(self.on.sign_again_action, self._on_sign_again)
        framework.observe(self.on.revoke_action, self._on_revoke)
        framework.observe(self.on.config_changed, self._on_requests)
        framework.observe(self.on.start, self._on_start)

    def _on_start(self, _: ops.StartEvent) -> None:
        self.unit.status = ops.ActiveStatus("started")

    def _root(self) -> tuple[tls.PrivateKey, tls.Certificate]:
        CA_DIRECTORY.mkdir(exist_ok=True)
        key_file, certificate_file = CA_DIRECTORY / "ca.key", CA_DIRECTORY / "ca.pem"
        if not certificate_file.exists():
            key = tls.PrivateKey.generate()
            attributes = tls.CertificateRequestAttributes(common_name="a root", is_ca=True)
            root = tls.Certificate.generate_self_signed_ca(
                attributes=attributes, private_key=key, validity=100 * DAY
            )
            key_file.write_text(str(key))
            certificate_file.write_text(str(root))
        key = tls.PrivateKey.from_string(key_file.read_text())
        return key, tls.Certificate.from_string(certificate_file.read_text())

    def _issuer(self) -> tuple[tls.PrivateKey, list[tls.Certificate]]:
        """Return the signing key and its certificate chain, with the root last."""
        key, root = self._root()
        if not self.config["issuer"]:
            return key, [root]
        key_file, certificate_file = CA_DIRECTORY / "issuer.key", CA_DIRECTORY / "issuer.pem"
        if not certificate_file.exists():
            own = tls.PrivateKey.generate()
            attributes = tls.CertificateRequestAttributes(common_name="an issuer", is_ca=True)
            request = tls.CertificateSigningRequest.generate(attributes, own)
            signed = request.sign(root, key, 90 * DAY, is_ca=True)
            key_file.write_text(str(own))
            certificate_file.write_text(str(signed))
        own = tls.PrivateKey.from_string(key_file.read_text())
        return own, [tls.Certificate.from_string(certificate_file.read_text()), root]

    def _sign(self, request: tls.RequirerCertificateRequest) -> None:
        key, above = self._issuer()
        csr = request.certificate_signing_request
        signed = _issue_certificate(csr, above[0], key)
        self.authority.set_relation_certificate(
            tls.ProviderCertificate(request.relation_id, signed, csr, above[0], [signed, *above])
        )

    def _on_requests(self, _: ops.EventBase) -> None:
        answers = str(self.config["answers"])
        if not self.unit.is_leader() or answers == "nothing":
            return
        for request in self.authority.get_outstanding_certificate_requests():
            csr = request.certificate_signing_request
            if answers != "certificates":
                self._deny(request.relation_id, csr, tls.CertificateRequestErrorCode[answers])
            else:
                self._sign(request)

    def _deny(
        self,
        relation_id: int,
        csr: tls.CertificateSigningRequest,
        code: tls.CertificateRequestErrorCode,
    ) -> None:
        error = tls.CertificateError(code=code, name=code.name, message="not a name of ours")
        self.authority.set_relation_error(tls.ProviderCertificateError(relation_id, csr, error))

    def _on_renew_root(self, _: ops.ActionEvent) -> None:
        (CA_DIRECTORY / "ca.pem").unlink()
        (CA_DIRECTORY / "issuer.pem").unlink(missing_ok=True)

    def _on_renew_issuer(self, _: ops.ActionEvent) -> None:
        (CA_DIRECTORY / "issuer.pem").unlink()

    def _on_sign_again(self, _: ops.ActionEvent) -> None:
        for request in self.authority.get_certificate_requests():
            self._sign(request)

    def _on_revoke(self, _: ops.ActionEvent) -> None:
        self.authority.revoke_all_certificates()

    def _on_certificate(self, event: tls.CertificateAvailableEvent) -> None:
        (found,), key = self.certificates.get_assigned_certificates()
        assert key
        assert found.certificate.matches_private_key(key)
        digest = hashlib.sha256(str(found.certificate).encode()).hexdigest()[:8]
        self.unit.status = ops.ActiveStatus(f"{found.certificate.common_name}: {digest}")

    def _on_rotate(self, _: ops.ActionEvent) -> None:
        self.certificates.regenerate_private_key()

    def _on_certificates_broken(self, _: ops.RelationBrokenEvent) -> None:
        self.unit.status = ops.ActiveStatus("no authority")


def _issue_certificate(
    csr: tls.CertificateSigningRequest, issuer: tls.Certificate, key: tls.PrivateKey
) -> tls.Certificate:
    """Return a certificate that is valid for ten days.

    The library's own signing is avoided: with an intermediate CA, it names the root as the issuer.
    """
    request = x509.load_pem_x509_csr(str(csr).encode())
    signer = serialization.load_pem_private_key(str(key).encode(), None)
    now = datetime.datetime.now(datetime.UTC)
    builder = x509.CertificateBuilder(
        issuer_name=x509.load_pem_x509_certificate(str(issuer).encode()).subject,
        subject_name=request.subject,
        public_key=request.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=now,
        not_valid_after=now + 10 * DAY,
    )
    for extension in request.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    above = x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key())
    signed = builder.add_extension(above, critical=False).sign(signer, hashes.SHA256())
    return tls.Certificate.from_string(signed.public_bytes(serialization.Encoding.PEM).decode())


if __name__ == "__main__":
    ops.main(TLSCharm)
