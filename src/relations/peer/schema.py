"""What a unit tells of itself in the databag of the peer relation, read within bounds."""

from __future__ import annotations

import dataclasses
import functools
import json
import re
from typing import TYPE_CHECKING

import errors
from cluster.model.generation import Generation, detail_from_json, detail_to_json
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import Failure, RestartLock, Unit
from machine import codec, untrusted
from machine.untrusted import InputError

if TYPE_CHECKING:
    from collections.abc import Mapping

MAX_GOAL_STATE_BYTES = 4 << 20  # bytes: of some ten thousand units
_REPLAY_FAILED = "that moment cannot be made"
"""Earlier revisions have no `replay_failed`. They write and look for this text in the reason."""


class PeerError(errors.Error):
    """What another unit or the leader wrote cannot be read; the text is one sentence."""


def unit_sort_key(unit: str) -> tuple[str, int]:
    """Application and number of a unit, by which units are put in order."""
    application, _, number = unit.partition("/")
    return application, int(number or 0)


def decode_strings(text: str, where: str) -> dict[str, str]:
    """A JSON object of strings.

    Raises:
        PeerError: it is none; the sentence says where.
    """
    try:
        raw = untrusted.json_object(text)
    except InputError as error:
        raise PeerError(f"{where} cannot be read ({error}); nothing was changed") from error
    return {key: str(value) for key, value in raw.items()}


def encode_unit(unit: Unit) -> str:
    """What a unit says of itself, without what it has nothing to say about."""
    if unit.failure and unit.replay_failed:
        unit = _with_reason(unit, unit.failure, f"{_REPLAY_FAILED}: {unit.failure.reason}")
    return _UNIT.to_json(unit)


def _with_reason(unit: Unit, failure: Failure, reason: str) -> Unit:
    failure = dataclasses.replace(failure, reason=reason)
    return dataclasses.replace(unit, failure=failure, replay_failed=True)


def decode_unit(name: str, bag: Mapping[str, str]) -> Unit:
    """What a unit says of itself; only its name where it said nothing yet.

    Raises:
        PeerError: it cannot be read.
    """
    text = bag.get("unit", "")
    if not text:
        return Unit(name)
    try:
        return _read_unit(name, text)
    except InputError as error:
        raise PeerError(
            f"the databag of {name} in the peer relation cannot be read ({error}), nothing was"
            " changed"
        ) from error


@functools.lru_cache
def _read_unit(name: str, text: str) -> Unit:
    """A hook asks a dozen times what all units say."""
    unit = _UNIT.read_json(text, _LARGEST, depth=4, name=name)
    if (failure := unit.failure) and _REPLAY_FAILED in failure.reason:
        return _with_reason(unit, failure, failure.reason.removeprefix(f"{_REPLAY_FAILED}: "))
    return unit


def encode_generation(record: Generation) -> str:
    """A record of the leader as the databag holds it."""
    fields = {**_records().to_object(record), "detail": detail_to_json(record.detail)}
    return json.dumps(fields, sort_keys=True)


def decode_generation(text: str) -> Generation:
    """Read a record, whose tokens, names and URLs become paths and options.

    Raises:
        OutsideError: it is none.
    """
    raw = untrusted.json_object(text)
    record = _records().read(raw)
    try:
        detail = detail_from_json(record.source, _read_detail(raw))
    except InputError:
        raise
    except ValueError as error:
        raise InputError(f"it garbles {error}") from error
    return dataclasses.replace(record, detail=detail)


@dataclasses.dataclass(frozen=True)
class _StoredDetail:
    """The `detail` of a generation record as it is stored: an object of strings."""

    detail: dict[str, str] = dataclasses.field(default_factory=dict[str, str])


