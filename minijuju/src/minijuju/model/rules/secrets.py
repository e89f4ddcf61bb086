"""The rules for secrets: access, buffered changes, and which secret hooks are due.

The revision that a unit tracks, and its label for the secret, are written at once. All other
changes are buffered in `Changes` until the hook succeeds. The rules follow `domain/secret` and
`worker/uniter/secrets` in Juju 3.6.
"""

import base64
import dataclasses
import hashlib
import json
import os
import re
import time
from typing import Any
lazy from collections.abc import Iterator, Mapping

from minijuju.model import errors, records, times
from minijuju.model.rules import leases, relations
lazy from minijuju.model import store

KEY = re.compile(r"[a-z](?:-?[a-z0-9]){2,}")
URI = re.compile(r"(?:secret:(?://[^/]+/)?)?[0-9a-v]{20}(?:#.*)?")
REPEAT_SECONDS = 300.0
"""The delay before `secret-rotate` or `secret-expired` repeats if the charm did not act on it."""
DAY = 86400.0
ROTATE = {
    "never": 0.0,
    "hourly": 3600.0,
    "daily": DAY,
    "weekly": 7 * DAY,
    "monthly": 30 * DAY,
    "quarterly": 90 * DAY,
    "yearly": 365 * DAY,
}
ORDER = ("secret-expired", "secret-rotate", "secret-changed", "secret-remove")
LIMIT_BYTES = 1000 * 1000
"""The largest content, after base64 encoding."""


def new_id() -> str:
    """Return an ID like Juju's xid: 20 characters of [0-9a-v] that sort by creation time."""
    raw = int(time.time()).to_bytes(4, "big") + os.urandom(8)
    return base64.b32hexencode(raw).decode().rstrip("=").lower()


def decode_content(data: Mapping[str, str]) -> dict[str, str]:
    """Validate a secret's content, and return it with the values of `KEY#base64` decoded."""
    found: dict[str, str] = {}
    for key, value in data.items():
        name, encoded, _ = key.partition("#base64")
        if not KEY.fullmatch(name):
            raise errors.JujuError(f'key "{name}" not valid')
        if encoded:
            try:
                value = base64.b64decode(value, validate=True).decode(errors="surrogateescape")
            except ValueError:
                raise errors.JujuError(f'key "{name}": value is not base64') from None
        found[name] = value
    if not found:
        raise errors.JujuError("missing secret value")
    if (size := sum(len(to_base64(value)) for value in found.values())) > LIMIT_BYTES:
        raise errors.JujuError(f"base64 encoded secret content too large: {size} bytes")
    return found


def to_base64(value: str) -> str:
    """Return the bytes of a secret's value in base64."""
    return base64.b64encode(value.encode(errors="surrogateescape")).decode()


def checksum(data: Mapping[str, str]) -> str:
    """Return a SHA-256 of a secret's content that does not depend on the order of its keys."""
    return hashlib.sha256(json.dumps(data, sort_keys=True).encode()).hexdigest()


def is_uri(text: str) -> bool:
    """Return whether `text` has the form `secret:ID`, `secret://MODEL/ID` or `ID`."""
    return bool(URI.fullmatch(text))


def parse_id(uri: str) -> str:
    """Return the ID in a secret's URI. As in Juju, a `#fragment` is ignored."""
    secret_id = uri.partition("#")[0].rsplit("/", 1)[-1].removeprefix("secret:")
    if not is_uri(uri):
        raise errors.JujuError(f'secret URI "{uri}" not valid')
    return secret_id


def add_revision(
    secret: records.Secret, data: dict[str, str], *, expires: float | None = None
) -> bool:
    """Add a revision unless the content is unchanged, and return whether one was added."""
    digest, now = checksum(data), time.time()
    latest = secret.revisions.get(secret.latest)
    if latest and latest.checksum == digest:
        return False
    secret.latest += 1
    secret.revisions[secret.latest] = records.Revision(
        secret.latest, data, digest, created=now, expires=expires
    )
    secret.updated = now
    if secret.next_rotate is not None and secret.next_rotate <= now:
        secret.next_rotate = now + ROTATE[secret.rotate]
    return True


def remove_revision(state: store.ModelState, secret: records.Secret, number: int | None) -> None:
    """Remove one revision, or all if `number` is None. A secret with no revisions is removed."""
    if number is not None:
        if number not in secret.revisions:
            raise errors.JujuError(f'secret revision {number} for "{secret.id}" not found')
        del secret.revisions[number]
    if number is None or not secret.revisions:
        state.secrets.remove(secret.id)


