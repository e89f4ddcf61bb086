"""Hook tools for secrets."""

from typing import Any
lazy from collections.abc import Mapping

import yaml

from minijuju.agent import toolkit
from minijuju.model import errors, records
from minijuju.model.rules import leases, secrets

CONTENT = "label description expire rotate owner file"


@toolkit.tool("secret-add", values=CONTENT)
def secret_add(call: toolkit.Call) -> toolkit.PlainOutput:
    """Create a secret, and print its URI."""
    owner = call.flag("owner") or "application"
    data = _secret_content(call, call.words)
    if not data:
        raise errors.JujuError("missing secret value or filename")
    secret_id = call.context.secrets.add(
        owner, data, _secret_options(call), leader=call.context.is_leader()
    )
    return toolkit.PlainOutput(f"secret:{secret_id}\n")


@toolkit.tool("secret-set", values=CONTENT)
def secret_set(call: toolkit.Call) -> None:
    """Change a secret."""
    if not call.words:
        raise toolkit.UsageError("missing secret URI")
    call.context.secrets.update(
        call.words[0],
        _secret_content(call, call.words[1:]),
        _secret_options(call),
        leader=call.context.is_leader(),
    )


def _secret_content(call: toolkit.Call, words: list[str]) -> dict[str, str]:
    data: dict[str, str] = {}
    if call.flag("file"):
        data = {k: str(v) for k, v in yaml.safe_load(call.read(call.flag("file"))).items()}
    for word in words:
        key, given, value = word.partition("=")
        if not given:
            raise toolkit.UsageError(f'invalid secret value "{word}"')
        if key.endswith("#file"):
            key = key.removesuffix("#file")
            value = call.read(value).decode(errors="surrogateescape")
        data[key] = value
    return secrets.decode_content(data) if data else {}


def _secret_options(call: toolkit.Call) -> Mapping[str, str]:
    names = ("label", "description", "expire", "rotate")
    return {name: call.flags[name] for name in names if name in call.flags}


@toolkit.tool("secret-get", values="label", switches="refresh peek", form="yaml")
def secret_get(call: toolkit.Call) -> Any:
    """Print a secret's content, or the value of `KEY` or `KEY#base64`."""
    refresh, peek = bool(call.flags.get("refresh")), bool(call.flags.get("peek"))
    if refresh and peek:
        raise toolkit.UsageError("specify one of --peek or --refresh but not both")
    uri, key, label = call.word(0), call.word(1), call.flag("label")
    if label and uri and not secrets.is_uri(uri):
        uri, key = "", uri
    if not uri and not label:
        raise toolkit.UsageError("require either a secret URI or label")
    data = call.context.secrets.read(
        uri, label, refresh=refresh, peek=peek, leader=call.context.is_leader()
    )
    if not key:
        return data
    name = key.removesuffix("#base64")
    if name not in data:
        raise errors.JujuError(f'secret key value "{name}" not found')
    return data[name] if name == key else secrets.to_base64(data[name])


@toolkit.tool("secret-info-get", values="label", form="yaml")
def secret_info_get(call: toolkit.Call) -> Any:
    """Print the metadata of a secret that this unit manages."""
    return call.context.secrets.info(
        call.word(0), call.flag("label"), leader=call.context.is_leader()
    )


@toolkit.tool("secret-ids", form="smart")
def secret_ids(call: toolkit.Call) -> list[str]:
    """List the IDs of the secrets that this unit manages."""
    return call.context.secrets.owned_ids(leader=call.context.is_leader())


@toolkit.tool("secret-grant", values="r relation unit")
def secret_grant(call: toolkit.Call) -> None:
    """Grant a secret to the other side of a relation when the hook succeeds."""
    _grant(call, revoke=False)


@toolkit.tool("secret-revoke", values="r relation unit app")
def secret_revoke(call: toolkit.Call) -> None:
    """Revoke a grant when the hook succeeds."""
    _grant(call, revoke=True)


def _grant(call: toolkit.Call, *, revoke: bool) -> None:
    if not call.words:
        raise toolkit.UsageError("missing secret URI")
    relation_id: int | None = None
    target = call.flag("unit") or call.flag("app")
    if call.flag("r") or call.flag("relation") or not revoke:
        relation_id = call.relation()
        relation = call.context.relation(relation_id)
        target = target or relation.other(call.context.unit.application).application
        if not revoke and relation.life != records.ALIVE:
            raise errors.JujuError(f"relation {relation.key} is not alive")
    call.context.secrets.grant(
        call.words[0],
        records.Grant(target, relation_id),
        revoke=revoke,
        leader=leases.is_leader(call.context.state, call.context.unit),
    )


@toolkit.tool("secret-remove", values="revision")
def secret_remove(call: toolkit.Call) -> None:
    """Remove a secret, or one revision, when the hook succeeds."""
    if not call.words:
        raise toolkit.UsageError("missing secret URI")
    revision = int(call.flag("revision")) if call.flag("revision") else None
    call.context.secrets.remove(call.words[0], revision, leader=call.context.is_leader())
