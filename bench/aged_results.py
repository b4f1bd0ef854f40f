"""The sizes, the raw results and the cells of the aged table."""

from dataclasses import dataclass
from typing import Any

from .rows import KIB, MIB

ROUNDS = 20
SMALL_BYTES = 4 * KIB
LARGE_BYTES = 4 * MIB
LINE_BYTES = 100
LINES_PER_ROUND = 10
LOG_BYTES = ROUNDS * LINES_PER_ROUND * LINE_BYTES


@dataclass(frozen=True)
class LiveSet:
    small_objects: int = 200
    large_objects: int = 64
    logs: int = 4
    # These pass through the queue prefix in each round.
    queued_objects: int = 100

    @property
    def size_bytes(self) -> int:
        return self.small_objects * SMALL_BYTES + self.large_objects * LARGE_BYTES + self.logs * LOG_BYTES


@dataclass(frozen=True)
class State:
    # The server's CPU time for one request, by the request's title.
    request_cpu_us: dict[str, float]
    idle_cpu_ms_per_s: float
    disk_bytes: int
    open_files: int
    settle_seconds: float
    is_settled: bool


@dataclass(frozen=True)
class AgedResult:
    label: str
    version: str
    live: LiveSet
    young: State
    aged: State

    @staticmethod
    def from_dict(data: dict[str, Any]) -> AgedResult:
        young, aged = State(**data["young"]), State(**data["aged"])
        return AgedResult(data["label"], data["version"], LiveSet(**data["live"]), young, aged)


def _change(young: float, aged: float, unit: str, decimals: int = 0) -> str:
    figures = f"{young:,.{decimals}f} → {aged:,.{decimals}f} {unit}".rstrip()
    return f"{figures} ({aged / young:,.2f}×)" if young else figures


def _wait(state: State) -> str:
    return f"{state.settle_seconds:.0f} s" + ("" if state.is_settled else " (not settled)")


def cells(result: AgedResult) -> dict[str, str]:
    """One system's column, by the titles of the rows."""
    young, aged = result.young, result.aged
    column = {
        f"CPU, {title}": _change(young_us, aged.request_cpu_us[title], "µs")
        for title, young_us in young.request_cpu_us.items()
    }
    return column | {
        "Idle CPU": _change(young.idle_cpu_ms_per_s, aged.idle_cpu_ms_per_s, "ms/s", decimals=1),
        "Disk use": _change(young.disk_bytes / MIB, aged.disk_bytes / MIB, "MiB"),
        "Open files": _change(young.open_files, aged.open_files, ""),
        "Wait for background work": f"{_wait(young)} → {_wait(aged)}",
    }
