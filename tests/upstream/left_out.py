"""Read left_out.toml, which says which of etcd's tests do not run, and why."""

import dataclasses
import fnmatch
import pathlib
import tomllib

FILE = pathlib.Path(__file__).with_suffix(".toml")


@dataclasses.dataclass(frozen=True)
class Entry:
    """A test or some of its subtests, in one minor version.

    Attributes:
        pattern: the name that Go prints. In the names of subtests, `*` matches any text.
        skips_itself: the test is started, and must report that it skips what `pattern` matches.
    """

    minor: str
    package: str
    pattern: str
    reason: str
    skips_itself: bool

    @property
    def test(self) -> str:
        """The name of the test function."""
        return self.pattern.partition("/")[0]

    def matches(self, name: str) -> bool:
        """Return whether this entry covers a test or a subtest."""
        return fnmatch.fnmatchcase(name, self.pattern)


def read() -> list[Entry]:
    """Return all entries."""
    return [
        Entry(minor, *name.split(".", 1), group["reason"], group["skips-itself"])
        for group in tomllib.loads(FILE.read_text()).values()
        for name, minors in group["tests"].items()
        for minor in minors
    ]
