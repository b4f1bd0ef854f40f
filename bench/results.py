"""Raw results, their JSON form, and the statistics over them."""

import json
import math
from collections.abc import Callable
from dataclasses import asdict, dataclass, field, replace
from statistics import geometric_mean, mean, median
from typing import Literal

from .aged_results import AgedResult
from .errors import BenchError
from .internet_results import InternetResult
from .mirror_results import MirrorResult, Sizes
from .rows import BASELINE, P99_SAMPLES_MIN, ROWS, Metric

# The share by which a ratio may differ from the quotient of the two medians that are shown with it.
RATIO_TOLERANCE = 0.05


@dataclass(frozen=True)
class Slice:
    requests: float
    seconds: float
    p99_us: int
    # CPU times run until the system has settled. The first covers the metered processes, the second all of them.
    cpu_seconds: float
    all_cpu_seconds: float = 0
    wrk_cpu_seconds: float = 0
    steal_seconds: float = 0
    settle_seconds: float = 0
    is_settled: bool = True
    # The TCP payload of both directions, where a relay counts it.
    wire_bytes: int = 0
    # The requests that each machine received, if there are several.
    machine_requests: list[int] = field(default_factory=list)
    # What the gateways of `hay server --peers` read from replicas in their own process, and from others.
    local_read_bytes: int = 0
    remote_read_bytes: int = 0
    max_us: int = 0
    # The number of requests that `p99_us` and `max_us` summarise.
    latency_samples: int = 0
    # For S3 reads on several machines: the part of the CPU time that the leading filer's machine used.
    leader_cpu_seconds: float = 0

    @property
    def rate(self) -> float:
        return self.requests / self.seconds

    @property
    def cpu_us(self) -> float:
        return self.cpu_seconds * 1e6 / self.requests

    @property
    def leader_cpu_us(self) -> float:
        return self.leader_cpu_seconds * 1e6 / self.requests


@dataclass(frozen=True)
class Tail:
    """The tail latency of some slices. Two can be compared only if they are of one kind."""

    kind: Literal["p99", "max"]
    latency_us: float

    @staticmethod
    def of(slices: list[Slice]) -> Tail:
        if all(each.latency_samples >= P99_SAMPLES_MIN for each in slices):
            return Tail("p99", median(each.p99_us for each in slices))
        return Tail.maximum(slices)

    @staticmethod
    def maximum(slices: list[Slice]) -> Tail:
        return Tail("max", max(each.max_us for each in slices))

    def __str__(self) -> str:
        return f"{self.kind} {self.latency_us / 1000:,.1f} ms"


@dataclass(frozen=True)
class SideResult:
    label: str
    version: str
    slices: list[Slice]

    @property
    def rate(self) -> float:
        return median(each.rate for each in self.slices)

    @property
    def seconds(self) -> float:
        return median(each.seconds for each in self.slices)

    @property
    def wire_bytes(self) -> float:
        return median(each.wire_bytes for each in self.slices)

    @property
    def has_latency(self) -> bool:
        return any(each.latency_samples for each in self.slices)

    @property
    def cpu_us(self) -> float:
        return median(each.cpu_us for each in self.slices)

    def median_of(self, figure: Callable[[Slice], float]) -> float:
        return median(map(figure, self.slices))

    @property
    def local_share(self) -> float | None:
        """The share of the bytes that came from local replicas, over all slices."""
        local = sum(each.local_read_bytes for each in self.slices)
        total = local + sum(each.remote_read_bytes for each in self.slices)
        return local / total if total else None

    @property
    def imbalance(self) -> float | None:
        """The share by which the busiest machine's requests exceed the mean, over all slices."""
        totals = [sum(each) for each in zip(*(each.machine_requests for each in self.slices), strict=True)]
        return max(totals) / mean(totals) - 1 if totals else None


