"""Options for tests that expect either settings or one error."""

from __future__ import annotations

import pathlib

import yaml

from hook.context import resolution
from hook.context.settings import Settings, SettingsError

CONFIG = yaml.safe_load((pathlib.Path(__file__).parents[2] / "config.yaml").read_text())["options"]
DEFAULTS = {name: each["default"] for name, each in CONFIG.items() if "default" in each}


def parse(raw: dict) -> Settings:
    """Return a new application's settings, or raise SettingsError with their problems."""
    settings = resolution.resolve(raw, {}, (), "etcd")
    if settings.problems:
        raise SettingsError(". ".join(each.cause for each in settings.problems))
    return settings


def describe_problems(settings: Settings) -> str:
    """Return the messages of all problems as one text."""
    return "\n".join(each.message for each in settings.problems)
