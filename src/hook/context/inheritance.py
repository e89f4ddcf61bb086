"""The options that an application inherits from the export in `standby-of`. No I/O.

The leader of a standby records them in the peer relation (`hook.standby.inheriting`), and every
unit lays them under the operator's options. Juju does not say whether an option was set or only
has its default. So an inherited value applies while the operator's is the default. After the
promotion, it is forgotten once the operator has set the option to a value that is accepted.

A drill has `backup-interval=off` whatever the operator sets, because it is often deployed with a
copy of production's options.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping

from hook.context import resolution
from hook.context.settings import BY_NAME, ETCD, Settings
from values import classic_options, etcd_options
from values.options import Raw

KEY = "inherited-options"
"""Key in the application's state. Its value is a JSON object."""
REMOTE, COPY, FOLDER = "backup-remote", "backup-copy-remote", "cluster-name"
INTERVAL = "backup-interval"
NOT_EXPORTED = (FOLDER, "standby-of", "drill", "take-over", "paused", classic_options.CHANNEL)
"""The options that say which application this is, or what it is doing now."""
NOT_INHERITED = ("client-address", "etcd-source")
"""The first may name the old site, and the second is needed before the export can be read."""
_FOR_RELATION = ("s3-encryption", "s3-kms-key-id")


def read(state: Mapping[str, str]) -> Raw:
    """Return the inherited options in the application's state."""
    return resolution.parse_record(state.get(KEY, ""))


def select_for_export(in_force: Raw) -> Raw:
    """Return the options in force that differ from their defaults.

    An export without `lease-checkpoints` means false; see `creation_options`.
    """
    return {
        name: value
        for name, value in sorted(in_force.items())
        if name not in NOT_EXPORTED
        and value != BY_NAME[name].default
        and not (name in ETCD and etcd_options.has_etcd_default(BY_NAME[name], in_force))
    }


def select_applicable(
    inherited: Raw, given: Raw, *, has_relation: bool, is_drill: bool = False
) -> Raw:
    """Return the inherited options that the operator has not overruled.

    `given` is the output of `config-get`. `has_relation` is whether `s3-credentials` is related.
    """
    overruled: set[str] = {REMOTE} if has_relation else {*_FOR_RELATION}
    if given.get(REMOTE) and given[REMOTE] != inherited.get(REMOTE, given[REMOTE]):
        overruled.add(COPY)  # The new remote may be that copy, because the first is lost.
    applicable = {
        name: value
        for name, value in inherited.items()
        if name in BY_NAME and name not in overruled and not _is_set(name, given)
    }
    if is_drill:
        applicable[INTERVAL] = "off"
    return applicable


def select_to_keep(inherited: Raw, applicable: Raw, settings: Settings) -> Raw:
    """Return the inherited options that apply, or that stand in for a refused value."""
    return {
        name: value
        for name, value in inherited.items()
        if name in applicable or settings.list_problems(name)
    }


def _is_set(name: str, given: Raw) -> bool:
    option = BY_NAME[name]
    has_alias = classic_options.list_names_in_use(given, option) != [name]
    return has_alias or given.get(name, option.default) != option.default


def format_command(application: str, options: Raw) -> str:
    """Return the command that sets these options."""
    values = {k: str(v).lower() if isinstance(v, bool) else str(v) for k, v in options.items()}
    words = (f"{name}={shlex.quote(value)}" for name, value in sorted(values.items()))
    return " ".join(("juju config", application, *words))
