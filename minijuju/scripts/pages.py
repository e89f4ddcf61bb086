"""Generate docs/differences.md from `minijuju.model.behaviour`."""

import pathlib
import sys

ROOT = pathlib.Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "src"))

DIFFERENCES = """\
# Juju 3.6, Juju 4 and minijuju

`scripts/pages.py` generates this page from `minijuju.model.behaviour`.

## Juju 3.6 and Juju 4

minijuju behaves like Juju 3.6 by default. To get Juju 4 behaviour in all new models, run
`minijuju bootstrap --agent-version 4.0`. For a single model, run
`minijuju add-model NAME --config agent-version=4.0`.

As on a real Juju 4, `ssh` and `scp` then need `juju add-ssh-key "$(cat ~/.ssh/id_ed25519.pub)"`.
"""

LACKS = """\
## What Juju does that minijuju does not

These are the known differences. If a difference has no test, the last column says why.
"""


def differences() -> str:
    """Return the text of differences.md."""
    from minijuju.model import behaviour

    differing = [
        (row.summary, *row.labels, row.source, _test(row.test))
        for row in behaviour.differences().values()
    ]
    lacking = [(lack.juju, lack.minijuju, _test(lack.test)) for lack in behaviour.LIMITATIONS]
    first = _table(("Behaviour", "3.6", "4.0", "Source", "Test"), differing)
    second = _table(("Juju", "minijuju", "Test"), lacking)
    return f"{DIFFERENCES}\n{first}\n{LACKS}\n{second}"


PAGES = {"differences.md": differences}


def _test(name: str) -> str:
    return f"`{name}`" if name.startswith("test_") else name


def _table(header: tuple[str, ...], rows: list[tuple[str, ...]]) -> str:
    lines = [header, tuple("---" for _ in header), *rows]
    return "".join(f"| {' | '.join(cells)} |\n" for cells in lines)


if __name__ == "__main__":
    for name, made in PAGES.items():
        (ROOT / "docs" / name).write_text(made())
