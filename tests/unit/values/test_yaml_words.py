"""An unquoted `off` in YAML reaches the charm as `false`, and must still mean off."""

from __future__ import annotations

import pytest

from hook.context.settings import OPTIONS, Settings, SettingsError

DEFAULTS = {option.name: option.default for option in OPTIONS.values()}


@pytest.mark.parametrize(
    "name",
    [
        *("archive-interval", "auto-compaction-retention", "backup-interval"),
        *("local-snapshot-interval", "upgrade-policy"),
    ],
)
def test_false_means_off(name):
    off = Settings.parse(DEFAULTS | {name: "off"})
    for word in ("false", "False", "no"):
        assert Settings.parse(DEFAULTS | {name: word}) == off
    with pytest.raises(SettingsError, match=name):
        Settings.parse(DEFAULTS | {name: "true"})