def prune(state: store.ModelState) -> None:
    """Remove the obsolete revisions of user secrets that have `auto-prune` set."""
    for secret in state.secrets:
        for number in obsolete_revisions(secret) if secret.auto_prune else ():
            del secret.revisions[number]


def obsolete_revisions(secret: records.Secret) -> list[int]:
    """Return the revisions that are neither the latest nor tracked by any consumer."""
    tracked = {consumer.revision for consumer in secret.consumers.values()}
    return [n for n in secret.revisions if n != secret.latest and n not in tracked]


def manages(state: store.ModelState, unit: records.Unit, secret: records.Secret) -> bool:
    """Return whether this unit owns a secret, or leads the application that owns it."""
    if secret.owner == unit.name:
        return True
    return secret.owner == unit.application and leases.is_leader(state, unit)


def due_hooks(
    state: store.ModelState, unit: records.Unit, now: float | None = None
) -> tuple[list[records.Hook], float | None]:
    """Return the secret hooks that are due now for a unit, in the order that Juju runs them.

    Also return the Unix time of the next rotation or expiry that is not due yet, or None.
    """
    now = time.time() if now is None else now
    timed: list[tuple[float, records.Hook]] = []
    others: list[records.Hook] = []
    for secret in state.secrets:
        if _announces_changes(state, unit, secret):
            others += _changed_hooks(unit, secret)
        if manages(state, unit, secret):
            timed += _timed_hooks(secret)
            others += _remove_hooks(unit, secret)
    hooks = [hook for at, hook in timed if at <= now] + others
    later = [at for at, _ in timed if at > now]
    return sorted(hooks, key=lambda hook: ORDER.index(hook.name)), min(later, default=None)


def _announces_changes(
    state: store.ModelState, unit: records.Unit, secret: records.Secret
) -> bool:
    """Return False if a unit consumes a secret from another model, and Juju does not tell it."""
    remote = relations.remote_applications(state)
    offered = bool(secret.owner) and secret.owner.partition("/")[0] not in remote
    return state.behaviour.remote_secret_changed or not (offered and unit.application in remote)


def _changed_hooks(unit: records.Unit, secret: records.Secret) -> Iterator[records.Hook]:
    consumer = secret.consumers.get(unit.name)
    seen = unit.state.secrets_seen.get(secret.id) == secret.latest
    if consumer and consumer.revision < secret.latest and not seen:
        label = consumer.label or (secret.label if secret.owner else "")
        yield _hook("secret-changed", secret, label, secret.latest)


def _timed_hooks(secret: records.Secret) -> Iterator[tuple[float, records.Hook]]:
    def repeated(first: float, last_run: float) -> float:
        return max(first, last_run + REPEAT_SECONDS) if last_run else first

    for revision in secret.revisions.values():
        if revision.expires is not None:
            hook = _hook("secret-expired", secret, secret.label, revision.number)
            yield repeated(revision.expires, revision.expired_told), hook
    if secret.next_rotate is not None:
        hook = _hook("secret-rotate", secret, secret.label, None)
        yield repeated(secret.next_rotate, secret.rotate_told), hook


def _remove_hooks(unit: records.Unit, secret: records.Secret) -> Iterator[records.Hook]:
    delivered = unit.state.secrets_obsolete.get(secret.id, [])
    for number in obsolete_revisions(secret):
        if number not in delivered:
            yield _hook("secret-remove", secret, secret.label, number)


def _hook(name: str, secret: records.Secret, label: str, revision: int | None) -> records.Hook:
    return records.Hook(name, secret=secret.id, secret_label=label, secret_revision=revision)


def record_timed_hook(state: store.ModelState, hook: records.Hook) -> None:
    """Record that `secret-rotate` or `secret-expired` has run. Call this in a transaction."""
    secret, now = state.secrets.get(hook.secret), time.time()
    if secret is None:
        return
    if hook.name == "secret-rotate" and secret.next_rotate and secret.next_rotate <= now:
        secret.rotate_told = now
    if hook.name == "secret-expired" and hook.secret_revision in secret.revisions:
        secret.revisions[hook.secret_revision].expired_told = now


@dataclasses.dataclass
class Update:
    """A buffered change to an existing secret."""

    data: dict[str, str] = dataclasses.field(default_factory=dict)
    options: dict[str, str] = dataclasses.field(default_factory=dict)


