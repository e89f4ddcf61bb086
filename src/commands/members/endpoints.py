"""The `endpoints` operation, shared by the action and `etcd-admin`."""

from __future__ import annotations

from msgspec import structs

from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import endpoint_formats
from etcd.admin.membership import OperatorError
from values import options
from values.invalid import InvalidValueError


@registry.shared("endpoints", "endpoint")
def show(host: Host, format: str, domain: str, members: bool) -> CommandResult:  # noqa: A002
    """Print the endpoints that clients should use.

    This needs no quorum, because it does not contact etcd.

    Raises:
        OperatorError: a parameter is invalid, or no member has started yet.
    """
    try:
        form = options.parse_choice(format, endpoint_formats.FORMATS)
        domain = endpoint_formats.parse_domain(domain)
    except InvalidValueError as error:
        raise OperatorError(f"Invalid format or domain. {error}") from error
    if domain and form != "srv":
        raise OperatorError(
            "A domain is used only with the format srv. Choose that format, or leave out the "
            "domain"
        )
    known = host.config.published
    chosen = structs.replace(known, stable=()) if members else known
    if not chosen.urls:
        raise OperatorError(
            "There are no endpoints, because no member has started. See juju status"
        )
    text = endpoint_formats.render(chosen, form, domain)
    # Juju does not wrap a result that ends in a newline, so it can be pasted.
    results = {"endpoints": f"{text}\n"}
    if chosen.http:
        results["http-endpoints"] = f"{endpoint_formats.render(chosen, 'http')}\n"
    return CommandResult(text, chosen.to_record(), results)
