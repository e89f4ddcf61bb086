"""Decides which options are in force, and why the others are not. No I/O.

Each group of options (`settings.GROUPS`) is resolved by itself, so a mistake holds back nothing
else. A group takes the first of these that is usable:

1. the values that the operator set;
2. its earlier values, which are those that were last in force;
3. the values that it inherits from an export, unless it declares what is safe meanwhile;
4. its defaults, or the safe values that it declares in their place.

A group can be refused here, or rejected by etcd on some unit. Either way it gets a `Problem`.
"""

from __future__ import annotations

import contextlib
import logging
import shlex
from collections.abc import Iterable, Sequence

import msgspec
from msgspec import structs

from hook.context.settings import BY_NAME, ETCD, GROUPS, Problem, Settings
from values import classic_options, etcd_options
from values.invalid import AmbiguousValueError, InvalidValueError, quote
from values.options import Group, Raw, Value

log = logging.getLogger(__name__)

_RETENTION = "auto-compaction-retention"


class EtcdRejection(msgspec.Struct, frozen=True):
    """A unit's finding that etcd cannot start with some options.

    Attributes:
        fingerprint: the `Settings.requested_fingerprint` that it applies to.
        names: the options at fault. If there are none, any changed option may be.
    """

    fingerprint: str
    reason: str
    names: tuple[str, ...] = ()


def resolve(
    given: Raw,
    earlier: Raw,
    rejections: Iterable[EtcdRejection],
    application: str,
    inherited: Raw | None = None,
) -> Settings:
    """Return the settings in force, with every problem. This never fails.

    Args:
        given: the output of `config-get`.
        earlier: the options that were last in force, in canonical spelling. A new application has
            none.
        rejections: what etcd has rejected on any unit.
        application: the application's name, for the commands in messages.
        inherited: all options from an export, even those that `given` overrules. They never
            replace values that etcd rejects, because they may be what this site cannot use.
    """
    values: dict[str, Value] = {}
    problems: list[Problem] = []
    for group in GROUPS:
        accepted, errors = _accept(group, given, values)
        if errors:
            is_ambiguous = all(isinstance(each, AmbiguousValueError) for each in errors)
            accepted, is_new = fall_back(group, earlier, use_defaults=is_ambiguous)
            if is_new and inherited and not (group.safe or group.waits):
                accepted, is_new = fall_back(group, inherited)
            meanwhile = _describe_fallback(group, accepted, given, is_new=is_new)
            problems += (Problem(group.names, str(each), meanwhile, is_new) for each in errors)
        values |= accepted
    _keep_spelling_of_retention(values, earlier)
    wanted = Settings.load(values, problems)
    current = [each for each in rejections if each.fingerprint == wanted.fingerprint]
    return _apply_rejections(wanted, current, earlier, given, application) if current else wanted


def _accept(group: Group, given: Raw, so_far: Raw) -> tuple[Raw, list[InvalidValueError]]:
    """Return a group's values in canonical spelling, and each reason to refuse them."""
    accepted: dict[str, Value] = {}
    errors: list[InvalidValueError] = []
    for option in (BY_NAME[name] for name in group.names):
        try:
            translated = classic_options.translate(given, option)
            own = {option.name: translated[option.name]} if option.name in translated else {}
            if (value := option.accept({**so_far, **accepted, **own})) is not None:
                accepted[option.name] = value
        except InvalidValueError as error:
            errors.append(error)
    if group.check and not errors:
        try:
            group.check(accepted, given)
        except InvalidValueError as error:
            errors.append(error)
    return accepted, errors


def fall_back(group: Group, earlier: Raw, *, use_defaults: bool = False) -> tuple[Raw, bool]:
    """Return the values of a refused group, and whether it has no earlier values."""
    options = [BY_NAME[name] for name in group.names]
    defaults = {each.name: each.default for each in options if each.default is not None}
    if kept := {name: earlier[name] for name in group.names if name in earlier}:
        with contextlib.suppress(ValueError, TypeError):  # The record is damaged.
            for each in options:
                each.read(kept)
            return defaults | kept, False
    return (defaults if use_defaults else {**defaults, **group.safe}), True


def _describe_fallback(group: Group, in_force: Raw, given: Raw, *, is_new: bool) -> str:
    if is_new and group.waits:
        return group.waits
    changed = [name for name in in_force if _differs(name, in_force[name], given)]
    shown = [f"{name}={_show(in_force[name])}" for name in changed or in_force]
    verb = "applies" if len(shown) == 1 else "apply"
    return group.meanwhile.format(values=f"{' and '.join(shown)} {verb}")


