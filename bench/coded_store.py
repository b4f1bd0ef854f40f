"""A running system whose files are erasure-coded."""

import time
from pathlib import Path

from . import wrk
from .erasure import DATA_SHARDS, Coder
from .errors import BenchError
from .machine import progress
from .rows import CODED_SERVERS, Row
from .store import Store

SETTLE_BEFORE_CODING_SECONDS_MAX = 5
HEARTBEAT_SECONDS = 2


class CodedStore(Store):
    def __init__(self, label: str, coder: Coder, pool_file: Path, pool: bytes) -> None:
        super().__init__(label, coder.group, coder.endpoint, pool_file, pool)
        self.coder = coder
        # The share of the data that was on the killed servers.
        self.lost_share = 0.0

    def prepare(self, row: Row, is_degraded: bool) -> None:
        """Stores and codes the files that `row` reads."""
        if row.method == "GET" and not self.files:
            self._add_files(row)
            self._code(row.size_bytes)
        if is_degraded:
            self.lost_share = self.coder.degrade()
            progress(f"  {self.label}: killed servers with {self.lost_share:.0%} of the data")

    def warm_up(self, row: Row) -> None:
        if row.method == "GET":
            super().warm_up(row)

    def before_slice(self, row: Row) -> None:
        if row.method == "CODE" and not self.coder.codes_on_write:
            shard_bytes = self.coder.shard_bytes()
            self._add_files(row)
            if self.coder.shard_bytes() > shard_bytes:
                raise BenchError(f"{self.label} began coding before the slice; free some disk space")

    def run_slice(self, row: Row, seconds: int, seed: int) -> tuple[wrk.Summary, range]:
        if row.method == "CODE":
            started = time.monotonic()
            if self.coder.codes_on_write:
                self.fill(self.files + row.files, row.size_bytes)
            elapsed = time.monotonic() - started + self._code(row.size_bytes)
            return wrk.Summary(row.files, elapsed, 0), range(self.files - row.files, self.files)
        before = self.coder.read_counts()
        summary, numbers = super().run_slice(row, seconds, seed)
        if before and (after := self.coder.read_counts()):
            from_shards, reconstructed = after[0] - before[0], after[1] - before[1]
            # Requests for neighbouring files can share a read.
            if from_shards < 0.8 * summary.requests or reconstructed < summary.requests * self.lost_share / 2:
                raise BenchError(
                    f"{summary.requests:.0f} requests caused only {from_shards} shard reads and {reconstructed} reconstructions"
                )
        return summary, numbers

    def _add_files(self, row: Row) -> None:
        self.wait_for_volumes()
        self.fill(self.files + row.files, row.size_bytes)
        # Haystore's master learns from heartbeats which volumes have files.
        time.sleep(HEARTBEAT_SECONDS)
        self.settle(SETTLE_BEFORE_CODING_SECONDS_MAX)

    def _code(self, size_bytes: int) -> float:
        seconds = self.coder.code()
        ratio = self.coder.shard_bytes() / (self.files * size_bytes)
        if ratio < CODED_SERVERS / DATA_SHARDS:
            raise BenchError(
                f"the shards have only {ratio:.2f} times the files' size, so some files are not coded"
            )
        progress(f"  {self.label}: the shards have {ratio:.2f} times the files' size")
        return seconds