class Changes:
    """A unit's access to secrets during one hook, with the changes that it has buffered."""

    def __init__(self, state: store.ModelState, unit: str) -> None:
        self._state, self._unit = state, unit
        self._application = unit.rsplit("/", 1)[0]
        self._created: dict[str, records.Secret] = {}
        self._updates: dict[str, Update] = {}
        self._grants: list[tuple[str, records.Grant, bool]] = []
        self._removed: list[tuple[str, int | None]] = []

    # -- Reading

    def read(
        self, uri: str, label: str, *, refresh: bool, peek: bool, leader: bool
    ) -> dict[str, str]:
        """Return a secret's content, and record which of its revisions this unit tracks."""
        secret = self._find(uri, label)
        if secret.id in self._created:
            return dict(self._created[secret.id].revisions[1].data)
        self._check_can_read(secret)
        update = self._updates.get(secret.id)
        with self._state.store.transaction():
            secret = self._state.secrets[secret.id]
            consumer = secret.consumers.get(self._unit)
            if consumer is None and not peek:
                consumer = records.Consumer(secret.latest)
                secret.consumers[self._unit] = consumer
            if consumer and label and uri:
                self._check_consumer_label(secret, label)
                consumer.label = label
            if consumer and refresh:
                consumer.revision = secret.latest
            number = secret.latest if peek or consumer is None else consumer.revision
            prune(self._state)
        if (peek or refresh) and update and update.data:
            return dict(update.data)
        if number not in secret.revisions:
            raise errors.JujuError(f'secret revision "{secret.id}/{number}" not found')
        return dict(secret.revisions[number].data)

    def _check_consumer_label(self, secret: records.Secret, label: str) -> None:
        for other in self._state.secrets:
            consumer = other.consumers.get(self._unit)
            if other.id != secret.id and consumer and consumer.label == label:
                raise errors.JujuError(f'secret with label "{label}" already exists')

    def _find(self, uri: str, label: str) -> records.Secret:
        if uri:
            secret_id = parse_id(uri)
            found = self._created.get(secret_id) or self._state.secrets.get(secret_id)
            if found is None:
                raise errors.JujuError(f'secret "{secret_id}" not found')
            return found
        for secret in [*self._created.values(), *self._state.secrets]:
            owned = secret.owner in (self._unit, self._application)
            update = self._updates.get(secret.id)
            own = update.options.get("label", secret.label) if update else secret.label
            if owned and own == label:
                return secret
            consumer = secret.consumers.get(self._unit)
            if consumer and consumer.label == label:
                return secret
        raise errors.JujuError(f'consumer label "{label}" not found')

    def _check_can_read(self, secret: records.Secret) -> None:
        if secret.owner in (self._unit, self._application):
            return
        targets = {grant.target for grant in secret.grants}
        if not targets & {self._unit, self._application}:
            raise errors.JujuError("permission denied")

    def info(self, uri: str, label: str, *, leader: bool) -> dict[str, Any]:
        """Return the output of `secret-info-get`."""
        secret = self._find(uri, label)
        owners = {self._unit, self._application} if leader else {self._unit}
        if secret.owner not in owners:  # Juju only finds the secrets that the unit manages.
            raise errors.JujuError(f'secret "{secret.id}" not found')
        shown: dict[str, Any] = {
            "revision": secret.latest,
            "label": secret.label,
            "owner": "unit" if "/" in secret.owner else "application",
            "rotation": secret.rotate,
        }
        if secret.description:
            shown["description"] = secret.description
        if secret.next_rotate is not None:
            shown["rotates"] = times.format_iso(secret.next_rotate)
        expires = secret.revisions[secret.latest].expires
        if expires is not None:
            shown["expiry"] = times.format_iso(expires)
        if secret.grants:
            shown["access"] = [self._access(grant) for grant in secret.grants]
        return {secret.id: shown}

    def _access(self, grant: records.Grant) -> dict[str, str]:
        kind = "unit" if "/" in grant.target else "application"
        relation = self._state.relations.get(grant.relation)
        key = relation.key.replace(" ", "#").replace(":", ".") if relation else ""
        target = grant.target.replace("/", "-")
        return {"target": f"{kind}-{target}", "scope": f"relation-{key}", "role": "view"}

    def owned_ids(self, *, leader: bool) -> list[str]:
        """Return the IDs of the stored secrets that this unit manages."""
        owners = {self._unit, self._application} if leader else {self._unit}
        return sorted(secret.id for secret in self._state.secrets if secret.owner in owners)

    # -- Buffering changes

    def add(
        self, owner: str, data: dict[str, str], options: Mapping[str, str], *, leader: bool
    ) -> str:
        """Buffer a new secret, and return its ID."""
        if owner not in ("application", "unit"):
            raise errors.JujuError(f'secret owner "{owner}" not valid', 2)
        if owner == "application" and not leader:
            raise errors.JujuError("this unit is not the leader")
        secret = records.Secret(
            new_id(), self._application if owner == "application" else self._unit
        )
        label = options.get("label", "")
        if label and any(other.label == label for other in self._created.values()):
            raise errors.JujuError(f'secret with label "{label}" already exists')
        add_revision(secret, data)
        _set_options(secret, options)
        self._created[secret.id] = secret
        return secret.id

    def update(
        self, uri: str, data: dict[str, str], options: Mapping[str, str], *, leader: bool
    ) -> None:
        """Buffer a change to a secret's content or metadata."""
        secret = self._find(uri, "")
        self._check_can_manage(secret, leader=leader)
        if secret.id in self._created:
            if data:
                secret.revisions[1].data = data
                secret.revisions[1].checksum = checksum(data)
            _set_options(secret, options)
            return
        _set_options(dataclasses.replace(secret), options)  # Validate the options on a copy.
        update = self._updates.setdefault(secret.id, Update())
        update.data = data or update.data
        update.options.update(options)

    def grant(self, uri: str, grant: records.Grant, *, revoke: bool, leader: bool) -> None:
        """Buffer a grant, or its revocation."""
        secret = self._find(uri, "")
        self._check_can_manage(secret, leader=leader)
        self._grants.append((secret.id, grant, revoke))

    def remove(self, uri: str, revision: int | None, *, leader: bool) -> None:
        """Buffer the removal of a secret, or of one revision."""
        secret = self._find(uri, "")
        self._check_can_manage(secret, leader=leader)
        if revision is None and self._created.pop(secret.id, None):
            return
        self._removed.append((secret.id, revision))

    def _check_can_manage(self, secret: records.Secret, *, leader: bool) -> None:
        if secret.owner == self._application and not leader:
            raise errors.JujuError("this unit is not the leader")
        if secret.owner not in (self._application, self._unit):
            raise errors.JujuError("permission denied")

    # -- Applying changes

    def apply(self, *, leader: bool) -> None:
        """Write all buffered changes. Call this in a transaction."""
        for secret in self._created.values():
            self._check_leader(secret, leader=leader)
            self._check_unique_label(secret, secret.label)
            self._state.secrets.add(secret.id, secret)
        for secret, update in self._existing(self._updates.items()):
            self._check_leader(secret, leader=leader)
            if update.options.get("label"):
                self._check_unique_label(secret, update.options["label"])
            if update.data:
                add_revision(secret, update.data)
            _set_options(secret, update.options)
        for secret, (grant, revoke) in self._existing((i, (g, r)) for i, g, r in self._grants):
            self._check_leader(secret, leader=leader)
            _set_grant(secret, grant, revoke=revoke)
        for secret, revision in self._existing(self._removed):
            self._check_leader(secret, leader=leader)
            remove_revision(self._state, secret, revision)

    def _existing(self, pairs: Any) -> Iterator[tuple[records.Secret, Any]]:
        for secret_id, value in pairs:
            secret = self._state.secrets.get(secret_id)
            if secret is not None:
                yield secret, value

    def _check_leader(self, secret: records.Secret, *, leader: bool) -> None:
        if secret.owner == self._application and not leader:
            raise errors.JujuError("this unit is not the leader")

    def _check_unique_label(self, secret: records.Secret, label: str) -> None:
        for other in self._state.secrets:
            if (
                label
                and other.id != secret.id
                and (other.owner, other.label)
                == (
                    secret.owner,
                    label,
                )
            ):
                raise errors.JujuError(f'secret with label "{label}" already exists')


def _set_grant(secret: records.Secret, grant: records.Grant, *, revoke: bool) -> None:
    if not revoke:
        if grant not in secret.grants:
            secret.grants.append(grant)
        return
    secret.grants = [
        other
        for other in secret.grants
        if not (
            (not grant.target or other.target == grant.target)
            and grant.relation in (None, other.relation)
        )
    ]


def _set_options(secret: records.Secret, options: Mapping[str, str]) -> None:
    if "rotate" in options:
        policy = options["rotate"]
        if policy not in ROTATE:
            raise errors.JujuError(f'rotate policy "{policy}" not valid', 2)
        secret.rotate = policy
        secret.next_rotate = time.time() + ROTATE[policy] if ROTATE[policy] else None
        secret.rotate_told = 0.0
    if "expire" in options:
        revision = secret.revisions[secret.latest]
        expires = times.parse(options["expire"]) if options["expire"] else None
        revision = dataclasses.replace(revision, expires=expires, expired_told=0.0)
        secret.revisions = {**secret.revisions, secret.latest: revision}
    secret.label = options.get("label", secret.label)
    secret.description = options.get("description", secret.description)