def _differs(name: str, value: Value, given: Raw) -> bool:
    names = classic_options.list_names_in_use(given, BY_NAME[name])
    return any(given.get(each, value) != value for each in names)


def _show(value: Value) -> str:
    return quote(value) if isinstance(value, str) else str(value)


def _keep_spelling_of_retention(values: dict[str, Value], earlier: Raw) -> None:
    """Keep the earlier text of `auto-compaction-retention` if it means the same duration.

    The text goes into etcd's configuration, so changing `1` to `1h` would restart all members.
    """
    if values["auto-compaction-mode"] == earlier.get("auto-compaction-mode") == "periodic":
        before, now = str(earlier.get(_RETENTION, "")), str(values[_RETENTION])
        with contextlib.suppress(InvalidValueError):
            if etcd_options.history_seconds(before) == etcd_options.history_seconds(now):
                values[_RETENTION] = before


def list_changed_groups(settings: Settings, earlier: Raw) -> list[Group]:
    """Return the groups in which an option that etcd reads differs from its fallback."""

    def has_changed(group: Group, *, use_defaults: bool) -> bool:
        values, _ = fall_back(group, earlier, use_defaults=use_defaults)
        return any(settings.raw.get(name) != values[name] for name in ETCD.keys() & values.keys())

    # A default is no change, even if the group has another safe value.
    return [
        group
        for group in GROUPS
        if has_changed(group, use_defaults=True) and has_changed(group, use_defaults=False)
    ]


def _apply_rejections(
    wanted: Settings,
    rejections: Sequence[EtcdRejection],
    earlier: Raw,
    given: Raw,
    application: str,
) -> Settings:
    """Return the settings without the groups that etcd has rejected."""
    values, problems = dict(wanted.raw), list(wanted.problems)
    remaining = list_changed_groups(wanted, earlier)
    for rejection in sorted(rejections, key=lambda each: not each.names):
        named = set(rejection.names or ETCD)
        groups = [each for each in remaining if not named.isdisjoint(each.names)]
        remaining = [each for each in remaining if each not in groups]
        if not groups:
            continue
        fallbacks = [fall_back(each, earlier) for each in groups]
        kept = {name: value for found, _ in fallbacks for name, value in found.items()}
        changed = [name for name in kept if kept[name] != values[name]]
        new, old = (_list_assignments(each, changed, given) for each in (values, kept))
        is_new = any(lacks_earlier for _, lacks_earlier in fallbacks)
        cause = (
            f"etcd cannot start with {new}: {rejection.reason}. "
            f"{'Using the defaults' if is_new else 'Still using the previous options'}. "
            f"Set another value, or run `juju config {application} {old}`"
        )
        problems.append(Problem(tuple(kept), cause, is_new=is_new))
        values |= kept
    return structs.replace(
        Settings.load(values, problems), requested_fingerprint=wanted.fingerprint, rejected=wanted
    )


def _list_assignments(values: Raw, names: Sequence[str], given: Raw) -> str:
    """Return arguments for `juju config`, under the names that the operator used in `given`."""
    return " ".join(
        f"{used}={shlex.quote(str(values[name]))}"
        for name in names
        for used in classic_options.list_names_in_use(given, BY_NAME[name])
    )


def select_for_record(settings: Settings, earlier: Raw, *, etcd_runs_them: bool) -> Raw:
    """Return the options to store as the earlier values of later hooks.

    Values that only stand in for a refused group are left out, so that they never pass for the
    operator's. The options that etcd reads count only once `etcd_runs_them` on every unit.
    """
    stand_ins = {name for each in settings.problems if each.is_new for name in each.names}
    record: dict[str, Value] = {}
    for group in GROUPS:
        is_proven = etcd_runs_them or ETCD.keys().isdisjoint(group.names)
        source = settings.raw if is_proven and stand_ins.isdisjoint(group.names) else earlier
        record |= {name: source[name] for name in group.names if name in source}
    return record


def parse_record(text: str) -> Raw:
    """Return the options in a stored record, or {} if there is none that can be read."""
    try:
        return msgspec.json.decode(text or "{}", type=dict[str, bool | int | float | str])
    except (msgspec.DecodeError, RecursionError):
        log.warning("Ignoring a record of options, because it is malformed")
        return {}
