"""Make the credentials of a cloud's machine or workload work with rclone 1.60.

`options` is always one section of an rclone configuration, and `variables` the operator's
environment variables. There is no I/O here.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

METADATA_HOSTS = ("169.254.169.254", "169.254.170.2", "fd00:ec2::254", "metadata.google.internal")
"""The clouds' metadata services. Through a proxy, they fail or give the proxy's own identity."""
SEPARATE_STS_SINCE = (1, 62)
"""Earlier versions of rclone send the requests for STS to the S3 remote's `endpoint`."""
_AWS_ENDPOINT = re.compile(r"s3(?:[.-]([a-z]{2}(?:-[a-z]+)+-[0-9]+))?\.amazonaws\.com(?:\.cn)?")
_AZURE_LOGINS = ("key", "sas_url", "service_principal_file", "use_msi", "use_emulator")
_AZURE_LOGIN_VARIABLES = (
    *("AZURE_CLIENT_SECRET", "AZURE_CLIENT_CERTIFICATE_PATH"),
    *("AZURE_FEDERATED_TOKEN_FILE", "AZURE_PASSWORD"),
)


def translate(options: Mapping[str, str], variables: Mapping[str, str]) -> dict[str, str]:
    """Return the options to set so that rclone 1.60 treats `env_auth` as later versions do."""
    if options.get("type") == "azureblob" and has_env_auth(options):
        # Never use the machine's identity in place of another that the operator has named.
        if any(map(options.get, _AZURE_LOGINS)) or any(map(variables.get, _AZURE_LOGIN_VARIABLES)):
            return {}
        client = variables.get("AZURE_CLIENT_ID")
        named = any("msi_" in key for key in options)
        return {"use_msi": "true"} | ({"msi_client_id": client} if client and not named else {})
    usual = _AWS_ENDPOINT.fullmatch(_without_scheme(options.get("endpoint", "")))
    if usual and _uses_web_identity(options, variables):
        # rclone finds the same S3 endpoint from the region, and then finds STS as well.
        return {"endpoint": ""} | ({"region": usual[1]} if usual[1] else {})
    return {}


def needs_separate_sts(options: Mapping[str, str], variables: Mapping[str, str]) -> bool:
    """Return whether a web identity token must go to another address than the remote's `endpoint`.

    That is not so by default outside AWS: MinIO and Ceph serve STS and S3 at the same address.
    """
    endpoint = _without_scheme(options.get("endpoint", ""))
    if not endpoint or not _uses_web_identity(options, variables):
        return False
    if sts := options.get("sts_endpoint") or variables.get("AWS_ENDPOINT_URL_STS"):
        return _without_scheme(sts) != endpoint
    return ".amazonaws.com" in endpoint and not _AWS_ENDPOINT.fullmatch(endpoint)


def has_env_auth(options: Mapping[str, str]) -> bool:
    """Return whether a remote takes its credentials from the environment or the machine."""
    return options.get("env_auth", "").lower() in ("true", "t", "1")


def _uses_web_identity(options: Mapping[str, str], variables: Mapping[str, str]) -> bool:
    has_key = options.get("access_key_id") or variables.get("AWS_ACCESS_KEY_ID")
    has_token = "AWS_WEB_IDENTITY_TOKEN_FILE" in variables
    return options.get("type") == "s3" and has_env_auth(options) and has_token and not has_key


def _without_scheme(url: str) -> str:
    return url.lower().rpartition("://")[2].rstrip("/").removesuffix(":443")
