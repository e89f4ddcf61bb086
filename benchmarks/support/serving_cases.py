"""The cases of the benchmark `serving`, and the names of their figures."""

import dataclasses

SIZES = {1: "one member", 3: "three members"}
CPU, P99, MEMORY = "CPU time", "p99", "Largest memory"
API_SERVER = "kube-apiserver"
MEAN = "geometric mean of puts, transactions, gets and watch events"
SMALL, LARGE = 256, 16 << 10  # bytes in a value


@dataclasses.dataclass(frozen=True)
class Workload:
    """One kind of work.

    Attributes:
        kind: a workload of `benchmarks/serving_client`, or `API_SERVER`.
        value: the bytes in a value.
        count: the operations in a round with one member. Three members get half as many.
    """

    kind: str
    value: int
    count: int

    @property
    def label(self) -> str:
        """The name in tables."""
        size = f"{self.value >> 10} KiB" if self.value >> 10 else f"{self.value} B"
        return f"{'watch event' if self.kind == 'watch' else self.kind}, {size}"

    @property
    def is_in_mean(self) -> bool:
        """Whether this counts towards `MEAN`."""
        return self.kind not in ("list", API_SERVER)


WORKLOADS = (
    Workload("put", SMALL, 2_560),
    Workload("put", LARGE, 1_024),
    Workload("transaction", SMALL, 2_560),
    Workload("transaction", LARGE, 1_024),
    Workload("get", SMALL, 3_840),
    Workload("get", LARGE, 2_048),
    Workload("list", SMALL, 320),
    Workload("list", LARGE, 32),
    Workload("watch", SMALL, 16_000),
    Workload("watch", LARGE, 6_000),
    Workload(API_SERVER, 2 << 10, 240),
)


@dataclasses.dataclass(frozen=True)
class Pairing:
    """The charm with some options, and the settings that it is compared with.

    Attributes:
        http_port: the charm's option.
        baseline: `kubeadm` or `k3s`.
        goal: the largest ratio of the CPU time for each workload.
        mean_goals: the same for `MEAN`, by the number of members.
    """

    http_port: int
    baseline: str
    goal: float | None = None
    mean_goals: dict[int, float] = dataclasses.field(default_factory=dict, hash=False)

    @property
    def label(self) -> str:
        """The name in tables."""
        return f"{'`http-port`' if self.http_port else 'defaults'} against {self.baseline}"


PAIRINGS = (
    Pairing(0, "kubeadm", goal=1),
    Pairing(2382, "kubeadm", mean_goals={1: 0.5, 3: 0.667}),
    Pairing(2382, "k3s"),
)


def name_figure(quantity: str, subject: str, members: int, pairing: Pairing) -> str:
    """Return the name of a figure. `subject` is a workload's label, or `MEAN`, or ""."""
    return "; ".join(filter(None, (quantity, subject, SIZES[members], pairing.label)))
