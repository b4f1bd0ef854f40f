"""A running Haystore cluster that counts which of its reads come from local replicas."""

import re

from . import wrk
from .client import send
from .errors import BenchError
from .rows import Row
from .spread_store import SpreadStore


def parse_replica_read_bytes(metrics: bytes) -> tuple[int, int]:
    """Sums the local and the remote series over the metrics of several machines."""

    def total(replica: bytes) -> int:
        pattern = rb'^hay_replica_read_bytes_total\{[^}]*replica="%s"[^}]*\} (\d+)' % replica
        return sum(map(int, re.findall(pattern, metrics, re.MULTILINE)))

    return total(b"local"), total(b"remote")


class MachinesStore(SpreadStore):
    def run_slice(self, row: Row, seconds: int, seed: int) -> tuple[wrk.Summary, range]:
        before = sum(self.replica_read_bytes())
        summary, numbers = super().run_slice(row, seconds, seed)
        counted = sum(self.replica_read_bytes()) - before
        # A share of only some reads would mislead. Concurrent requests for one chunk may share a read.
        if counted < summary.requests * row.size_bytes / 2:
            raise BenchError(f"{summary.requests:.0f} requests read only {counted} bytes from replicas")
        return summary, numbers

    def replica_read_bytes(self) -> tuple[int, int]:
        metrics = (send(address, "GET", "/metrics") for address in self.group.addresses.values())
        return parse_replica_read_bytes(b"\n".join(metrics))
