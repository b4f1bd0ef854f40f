"""The longest stalls during each fault. A stall is a time in which no request of one kind succeeds."""

import itertools
import json
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from .cluster import Machine
from .load import Load


@dataclass
class Row:
    form: str
    fault: str
    # The longest stall of each kind of request, through the sound machines' gateways together.
    stall_seconds: dict[str, float]
    # The longest stall of any kind through the faulty machine's gateway, while the balancer used it.
    faulty_gateway_stall_seconds: float | None
    operations_checked: int
    unmet_expectations: list[str]

    def longest_stall_seconds(self, verb: str) -> float:
        return max(seconds for kind, seconds in self.stall_seconds.items() if kind.endswith(verb))


def longest_gap_seconds(times: Iterable[float], start: float, end: float) -> float:
    inside = sorted(time for time in times if start < time < end)
    return round(max(later - earlier for earlier, later in itertools.pairwise([start, *inside, end])), 1)


def sound_stalls(load: Load, sound: Sequence[Machine], start: float, end: float) -> dict[str, float]:
    stalls = {}
    for kind in load.kinds:
        times = [time for machine in sound for time in load.gateways[machine].success_times(kind.name)]
        stalls[kind.name] = longest_gap_seconds(times, start, end)
    return stalls


def faulty_stall(load: Load, faulty: Machine, start: float, end: float) -> float:
    gateway = load.gateways[faulty]
    events = (gateway.success_times(kind.name) + gateway.failed_probe_times for kind in load.kinds)
    return max(longest_gap_seconds(times, start, end) for times in events)


def table(rows: Sequence[Row]) -> str:
    lines = ["| Form | Fault | Reads (s) | Writes (s) | Faulty machine's gateway (s) | Operations checked |"]
    lines.append("|---|---|--:|--:|--:|--:|")
    for row in rows:
        name = f"{row.fault} (failed)" if row.unmet_expectations else row.fault
        reads = row.longest_stall_seconds("read")
        writes = row.longest_stall_seconds("write")
        faulty = row.faulty_gateway_stall_seconds or "-"
        lines.append(f"| {row.form} | {name} | {reads} | {writes} | {faulty} | {row.operations_checked} |")
    return "\n".join(lines)


def write_json(rows: Sequence[Row], path: Path) -> None:
    path.write_text(json.dumps([asdict(row) for row in rows], indent=2) + "\n")
