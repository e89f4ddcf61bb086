"""Formats of the values in the peer databags, and the bounds that apply when they are read."""

from __future__ import annotations

import functools
import json
import re
from collections.abc import Mapping

import msgspec
from msgspec import structs

import errors
from cluster.ca.migration import TrackedCA
from cluster.model.generation import UNIT_NAME, Generation, detail_from_json, detail_to_json
from cluster.model.role_record import RoleRecord
from cluster.model.unit_record import REPORTS, RestartLock, Unit
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import RebootRequest
from machine import codec, untrusted
from machine.untrusted import InputError


class PeerError(errors.Error):
    """Data from a peer or from Juju is unreadable or unavailable."""


def decode_strings(text: str, where: str) -> dict[str, str]:
    """Parse a JSON object of strings. An empty `text` gives an empty dict.

    Raises:
        PeerError: the text is malformed. The message begins with `where`.
    """
    try:
        raw = untrusted.json_object(text or "{}")
    except InputError as error:
        raise PeerError(f"{where} cannot be read ({error}). Nothing was changed") from error
    return {key: str(value) for key, value in raw.items()}


def encode_unit(unit: Unit) -> str:
    """Return a unit's state for its databag, without the fields that have their default."""
    stored = _UNIT.to_object(unit)
    for field, report in _REPORTS.items():
        stored |= report.to_object(getattr(unit, field))
    return json.dumps(stored, sort_keys=True)


def decode_unit(name: str, bag: Mapping[str, str]) -> Unit:
    """Return the state in a unit's databag, or the defaults if it has published none.

    Raises:
        PeerError: the state is malformed.
    """
    text = bag.get("unit", "")
    if not text:
        return Unit(name)
    try:
        return _read_unit(name, text)
    except InputError as error:
        raise PeerError(
            f"The peer databag of {name} cannot be read ({error}). Nothing was changed"
        ) from error


@functools.lru_cache
def _read_unit(name: str, text: str) -> Unit:
    """Parse a unit's state. This is cached because a hook reads every unit many times."""
    stored = untrusted.json_object(text, _MAX_UNIT_LENGTH, depth=4)
    reports = {field: report.read(stored) for field, report in _REPORTS.items()}
    return structs.replace(_UNIT.read(stored, name=name), **reports)


def encode_generation(record: Generation) -> str:
    """Encode a generation (one start of the cluster from some data) as JSON for the databag."""
    fields = {**_GENERATION.to_object(record), "detail": detail_to_json(record.detail)}
    if record.takeover is None:
        del fields["takeover"]
    return json.dumps(fields, sort_keys=True)


@functools.lru_cache(maxsize=8)  # A hook asks for the same few records dozens of times.
def decode_generation(text: str) -> Generation:
    """Parse a generation (one start of the cluster from some data) from its databag value.

    The checks are strict, because the record's tokens, names and URLs end up in file paths and in
    etcd's options.

    Raises:
        InputError: the record is malformed.
    """
    raw = untrusted.json_object(text)
    record = _GENERATION.read(raw)
    fields = _read_detail(raw)
    try:
        detail = detail_from_json(record.source, fields)
    except ValueError as error:
        raise InputError(f"field {error} is invalid") from error
    return structs.replace(record, detail=detail)


class _StoredDetail(msgspec.Struct, frozen=True):
    """The stored form of the field `Generation.detail`: a JSON object of strings."""

    detail: dict[str, str] = msgspec.field(default_factory=dict[str, str])


def _read_detail(raw: Mapping[str, object]) -> dict[str, str]:
    fields = _DETAIL.read(raw).detail
    if "reason" in fields:
        fields["reason"] = untrusted.printable(fields["reason"], 4096)
    for name, value in fields.items():
        if not value.isprintable() or (name == "unit" and not UNIT_NAME.fullmatch(value)):
            raise InputError(f"field {name} is invalid")
    return fields


def encode_restart_lock(lock: RestartLock) -> str:
    """Return the restart lock for the application databag."""
    return f"{lock.unit} {lock.number}"