def _read_detail(raw: Mapping[str, object]) -> dict[str, str]:
    fields = dict(codec.Codec(_StoredDetail, otherwise=codec.Form(any_text=True)).read(raw).detail)
    if "reason" in fields:
        fields["reason"] = untrusted.printable(fields["reason"], 4096)
    for name, value in fields.items():
        if not value.isprintable() or (name == "unit" and not _UNIT_PATTERN.fullmatch(value)):
            raise ValueError(name)
    return fields


def encode_restart_lock(turn: RestartLock) -> str:
    """Who may restart, as the databag holds it."""
    return f"{turn.unit} {turn.number}"


def decode_restart_lock(text: str) -> RestartLock:
    """Read that; nobody's where there is nothing.

    Raises:
        PeerError: it cannot be read.
    """
    if not text:
        return RestartLock()
    unit, _, number = text.partition(" ")
    if not number.isdecimal():
        shown = untrusted.printable(repr(text), 60)
        raise PeerError(f"the turn {shown} in the peer relation cannot be read")
    return RestartLock(unit, int(number))


def encode_upgrade(record: Upgrade) -> str:
    """How far an upgrade is, as the databag holds it."""
    return _UPGRADE.to_json(record)


def decode_upgrade(text: str) -> Upgrade | None:
    """Read that; None where there is nothing.

    Raises:
        PeerError: it cannot be read.
    """
    if not text:
        return None
    try:
        return _UPGRADE.read_json(text)
    except InputError as error:
        raise PeerError(f"the record of an upgrade cannot be read ({error})") from error


_LARGEST = 64 * 1024  # characters of what a unit says of itself
_ADDRESS = r"https://(\[[0-9A-Fa-f:.]{2,45}\]|[A-Za-z0-9._-]{1,253}):[0-9]{1,5}"
_URL = codec.Form(re.compile(_ADDRESS))
_TOKEN = codec.Form(re.compile(r"[A-Za-z0-9_.-]{1,64}"))
_UNIT_PATTERN = re.compile(r"[a-z0-9-]{1,100}/[0-9]{1,9}")
_UNIT_NAME = codec.Form(_UNIT_PATTERN)


def _maybe(form: codec.Form) -> codec.Form:
    return dataclasses.replace(form, allow_empty=True)


_FAILED = codec.Form(as_list=True)
_RELEASES = {"release": _maybe(_TOKEN), "staged": _maybe(_TOKEN), "before": _maybe(_TOKEN)}
_UPGRADE = codec.Codec(Upgrade, {**_RELEASES, "to": _TOKEN, "reason": codec.Form(sanitize=True)})
_UNIT = codec.Codec(
    Unit,
    {
        "peer_url": _URL,
        "client_url": _URL,
        "registered_peer_url": _maybe(_URL),
        "token": _TOKEN,
        "prepared": _TOKEN,
        "kept": _maybe(_TOKEN),
        "of": _maybe(_TOKEN),
        "reason": codec.Form(sanitize=True),
        "voters": _UNIT_NAME,
        "voters_of": _maybe(_TOKEN),
        "heard": _maybe(_TOKEN),
        "options": _maybe(_TOKEN),
        "member": codec.Form(re.compile(r"[A-Za-z0-9._-]{1,110}"), allow_empty=True),
        "member_id": codec.Form(hexadecimal=True),
        "failure": _FAILED,
        "refused": _FAILED,
        "unfit": _FAILED,
        "borrows": _maybe(_TOKEN),
        "url": codec.Form(re.compile(rf"{_ADDRESS}/[a-z.]{{1,20}}")),
        "sha256": codec.Form(re.compile(r"[0-9a-f]{64}")),
        **_RELEASES,
    },
    names={"registered_peer_url": "listed", "last_started": "begun"},  # earlier revisions read it
    sparse=True,
    without=("name", "alive"),
)


@functools.cache
def _records() -> codec.Codec[Generation]:
    """How records are read, made when one is: ticks that find all as it was read none."""
    forms = {
        "token": _TOKEN,
        "unit": _UNIT_NAME,
        "peer_url": _URL,
    }
    return codec.Codec(Generation, forms, without=("detail",))