@dataclass(frozen=True)
class RowResult:
    name: str
    title: str
    size_bytes: int
    metric: Metric
    sides: list[SideResult]

    def ratio(self, peer: SideResult) -> float:
        """The median over the pairs of the first side's figure divided by the peer's."""
        pairs = zip(self._figures(self.sides[0]), self._figures(peer), strict=True)
        return median(own / other for own, other in pairs)

    def ratio_of(self, figure: Callable[[Slice], float], peer: SideResult) -> float | None:
        """Like `ratio`, for any figure. A pair in which the peer lacks the figure does not count."""
        pairs = zip(self.sides[0].slices, peer.slices, strict=True)
        ratios = [figure(own) / figure(other) for own, other in pairs if figure(other)]
        return median(ratios) if ratios else None

    @property
    def lead(self) -> float | None:
        """The throughput ratio to the fastest peer. An older binary is no peer."""
        return min(map(self.ratio, self.without(BASELINE.label).sides[1:]), default=None)

    def agrees(self, peer: SideResult) -> bool:
        """Whether the ratio is close to the quotient of the medians, and does not name the opposite leader."""
        ratio = self.ratio(peer)
        quotient = median(self._figures(self.sides[0])) / median(self._figures(peer))
        lower, higher = sorted([round(ratio, 2), round(quotient, 2)])
        return math.isclose(ratio, quotient, rel_tol=RATIO_TOLERANCE) and not lower < 1 < higher

    @property
    def is_consistent(self) -> bool:
        return all(self.agrees(peer) for peer in self.sides[1:])

    @property
    def pairs(self) -> int:
        return len(self.sides[0].slices)

    def tail(self, side: SideResult) -> Tail:
        """A row that compares latency uses every side's maximum if one side has no p99."""
        if self.metric == "p99" and any(Tail.of(each.slices).kind == "max" for each in self.sides):
            return Tail.maximum(side.slices)
        return Tail.of(side.slices)

    def _figures(self, side: SideResult) -> list[float]:
        """The compared figure of each slice."""
        if self.metric == "cpu":
            return [each.cpu_us for each in side.slices]
        if self.metric == "p99":
            tail = self.tail(side)
            # A maximum covers all slices, so every pair has the same ratio.
            return [each.p99_us if tail.kind == "p99" else tail.latency_us for each in side.slices]
        if self.metric == "time":
            return [1 / each.rate for each in side.slices]
        return [each.rate for each in side.slices]

    def is_behind(self, peer: SideResult) -> bool:
        """Uses the ratio as it is printed, so that 1.00 is a tie."""
        ratio = round(self.ratio(peer), 2)
        return ratio > 1 if self.metric in ("cpu", "p99", "time") else ratio < 1

    def without(self, label: str) -> RowResult:
        return replace(self, sides=[side for side in self.sides if side.label != label])


def mean_lead(rows: list[RowResult]) -> float | None:
    """The geometric mean of the rows' leads, if every row has a peer."""
    leads = [row.lead for row in rows if row.lead]
    return geometric_mean(leads) if leads and len(leads) == len(rows) else None


@dataclass(frozen=True)
class Setup:
    cpu_model: str
    cores: int
    memory_bytes: int
    kernel: str
    file_system: str
    # Versions of the programs that are not a side of a row.
    tools: list[str]
    pairs: int
    slice_seconds: int
    scale: float


@dataclass(frozen=True)
class Results:
    setup: Setup
    rows: list[RowResult]
    internet: InternetResult | None = None
    mirrors: list[MirrorResult] = field(default_factory=list)
    aged: list[AgedResult] = field(default_factory=list)

    def to_json(self) -> str:
        return json.dumps(asdict(self), indent=1) + "\n"

    @staticmethod
    def from_json(text: str) -> Results:
        try:
            data = json.loads(text)
            for row in data["rows"]:
                for side in row["sides"]:
                    side["slices"] = [Slice(**each) for each in side["slices"]]
                row["sides"] = [
                    SideResult(side["label"], side["version"], side["slices"]) for side in row["sides"]
                ]
            internet = InternetResult.from_dict(data["internet"]) if data.get("internet") else None
            mirrors = [
                MirrorResult(**(each | {"sizes": Sizes(**each["sizes"])})) for each in data.get("mirrors", [])
            ]
            aged = [AgedResult.from_dict(each) for each in data.get("aged", [])]
            return Results(
                Setup(**data["setup"]), [RowResult(**row) for row in data["rows"]], internet, mirrors, aged
            )
        except (ValueError, KeyError, TypeError) as error:
            raise BenchError(f"not a results.json of this benchmark: {error!r}") from error


def merge(runs: list[Results]) -> Results:
    """Combines runs in the table's order. A later run's row replaces an earlier one's."""
    if any(run.setup != runs[0].setup for run in runs):
        raise BenchError("the runs differ in machine, pairs, slice length or scale, and cannot share a table")
    latest = {row.name: row for run in runs for row in run.rows}
    internet = next((run.internet for run in reversed(runs) if run.internet), None)
    mirrors = next((run.mirrors for run in reversed(runs) if run.mirrors), [])
    aged = next((run.aged for run in reversed(runs) if run.aged), [])
    rows = [latest[row.name] for row in ROWS if row.name in latest]
    return Results(runs[0].setup, rows, internet, mirrors, aged)