def decode_restart_lock(text: str) -> RestartLock:
    """Parse the restart lock. An empty `text` means that no unit holds it.

    Raises:
        PeerError: the value is malformed.
    """
    if not text:
        return RestartLock()
    unit, _, number = text.partition(" ")
    if not number.isdecimal():
        shown = untrusted.printable(repr(text), 60)
        raise PeerError(f"The restart lock in the peer relation cannot be read ({shown})")
    return RestartLock(unit, int(number))


class ExternalCAs(msgspec.Struct, frozen=True):
    """The leader's record of the external CAs, by short fingerprint."""

    authorities: dict[str, TrackedCA] = msgspec.field(default_factory=dict[str, TrackedCA])


EXTERNAL_CAS = codec.Codec(ExternalCAs, {"pem": codec.Form(any_text=True, max_length=64 << 10)})

_MAX_UNIT_LENGTH = 64 * 1024  # characters in a unit's state
_ADDRESS = r"https://(\[[0-9A-Fa-f:.]{2,45}\]|[A-Za-z0-9._-]{1,253}):[0-9]{1,5}"
_URL = codec.Form(re.compile(_ADDRESS))
_TOKEN = codec.Form(re.compile(r"[A-Za-z0-9_.-]{1,64}"))
_UNIT_FORM = codec.Form(UNIT_NAME)


def _or_empty(form: codec.Form) -> codec.Form:
    return structs.replace(form, allow_empty=True)


_RELEASES = {
    "release": _or_empty(_TOKEN),
    "staged": _or_empty(_TOKEN),
    "previous": _or_empty(_TOKEN),
    "previous_release": _or_empty(_TOKEN),
    "goal": _or_empty(_TOKEN),
    "bundled": _TOKEN,
}
ROLE = codec.Codec(RoleRecord)
REBOOT = codec.Codec(
    RebootRequest,
    {"units": _UNIT_FORM, "boots": _TOKEN, "id": _or_empty(_TOKEN), "unreported": _UNIT_FORM},
)
UPGRADE = codec.Codec(
    Upgrade,
    {**_RELEASES, "to": _TOKEN, "reason": codec.Form(sanitize=True)},
    names={"previous": "before"},
)
_UNIT_FORMS = {
    "peer_url": _URL,
    "client_url": _URL,
    "registered_peer_url": _or_empty(_URL),
    "token": _TOKEN,
    "prepared": _TOKEN,
    "retained": _or_empty(_TOKEN),
    "of": _or_empty(_TOKEN),
    "reason": codec.Form(sanitize=True),
    "voters": _UNIT_FORM,
    "voters_of": _or_empty(_TOKEN),
    "known_token": _or_empty(_TOKEN),
    "options": _or_empty(_TOKEN),
    "id": _or_empty(_TOKEN),
    "request": _or_empty(_TOKEN),
    "member": codec.Form(re.compile(r"[A-Za-z0-9._-]{1,110}"), allow_empty=True),
    "member_id": codec.Form(hexadecimal=True),
    "requested_release": _or_empty(_TOKEN),
    "url": codec.Form(re.compile(rf"{_ADDRESS}/[a-z.]{{1,20}}")),
    "sha256": codec.Form(re.compile(r"[0-9a-f]{64}")),
    **_RELEASES,
}
_UNIT_KEYS = {
    "registered_peer_url": "listed",
    "last_started": "begun",
    "released_lock": "turn_done",
    "retained": "kept",
    "rejected_options": "refused",
    "previous_release": "before",
    "checked_upgrade": "fit",
    "upgrade_failure": "unfit",
    "requested_release": "borrows",
    "release_offer": "lends",
    "no_quorum": "unanswered",
    "known_token": "heard",
    "presented_cas": "shows",
    "trusted_cas": "believes",
}
_UNIT = codec.Codec(Unit, _UNIT_FORMS, sparse=True, without=("name", "alive", *REPORTS))
_REPORTS = {
    field: codec.Codec(kind, _UNIT_FORMS, names=_UNIT_KEYS, sparse=True)
    for field, kind in REPORTS.items()
}
_GENERATION = codec.Codec(
    Generation,
    {"token": _TOKEN, "unit": _UNIT_FORM, "peer_url": _URL, "version": _TOKEN},
    without=("detail",),
    names={"initial_members": "founders"},
)
_DETAIL = codec.Codec(_StoredDetail, otherwise=codec.Form(any_text=True))
