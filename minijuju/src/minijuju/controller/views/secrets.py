"""Views of charm secrets and user secrets."""

from typing import Any
lazy from collections.abc import Iterable

from minijuju.model import errors, records, times
lazy from minijuju.model import store


def secrets(state: store.ModelState, controller: Any = None, *, owner: str = "") -> dict[str, Any]:
    """Return the output of `juju secrets`: each secret by its ID."""
    wanted = owner.removeprefix("application-").removeprefix("unit-")
    return {
        secret.id: _secret(state, secret)
        for secret in state.secrets
        if not owner or _owner(state, secret) in (owner, wanted, wanted.replace("-", "/"))
    }


def _owner(state: store.ModelState, secret: records.Secret) -> str:
    return secret.owner or "<model>"


def _secret(state: store.ModelState, secret: records.Secret) -> dict[str, Any]:
    latest = secret.revisions.get(secret.latest)
    shown: dict[str, Any] = {"revision": secret.latest}
    if latest is not None and latest.expires:
        shown["expires"] = times.format_iso(latest.expires)
    if secret.rotate not in ("", "never"):
        shown["rotation"] = secret.rotate
    if secret.next_rotate:
        shown["rotates"] = times.format_iso(secret.next_rotate)
    shown["owner"] = _owner(state, secret)
    if secret.description:
        shown["description"] = secret.description
    if secret.label:
        shown["label" if secret.owner else "name"] = secret.label
    shown["created"] = times.format_iso(secret.created)
    shown["updated"] = times.format_iso(secret.updated)
    return shown


def find_secret(state: store.ModelState, name: str) -> records.Secret:
    """Return the secret with this URI or ID, or the user secret with this name."""
    bare = name.rpartition("/")[2] if name.startswith("secret:") else name
    bare = bare.removeprefix("secret:")
    found = state.secrets.get(bare) or next(
        (each for each in state.secrets if not each.owner and each.label == name), None
    )
    if found is None:
        raise errors.JujuError(f'secret "{name.removeprefix("secret:")}" not found')
    return found


def show_secret(
    state: store.ModelState,
    controller: Any = None,
    *,
    secret: str,
    reveal: bool = False,
    revisions: bool = False,
    revision: int | None = None,
) -> dict[str, Any]:
    """Return the output of `juju show-secret`. `reveal` includes the content."""
    found = find_secret(state, secret)
    shown = _secret(state, found)
    chosen = found.revisions.get(revision or found.latest)
    if chosen is None:
        raise errors.JujuError(f"secret {found.id} revision {revision} not found")
    if revision:
        shown["revision"] = revision
    if reveal and state.model.fails_reveal:
        shown["error"] = "cannot read the content: the secret backend is not reachable"
    elif reveal:
        shown["checksum"] = chosen.checksum
        shown["content"] = {"Data": dict(chosen.data)}
    if revisions:
        shown["revisions"] = [_revision(each) for _, each in sorted(found.revisions.items())]
    access = _access(state, found.grants)
    if access:
        shown["access"] = access
    return {found.id: shown}


def _revision(revision: records.Revision) -> dict[str, Any]:
    shown: dict[str, Any] = {
        "revision": revision.number,
        "backend": "internal",
        "created": times.format_iso(revision.created),
        "updated": times.format_iso(revision.created),
    }
    if revision.expires:
        shown["expires"] = times.format_iso(revision.expires)
    return shown


def _access(state: store.ModelState, grants: Iterable[records.Grant]) -> list[dict[str, str]]:
    shown: list[dict[str, str]] = []
    for grant in grants:
        relation = state.relations.get(grant.relation) if grant.relation is not None else None
        kind = "unit" if "/" in grant.target else "application"
        shown.append(
            {
                "target": f"{kind}-{grant.target.replace('/', '-')}",
                "scope": _relation_tag(relation) if relation else f"model-{state.uuid}",
                "role": "view",
            }
        )
    return shown


def _relation_tag(relation: records.Relation) -> str:
    return "relation-" + relation.key.replace(":", ".").replace(" ", "#")
