"""One running system, and the load that is sent to it."""

import os
import random
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from . import contents, listing, page_cache, wrk
from .client import Endpoint
from .errors import BenchError
from .machine import progress
from .processes import Group
from .rows import BUSY_CONNECTIONS, BUSY_FILE_BYTES, BUSY_FILES, KIB, MIB, Row

FILL_CONNECTIONS = 64
FILL_BYTES_IN_FLIGHT = 128 * MIB
FILL_BATCH_FILES = 50_000
WARM_UP_READS_MAX = 50_000
WARM_UP_WRITES_PER_CONNECTION = 8
# Files whose contents are compared after a fill and after each slice.
SAMPLE_FILES = 8
SAMPLE_BYTES = 64 * MIB
# Measured writes are numbered from here, above all files that are read.
FIRST_WRITE = 500_000_000
FIRST_BUSY_FILE = 400_000_000
# The other clients of a busy row start this long before a slice, and end as long after it.
BUSY_MARGIN_SECONDS = 1
# A system has settled once it uses at most this much CPU time in one window.
QUIET_WINDOW_SECONDS = 0.2
QUIET_CPU_SECONDS = 0.025


class Store:
    warm_up_bytes_max = 256 * MIB

    def __init__(self, label: str, group: Group, endpoint: Endpoint, pool_file: Path, pool: bytes) -> None:
        self.label = label
        self.group = group
        self.endpoint = endpoint
        self.pool_file = pool_file
        self.pool = pool
        self.files = 0
        self.next_write = FIRST_WRITE

    def fill(self, files: int, size_bytes: int) -> None:
        """Adds files until there are `files`. Every write must be acknowledged."""
        while self.files < files:
            count, started = min(files - self.files, FILL_BATCH_FILES), time.monotonic()
            connections = max(1, min(FILL_CONNECTIONS, FILL_BYTES_IN_FLIGHT // size_bytes))
            self._write(range(self.files, self.files + count), size_bytes, connections, "")
            self.files += count
            rate = count / (time.monotonic() - started)
            progress(f"  {self.label}: {self.files:,} of {files:,} files written, {rate:,.0f}/s")
        if files:
            self._verify([0, files - 1], size_bytes)

    def add_busy_files(self) -> None:
        settings = self._put_settings(FIRST_BUSY_FILE, BUSY_FILE_BYTES, "")
        wrk.run_counted(self.endpoint, "put.lua", 4, BUSY_FILES, settings)

    def before_slice(self, row: Row) -> None:
        """Does the work that the slice's figures exclude."""
        if row.condition == "restarted":
            self.group.restart(lambda: page_cache.evict(self.group.directory))
            self.group.wait_for(lambda: self.endpoint.send("GET", "/ready"))

    def wait_for_volumes(self) -> None:
        """SeaweedFS creates the volumes on first use, which inline files would put off into a slice."""
        self.group.wait_for(lambda: self.endpoint.send("PUT", "/ready", self.pool[: 64 * KIB]))

    def warm_up(self, row: Row) -> None:
        if row.method == "LIST":
            listing.list_all(self.endpoint, self.files)
        elif row.method == "GET":
            self.read_evenly(row.size_bytes, row.connections)
        else:
            count = min(
                row.connections * WARM_UP_WRITES_PER_CONNECTION, self.warm_up_bytes_max // row.size_bytes
            )
            numbers = range(self.next_write, self.next_write + count)
            self._write(numbers, row.size_bytes, row.connections, self.endpoint.sync_query)
            self.next_write += count

    def read_evenly(self, size_bytes: int, connections: int) -> None:
        """Reads up to `WARM_UP_READS_MAX` of the files once, and checks their sizes."""
        settings = {"files": self.files, "size": size_bytes}
        wrk.run_counted(self.endpoint, "get.lua", connections, min(self.files, WARM_UP_READS_MAX), settings)

    def run_slice(self, row: Row, seconds: int, seed: int) -> tuple[wrk.Summary, range]:
        """Returns wrk's figures, and the numbers of files that can be verified afterwards."""
        if row.method == "LIST":
            return listing.list_all(self.endpoint, self.files), range(self.files)
        if row.method == "GET":
            return self._read(row, seconds, seed), range(self.files)
        return self._write_timed(self.endpoint, row, seconds)

    def wire_bytes(self) -> int:
        """The bytes that have crossed the client's relays, if it has any."""
        return 0

    def replica_read_bytes(self) -> tuple[int, int]:
        """The bytes read from local and from remote replicas, if the system counts them."""
        return 0, 0

    def leader_cpu_seconds(self) -> float:
        """The CPU time of the machine whose filer leads, if the slice measures that."""
        return 0

    def verify_sample(self, numbers: range, size_bytes: int) -> None:
        count = min(len(numbers), SAMPLE_FILES, max(1, SAMPLE_BYTES // size_bytes))
        self._verify(random.sample(numbers, count), size_bytes)

    def settle(self, seconds_max: float) -> bool:
        """Waits for background work to end, then flushes dirty pages. Returns whether the work ended in time."""
        deadline = time.monotonic() + seconds_max
        is_quiet, used = False, self.group.cpu_seconds()
        while not is_quiet and time.monotonic() < deadline:
            time.sleep(QUIET_WINDOW_SECONDS)
            before, used = used, self.group.cpu_seconds()
            is_quiet = used - before <= QUIET_CPU_SECONDS
        os.sync()
        self.group.require_running()
        if not is_quiet:
            progress(f"  {self.label}: still busy after {seconds_max:g} s")
        return is_quiet

    def _read(self, row: Row, seconds: int, seed: int) -> wrk.Summary:
        def read(files: range, size_bytes: int, connections: int, seconds: int) -> wrk.Summary:
            settings = {"first": files.start, "files": len(files), "seed": seed}
            return wrk.run_timed(self.endpoint, "get.lua", connections, seconds, settings, size_bytes)

        if row.condition != "busy":
            return read(range(self.files), row.size_bytes, row.connections, seconds)
        large = range(FIRST_BUSY_FILE, FIRST_BUSY_FILE + BUSY_FILES)
        with ThreadPoolExecutor() as threads:
            longer = seconds + 2 * BUSY_MARGIN_SECONDS
            others = threads.submit(read, large, BUSY_FILE_BYTES, BUSY_CONNECTIONS, longer)
            time.sleep(BUSY_MARGIN_SECONDS)
            summary = read(range(self.files), row.size_bytes, row.connections, seconds)
            rate = others.result().requests * BUSY_FILE_BYTES / MIB / others.result().seconds
        progress(f"  {self.label}: the other clients read {rate:,.0f} MiB/s")
        return summary

    def _write_timed(self, endpoint: Endpoint, row: Row, seconds: int) -> tuple[wrk.Summary, range]:
        first = self.next_write
        settings = self._put_settings(first, row.size_bytes, endpoint.sync_query)
        summary = wrk.run_timed(endpoint, "put.lua", row.connections, seconds, settings, 0)
        # wrk abandons one request on each connection at the end, and does not say which.
        if sent := summary.sent_by_thread:
            self.next_write += max(sent) * len(sent)
            return summary, range(first, first + (min(sent) * len(sent) - row.connections) // 2)
        self.next_write += int(summary.requests) + row.connections
        return summary, range(first, first + int(summary.requests) // 2)

    def _write(self, numbers: range, size_bytes: int, connections: int, query: str) -> None:
        """Each machine receives an equal part."""
        machines = self.endpoint.machines
        for n, machine in enumerate(machines):
            if part := numbers[len(numbers) * n // len(machines) : len(numbers) * (n + 1) // len(machines)]:
                settings = self._put_settings(part.start, size_bytes, query)
                wrk.run_counted(machine, "put.lua", connections, len(part), settings)

    def _verify(self, numbers: list[int], size_bytes: int) -> None:
        for number in numbers:
            path = contents.path(number)
            if self._fetch(path) != contents.content(self.pool, number, size_bytes):
                raise BenchError(f"the content of {path} differs from what was written")

    def _fetch(self, path: str) -> bytes:
        return random.choice(self.endpoint.machines).send("GET", path)

    def _put_settings(self, first: int, size_bytes: int, query: str) -> dict[str, object]:
        pool = {
            "pool": self.pool_file,
            "pool_bytes": len(self.pool),
            "stamp_interval": contents.STAMP_INTERVAL_BYTES,
        }
        return {"first": first, "size": size_bytes, "query": query, **pool}
