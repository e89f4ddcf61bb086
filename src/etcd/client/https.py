"""Read the pages that etcd serves over plain HTTPS, such as `/metrics`."""

from __future__ import annotations

import functools
import http.client
import ssl
import urllib.parse
from typing import TYPE_CHECKING

from tls.pem_files import TLSFiles

if TYPE_CHECKING:
    import pathlib


_MAX_PAGE = 64 << 20  # bytes; etcd's metrics page has about 200 KiB


def context(ca: pathlib.Path, cert: pathlib.Path, key: pathlib.Path) -> ssl.SSLContext:
    """Return a client's TLS context that trusts the same servers as etcd's own clients do.

    Raises:
        OSError: a file is missing or invalid.
    """
    result = ssl.create_default_context(cafile=str(ca))
    # Python 3.13 and later require certificate extensions that some CAs omit. etcd does not
    # require them, so turn that check off.
    result.verify_flags &= ~ssl.VERIFY_X509_STRICT
    # Trust an intermediate CA without its root, because Vault's charm does not send the root.
    # Python before 3.13 would require the root.
    result.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    result.load_cert_chain(str(cert), str(key))
    return result


@functools.lru_cache(2)
def _cached_context(tls: TLSFiles, _contents: tuple[bytes, ...]) -> ssl.SSLContext:
    """Return the same context while the files keep their contents. Loading them is slow."""
    return context(tls.ca, tls.cert, tls.key)


def connect(endpoint: str, tls: TLSFiles, timeout: float) -> http.client.HTTPSConnection:
    """Return a connection that is opened by its first request. Proxy variables are ignored.

    Raises:
        OSError: the TLS files are unusable.
    """
    url = urllib.parse.urlsplit(endpoint)
    contents = tuple(file.read_bytes() for file in (tls.ca, tls.cert, tls.key))
    cached = _cached_context(tls, contents)
    return http.client.HTTPSConnection(
        url.hostname or "", url.port or 2379, timeout=timeout, context=cached
    )


def get(endpoint: str, path: str, tls: TLSFiles, timeout: float) -> str:
    """Return the text of a page.

    Raises:
        OSError: the TLS files are unusable, the request failed, or the status is not 200.
    """
    connection = connect(endpoint, tls, timeout)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        body = response.read(_MAX_PAGE + 1)
    except http.client.HTTPException as error:
        raise ConnectionError(str(error)) from error
    finally:
        connection.close()
    if len(body) > _MAX_PAGE:
        raise ConnectionError(f"the response is larger than {_MAX_PAGE >> 20} MiB")
    if response.status != 200:
        raise ConnectionError(f"HTTP status {response.status}")
    return body.decode(errors="replace")
