"""The manual agrees with the code."""

from __future__ import annotations

import importlib.util
import json
import pathlib
import re

import markdown
import pytest
import state_declarations
import yaml

from backup.restore import peer_transfer

ROOT = pathlib.Path(__file__).parents[2]
RUNBOOKS = "docs/troubleshooting/alerts.md"
PAGES = sorted([*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")])
OTHER_PAGES = sorted([*ROOT.glob("terraform/**/*.md"), *ROOT.glob("minijuju/**/*.md")])
RULES = [
    rule
    for group in yaml.safe_load((ROOT / "src/cos/alerts.yaml").read_text())["groups"]
    for rule in group["rules"]
]

_spec = importlib.util.spec_from_file_location("reference", ROOT / "scripts" / "reference.py")
assert _spec
assert _spec.loader
reference = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(reference)
state_declarations.find_all()  # before fixtures move some of the files


@pytest.mark.parametrize("name", reference.PAGES)
def test_reference_page_is_current(name: str):
    stored = (reference.FOLDER / f"{name}.md").read_text()
    assert stored == reference.render(name), "run .venv/bin/python scripts/reference.py"


@pytest.mark.parametrize("names", ["a", "a b b", "a b c"])
def test_reference_needs_each_name_in_exactly_one_group(names: str):
    with pytest.raises(ValueError, match="reference_groups"):
        list(reference.grouped({"Task": names}, {"a": "", "b": ""}, list, "reference_groups.py"))


def test_ports_page_has_the_transfer_ports():
    first, last = peer_transfer.PORTS[0], peer_transfer.PORTS[-1]
    assert f"{first} to {last}" in (ROOT / "docs/reference/ports.md").read_text()


def test_cheat_sheet_names_the_actions_that_preview():
    actions = yaml.safe_load((ROOT / "actions.yaml").read_text())
    rows = (ROOT / "docs/cheat-sheet.md").read_text().splitlines()
    for parameter in ("confirm", "dry-run"):
        (row,) = [row for row in rows if f"you add `{parameter}=true` |" in row]
        expected = {name for name, each in actions.items() if parameter in each.get("params", {})}
        assert set(re.findall(r"`([\w-]+)`", row)) == expected


def test_readme_figures_are_the_recorded_ones_of_one_host():
    results = json.loads((ROOT / "benchmarks/results.json").read_text())
    hosts = set()

    def figure(name: str, keys: int = 0) -> int:
        [found] = [
            r for r in results if (r["figure"]["name"], r["figure"]["keys"]) == (name, keys)
        ]
        hosts.add(found["hardware"])
        return round(found["figure"]["value"])

    failed = figure("medium / A busy hour / Failed at a change of leader")
    millions = figure("medium / A busy hour / Requests") / 1e6
    assert figure("medium / A busy hour / Failed otherwise") == 0
    expected = [
        f"{failed} of {millions:.1f} million requests failed",
        f"{figure('Backup to S3', 500_000)} s on demand",
        f"{figure('Scheduled backup, which is rate-limited', 500_000)} s with the rate limit",
        f"{figure('`undelete` of a namespace with 1% of the keys', 500_000)} s, while",
    ]
    for keys in (50_000, 500_000):
        total = figure("Restore of three members from a file", keys)
        outage = figure("Time without writes during a restore", keys)
        expected.append(f"{total} s, including an **outage of {outage} s**")
    readme = (ROOT / "README.md").read_text()
    assert [text for text in expected if text not in readme] == []
    [host] = hosts
    assert host in " ".join(readme.split())


def test_runbooks_match_the_alerts():
    sections = re.findall(r"^### (\w+)$", (ROOT / RUNBOOKS).read_text(), re.MULTILINE)
    assert sorted(sections) == sorted(rule["alert"] for rule in RULES)


def test_runbooks_in_the_charm_are_current():
    stored = reference.RUNBOOKS.read_text()
    assert stored == reference.render_runbooks(), "run .venv/bin/python scripts/reference.py"


def test_minijuju_traps_page_lists_every_numbered_test():
    tests = "".join(path.read_text() for path in ROOT.glob("minijuju/tests/conformance/test_*.py"))
    listed = re.findall(r"^(\d+)\. ", (ROOT / "minijuju/docs/traps.md").read_text(), re.MULTILINE)
    assert set(map(int, listed)) == set(map(int, re.findall(r"def test_trap_(\d+)_", tests)))


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_named_source_files_exist(page: pathlib.Path):
    pattern = r"`((?:src|tests|scripts|benchmarks|minijuju|docs)/[\w./-]+)`"
    named = re.findall(pattern, page.read_text())
    assert [path for path in named if not (ROOT / path).exists()] == []


def broken_tables(text: str) -> list[str]:
    """Return the tables that render as text, and those whose rows differ in length.

    Markdown silently drops the cells of a row that has more cells than the heading.
    """
    code = re.compile(r"^ *```.*?^ *```|`[^`]*`|<!--.*?-->|\\\|", re.MULTILINE | re.DOTALL)
    blocks = [block for block in code.sub("code", text).split("\n\n") if "|" in block]
    return [
        block
        for block in blocks
        if not markdown.markdown(block, extensions=["tables"]).startswith("<table>")
        or len({row.count("|") for row in block.strip().splitlines()}) > 1
    ]


@pytest.mark.parametrize("page", PAGES + OTHER_PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_tables_render_as_tables(page: pathlib.Path):
    assert broken_tables(page.read_text()) == []


@pytest.mark.parametrize(
    "text",
    [
        "| A | B | | --- | --- | | one\ntwo | three |",
        "No blank line follows.\n| A | B |\n| --- | --- |\n| one | two |",
        "| A | B |\n| --- | --- |\n| one | two | three |",
        "| A | B |\n| --- | --- |\n| one | a wrapped\nrow |",
    ],
)
def test_broken_table_is_detected(text: str):
    assert broken_tables(text)


def test_search_needs_no_script_from_the_internet():
    """The offline plugin adds a remote script unless a polyfill is named `iframe-worker`."""
    config = yaml.safe_load((ROOT / "mkdocs.yml").read_text())
    assert {"search", "offline"} <= set(config["plugins"])
    [script] = config["extra"]["polyfills"]
    assert "iframe-worker" in script
    assert (ROOT / "docs" / script).is_file()
