"""The `package-client-credentials` action: a client certificate in the classic charm's form."""

from __future__ import annotations

from typing import Any

from commands.framework import registry
from commands.framework.action_base import ActionHost
from commands.security import (
    generate_client_certificates,
)
from hook.access import operator_users
from tls.issued import FULL_ACCESS

_CLASSIC_COMMON_NAME = "client"  # the name that the classic etcd charm's tarball uses


@registry.action("package-client-credentials")
def _package_client_credentials(host: ActionHost, validity_days: int) -> dict[str, Any]:
    issued = operator_users.issue(
        host.node,
        _CLASSIC_COMMON_NAME,
        validity_days,
        "rsa",
        FULL_ACCESS,
        classic=True,
        inherited_ca=generate_client_certificates.inherited_ca(host),
    )
    return generate_client_certificates.credential_results(host.node, issued)
