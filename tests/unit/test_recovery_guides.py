"""The recovery guides have numbered steps, and preview a change before they make it."""

from __future__ import annotations

import pathlib
import re

import pytest

DOCS = pathlib.Path(__file__).parents[2] / "docs"
GUIDES = sorted([*DOCS.glob("how-to/*.md"), *DOCS.glob("troubleshooting/*.md")])
RECOVERY_GUIDES = (
    "backups",
    "full-database",
    "local-snapshots",
    "recover-quorum-loss",
    "recover-total-loss",
    "restore",
    "restore-controller",
    "standby",
    "storage",
    "undelete",
)
RESTORE = re.compile(r"(?:juju run|etcd-admin) (?:[^`\n]* )?restore\b[^`#\n]*")
DRY_RUN = {"dry-run=true", "--dry-run"}


def find_unchecked_restores(text: str) -> list[str]:
    """Return the restore commands that do not follow a dry run with the same arguments."""
    unchecked: list[str] = []
    previewed: set[str] = set()
    for command in RESTORE.findall(text.replace("\\\n", " ")):
        words = {word for word in command.split() if not word.startswith(("--wait", "--yes"))}
        if words & DRY_RUN:
            previewed = words - DRY_RUN
        elif words != previewed:
            unchecked.append(command)
    return unchecked


@pytest.mark.parametrize("page", GUIDES, ids=lambda page: str(page.relative_to(DOCS)))
def test_restore_follows_its_dry_run(page: pathlib.Path):
    assert find_unchecked_restores(page.read_text()) == []


@pytest.mark.parametrize("text", ["{0}", "{0}\n{0} dry-run=true", "{0}0 dry-run=true\n{0}"])
def test_missing_late_or_different_dry_run_is_detected(text: str):
    command = "juju run etcd/leader restore revision=7"
    assert find_unchecked_restores(text.format(command)) == [command]


@pytest.mark.parametrize("name", RECOVERY_GUIDES)
def test_recovery_guide_has_numbered_steps(name: str):
    text = (DOCS / "how-to" / f"{name}.md").read_text()
    assert re.findall(r"^(?:#+ |\*\*)?(\d+)\. ", text, re.MULTILINE)[:2] == ["1", "2"]


def test_quorum_guide_previews_before_removing_units():
    text = (DOCS / "how-to/recover-quorum-loss.md").read_text()
    assert text.index("juju run etcd/leader recover") < text.index("juju remove-unit")


def test_table_of_recoveries_has_only_previews():
    text = (DOCS / "how-to/choose-recovery.md").read_text()
    commands = [each.split() for each in re.findall(r"`juju run \S+ ([^`]*)`", text)]
    assert {words[0] for words in commands} == {"undelete", "restore", "recover", "promote"}
    for words in commands:
        assert "confirm=true" not in words
        assert words[0] != "restore" or "dry-run=true" in words
