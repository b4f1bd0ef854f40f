"""The settings and the raw results of the internet table."""

import math
from dataclasses import dataclass, field
from typing import Any

# The ending of a slow client whose connection was closed without a refusal.
DROPPED = "dropped"


@dataclass(frozen=True)
class Load:
    downloads: int = 1_000
    uploads: int = 300
    rate_bytes_per_s: int = 100_000
    ramp_seconds_max: int = 20
    # The length of the measurement on the idle store, and again under load. It gives each small request over a
    # thousand samples, and spans Linux's periodic write-back.
    probe_seconds: int = 60
    timeout_seconds: int = 10

    @property
    def is_shortened(self) -> bool:
        return self.ramp_seconds_max < Load.ramp_seconds_max or self.probe_seconds < Load.probe_seconds


@dataclass
class Samples:
    # Of the requests that succeeded.
    latencies_us: list[int] = field(default_factory=list)
    # The number of the others, by status or cause.
    failures: dict[str, int] = field(default_factory=dict)

    @property
    def count(self) -> int:
        return len(self.latencies_us) + sum(self.failures.values())

    def percentile_us(self, percent: int) -> int | None:
        """By nearest rank. Failures rank last, so that a quick refusal is no gain; None stands for one."""
        rank = math.ceil(self.count * percent / 100)
        return sorted(self.latencies_us)[rank - 1] if 0 < rank <= len(self.latencies_us) else None


@dataclass(frozen=True)
class Transfers:
    """What happened to the clients of one direction."""

    # The number of clients that ended early, by the status that refused them or by `DROPPED`.
    endings: dict[str, int]
    # For each of the others: its position when the measurement began, and its rate from then on.
    start_bytes: list[int]
    rates_bytes_per_s: list[int]

    @property
    def dropped(self) -> int:
        return self.endings.get(DROPPED, 0)

    @property
    def refused(self) -> int:
        return sum(self.endings.values()) - self.dropped


@dataclass(frozen=True)
class Report:
    downloads: Transfers
    uploads: Transfers
    # The share of one core that the clients used during the measurement.
    cpu_share: float
    # The peak of `machine.tcp_memory_share` in that time, or 0 if it is unknown.
    tcp_memory_share: float = 0


@dataclass(frozen=True)
class SystemResult:
    label: str
    version: str
    # By the operation's title.
    idle: dict[str, Samples]
    loaded: dict[str, Samples]
    clients: Report
    idle_memory_bytes: int
    peak_memory_bytes: int


@dataclass(frozen=True)
class InternetResult:
    load: Load
    systems: list[SystemResult]

    def without(self, label: str) -> InternetResult:
        return InternetResult(self.load, [system for system in self.systems if system.label != label])

    @staticmethod
    def from_dict(data: dict[str, Any]) -> InternetResult:
        def system(fields: dict[str, Any]) -> SystemResult:
            parsed: dict[str, Any] = {
                phase: {title: Samples(**samples) for title, samples in fields[phase].items()}
                for phase in ("idle", "loaded")
            }
            report = fields["clients"]
            downloads, uploads = Transfers(**report["downloads"]), Transfers(**report["uploads"])
            parsed["clients"] = Report(downloads, uploads, report["cpu_share"], report["tcp_memory_share"])
            return SystemResult(**(fields | parsed))

        return InternetResult(Load(**data["load"]), [system(fields) for fields in data["systems"]])
