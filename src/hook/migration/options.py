"""Converts the record of the options that releases up to 2.0 kept.

That record has the texts as the operator typed them, and releases read some texts differently. The
conversion writes each in a spelling that has one meaning: the meaning that it had in force.
"""

from __future__ import annotations

import json
import re

from backup import schedule
from hook.context import config_rollout, resolution
from hook.context.settings import BY_NAME
from hook.migration import pending
from relations.peer.relation import Peers
from values import cron, durations
from values.options import Raw, Value

_SCHEDULES = ("backup-interval", "local-snapshot-interval")
_DURATIONS = (*_SCHEDULES, "archive-interval", "archive-retention", "authority-overlap")
_ADDED_LATER: Raw = {"extra-settings": "", "lease-checkpoints": False}
"""The options of etcd that the first records lack. They had their defaults."""


def convert_options(peers: Peers, given: Raw) -> None:
    """Keep the converted record on this machine, for use until the leader has stored it."""
    if pending.has_old_options(peers):
        record = resolution.parse_record(peers.state()[pending.OLD_OPTIONS])
        converted = _convert(record, given, before_2_0=pending.has_old_keeper_files())
        config_rollout.CONVERTED.write(json.dumps(converted))


def _convert(record: Raw, given: Raw, *, before_2_0: bool) -> Raw:
    """Return the options that were in force, in canonical spelling.

    Args:
        record: the old record.
        given: the output of `config-get`.
        before_2_0: the unit ran release 1.3 or an earlier one, which gave every text a meaning.
            Release 2.0 applied the default in place of an ambiguous text.
    """
    converted: dict[str, Value] = {**_ADDED_LATER, "standby-of": given.get("standby-of", "")}
    for name in BY_NAME.keys() & record.keys():
        option, value = BY_NAME[name], record[name]
        if name in (*_DURATIONS, "backup-retention"):
            text = " ".join(option.text(record).split())
            value = _spell_out(name, text)
            was_refused = value != text and not before_2_0 and not _is_long_overlap(name, text)
            value = option.text({}) if was_refused else value
        converted[name] = value
    return converted


def _spell_out(name: str, text: str) -> str:
    """Return a text with the unit or the minutes that releases up to 1.3 assumed."""
    if name == "backup-retention":
        return schedule.Retention.normalize(schedule.BARE_AGE.sub(r"age=\1d", text))
    if name in _SCHEDULES and cron.is_expression(text):
        return re.sub(r"^\* (?!\* \* \* \*$)", "0-59 ", text)
    if durations.whole_number(text):
        return f"{text}s"
    minutes = "[mM]" if name == "archive-retention" else "M"
    return re.sub(rf"^([0-9.]+) ?{minutes}$", r"\1min", text)


def _is_long_overlap(name: str, text: str) -> bool:
    """Return whether this is the one bare number that release 2.0 accepted."""
    return name == "authority-overlap" and (durations.whole_number(text) or 0) >= durations.DAY
