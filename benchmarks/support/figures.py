"""What a benchmark is, and the figures that it yields."""

import contextlib
import dataclasses
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

MIB = 1024**2
GROWTH = "Growth: "  # starts the name of a figure that compares two sizes

# The performance page plots or extrapolates the figures with these names.
FILE_RESTORE = "Restore of three members from a file"
S3_RESTORE = "Restore of three members from S3"
DOWNTIME = "Time without writes during a restore"
MEMBER_MEMORY = "Memory of one member after a restore"
DATABASE_SIZE = "Size of the database"
BACKUP = "Backup to S3"
SCHEDULED_BACKUP = "Scheduled backup, which is rate-limited"
VERIFICATION = "Verification of a backup"
ADD_UNIT = "Joining of a new unit"
USAGE = "`usage`"
UNDELETE = "`undelete` of a namespace with 1% of the keys"
REVERT = "Revert of a namespace with 1% of the keys"
USAGE_SINCE = "`usage since=`, from etcd's own history"


@dataclasses.dataclass(frozen=True)
class Figure:
    """One measured value, and what it is compared with.

    Attributes:
        name: what was measured, as the performance page shows it.
        value: the charm's result.
        baseline: the value to compare with, or None.
        goal: the largest acceptable ratio to the baseline, or None.
        unit: the unit of `value` and `baseline`.
        against: what the baseline is.
        size: the database size in MiB, or 0 if it does not matter.
        keys: the number of keys, if the data set is defined by that instead.
        spread: the lowest and the highest ratio of the single rounds, if there were several.
    """

    name: str
    value: float
    baseline: float | None = None
    goal: float | None = None
    unit: str = "s"
    against: str = "by hand"
    size: int = 0
    keys: int = 0
    spread: tuple[float, float] | None = None

    @classmethod
    def expect_none(cls, name: str, count: float, unit: str) -> Figure:
        """Return a count whose goal is zero."""
        return cls(name, count, 0, 1, unit, "limit")

    @property
    def ratio(self) -> float | None:
        """The value divided by the baseline, or None if the baseline is missing or zero."""
        return self.value / self.baseline if self.baseline else None

    @property
    def met(self) -> bool:
        """Whether the goal is met. This is true if there is no goal."""
        if self.goal is None or self.baseline is None:
            return True
        return self.value <= self.goal * self.baseline

    @property
    def title(self) -> str:
        """The name, with the database size if there is one."""
        if self.keys:
            return f"{self.name}, {self.keys:,} keys"
        return f"{self.name}, {format_size(self.size)}" if self.size else self.name

    def describe_baseline(self) -> str:
        """Return the baseline with its unit and description, or "" if there is none."""
        if self.baseline is None:
            return ""
        return f"{format_amount(self.baseline, self.unit)} ({self.against})"

    def describe_goal(self) -> str:
        """Return the goal and whether it is met, or "" if there is none."""
        if self.goal is None:
            return ""
        return f"at most {self.goal:g}x: {'met' if self.met else 'not met'}"

    def line(self) -> str:
        """Return the figure as one line of output."""
        parts = (
            f"{self.title}: {format_amount(self.value, self.unit)}",
            self.describe_baseline() and f"against {self.describe_baseline()}",
            "" if self.ratio is None else f"ratio {self.ratio:.2f}",
            "rounds {:.2f} to {:.2f}".format(*self.spread) if self.spread else "",
            self.describe_goal() and f"goal {self.describe_goal()}",
        )
        return ", ".join(filter(None, parts))


@dataclasses.dataclass(frozen=True)
class Benchmark:
    """A benchmark that deploys what it needs.

    Attributes:
        name: the name that selects the benchmark on the command line.
        summary: what the benchmark measures, for `make bench BENCH=list`.
        measure: the function that runs the benchmark and yields its figures.
        partial: another benchmark includes this one, so it runs only if it is named.
        group: a name that selects this benchmark together with others, or "".
    """

    name: str
    summary: str
    measure: Callable[[], Iterator[Figure]]
    partial: bool = False
    group: str = ""


def format_size(mib: int) -> str:
    """Return a database size such as `64 MiB` or `1 GiB`."""
    return f"{mib // 1024} GiB" if mib % 1024 == 0 else f"{mib} MiB"


def format_amount(value: float, unit: str) -> str:
    """Return a value with its unit, rounded to about three digits."""
    digits = 0 if value >= 100 or value == int(value) else 1 if value >= 10 else 2
    return f"{value:.{digits}f} {unit}"


def log(message: str) -> None:
    """Print a progress message with the time."""
    print(f"{time.strftime('%H:%M:%S')} {message}", flush=True)


@contextlib.contextmanager
def stopwatch() -> Iterator[Callable[[], float]]:
    """Yield a function that returns the seconds since the block was entered."""
    began = time.monotonic()
    yield lambda: time.monotonic() - began
