"""An unquoted `off` in YAML reaches the charm as `false`, and must still mean off."""

from __future__ import annotations

import pytest

from hook.context.settings import OPTIONS, SettingsError
from support import strict_options

DEFAULTS = {option.name: option.default for option in OPTIONS.values()}


@pytest.mark.parametrize(
    "name",
    [
        *("archive-interval", "auto-compaction-retention", "backup-interval"),
        *("local-snapshot-interval", "upgrade-policy"),
    ],
)
def test_false_means_off(name):
    off = strict_options.parse(DEFAULTS | {name: "off"})
    for word in ("false", "False", "no"):
        assert strict_options.parse(DEFAULTS | {name: word}) == off
    with pytest.raises(SettingsError, match=name):
        strict_options.parse(DEFAULTS | {name: "true"})
