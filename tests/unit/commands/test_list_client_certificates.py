"""The output of `list-client-certificates`."""

from commands.security import list_client_certificates
from etcd.admin import formatting
from tls.issued import IssuedCertificate


def test_table_fits_and_has_the_whole_serial():
    issued = IssuedCertificate("f" * 40, "kube-apiserver-etcd-peer", 1 << 30, 1 << 31, "etcd/10")
    result = list_client_certificates.build_result([(issued, "metrics-only")])
    assert max(map(len, result.text.splitlines())) <= formatting.WIDTH
    assert issued.serial in result.text and result.data[0]["unit"] == "etcd/10"
