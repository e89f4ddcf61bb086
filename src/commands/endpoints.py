"""The `endpoints` operation, shared by the action and `etcd-admin`."""

from __future__ import annotations

import dataclasses

from commands.operations import CommandResult
from etcd.admin import endpoint_formats
from etcd.admin.endpoint_formats import Endpoints
from etcd.admin.membership import OperatorError
from values.invalid import InvalidValueError


def show(known: Endpoints, form: str, domain: str, *, members: bool) -> CommandResult:
    """Print the endpoints. This needs no quorum, because it does not contact etcd.

    Args:
        known: the endpoints that the charm publishes.
        form: a name or an alias from `endpoint_formats.FORMATS`.
        domain: the domain of DNS records, or "".
        members: print the members' own addresses even if the cluster has a stable address.

    Raises:
        OperatorError: a parameter is invalid, or no member has started yet.
    """
    try:
        form = endpoint_formats.parse_format(form)
    except InvalidValueError as error:
        raise OperatorError(f"Invalid format. {error}") from error
    try:
        domain = endpoint_formats.parse_domain(domain)
    except InvalidValueError as error:
        raise OperatorError(f"Invalid domain. {error}") from error
    if domain and form != "srv":
        raise OperatorError(
            "A domain is used only with the format srv. Choose that format, or leave out the "
            "domain"
        )
    chosen = dataclasses.replace(known, stable=()) if members else known
    if not chosen.urls:
        raise OperatorError(
            "There are no endpoints, because no member has started. See juju status"
        )
    text = endpoint_formats.render(chosen, form, domain)
    return CommandResult(text, chosen.to_record())
