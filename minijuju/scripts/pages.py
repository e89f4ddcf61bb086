"""Generate docs/differences.md and docs/awkward.md from `minijuju.model.behaviour`."""

import pathlib
import sys

ROOT = pathlib.Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "src"))

DIFFERENCES = """\
# Juju 3.6, Juju 4 and minijuju

`scripts/pages.py` generates this page from `minijuju.model.behaviour`.

## Juju 3.6, 4.0 and 4.1

minijuju behaves like Juju 3.6 by default. To get Juju 4 behaviour in all new models, run
`minijuju bootstrap --agent-version 4.0` or `4.1`. For a single model, run
`minijuju add-model NAME --config agent-version=4.0`.

As on a real Juju 4, `ssh` and `scp` then need `juju add-ssh-key "$(cat ~/.ssh/id_ed25519.pub)"`.

What is "observed" was run on a real controller. All other sources were only read. Nothing was run
on Juju 4.1: its column comes from its source code, and "as 4.0" means that no change was found.
"""

LACKS = """\
## What Juju does that minijuju does not

These are the known differences. If a difference has no test, the last column says why.
"""

AWKWARD = """\
# The liberties of the awkward mode

`scripts/pages.py` generates this page from `minijuju.model.behaviour`. The
[README](../README.md#make-it-as-awkward-as-juju) says how to turn the mode on.

Juju takes each of these liberties, but far less often. What is "observed" was run on a real
controller. All other sources were only read.
"""


def differences() -> str:
    """Return the text of differences.md."""
    from minijuju.model import behaviour

    differing = [
        (row.summary, *row.labels, row.source, _test(row.test))
        for row in behaviour.differences().values()
    ]
    lacking = [(lack.juju, lack.minijuju, _test(lack.test)) for lack in behaviour.LIMITATIONS]
    first = _table(("Behaviour", *behaviour.VERSIONS, "Source", "Test"), differing)
    second = _table(("Juju", "minijuju", "Test"), lacking)
    return f"{DIFFERENCES}\n{first}\n{LACKS}\n{second}"


def awkward() -> str:
    """Return the text of awkward.md."""
    from minijuju.model import behaviour

    rows = [
        (
            f"`{liberty.name}`",
            liberty.effect,
            liberty.occasion,
            f"{liberty.chance:.0%}",
            "{:g} to {:g} s".format(*liberty.seconds) if any(liberty.seconds) else "none",
            liberty.source,
        )
        for liberty in behaviour.LIBERTIES
    ]
    table = _table(("Liberty", "Effect", "Occasion", "Chance", "Delay", "Source"), rows)
    return f"{AWKWARD}\n{table}"


PAGES = {"differences.md": differences, "awkward.md": awkward}


def _test(name: str) -> str:
    return f"`{name}`" if name.startswith("test_") else name


def _table(header: tuple[str, ...], rows: list[tuple[str, ...]]) -> str:
    lines = [header, tuple("---" for _ in header), *rows]
    return "".join(f"| {' | '.join(cells)} |\n" for cells in lines)


if __name__ == "__main__":
    for name, made in PAGES.items():
        (ROOT / "docs" / name).write_text(made())
