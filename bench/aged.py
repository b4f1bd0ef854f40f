"""The aged table: a store's costs after its live data has been replaced many times, against its first ones.

- The live data is 200 objects of 4 KiB, 64 of 4 MiB and four logs of 20 kB. A quarter of the objects is in an
  unversioned bucket, where Haystore has the trash on; the peers have no trash. The rest is in a versioned
  bucket.
- A round overwrites every object, appends ten lines to each log, and puts and deletes 100 new keys under a
  queue prefix. A young log is one PUT, and an aged log reaches the same length in 200 writes. Haystore
  appends, and the peers rewrite the object. One key has passed through the young queue.
- Haystore expires noncurrent versions and delete markers by a lifecycle rule. The peers cannot shorten their
  day, so the client deletes their old versions after each round. No system gets an operator's command.
- Haystore's `--s3-lifecycle-day`, `--gc-grace`, `--changes-retention` and trash period are 4 s. Its idle CPU
  therefore includes a lifecycle pass every second, instead of every six hours.
- Both states get the same time to settle: 75 s for Haystore, which looks for due compactions once a minute,
  and 4 s for the peers. Idle CPU covers the next 8 s. If an old version or a trash item remained, or disk use
  changed by over 1 MiB, those 8 s are repeated, for up to about 150 s in all.
- The peers' runs end before they free deleted data. `weed server` has no flag for the interval of its vacuum.
  MinIO first frees space five minutes after its start, even with a shorter
  `MINIO_API_DELETE_CLEANUP_INTERVAL`.
- Disk use is the allocated blocks of the data directory, including metadata logs, preallocated space and
  Haystore's ballast. Haystore seals a writable volume only when its garbage reaches 30% of a full volume, so
  that much can remain in each, however little data is live. Open files include sockets.
- Request CPU is the server's CPU time while four connections send one kind of request, including concurrent
  background work. Reads run twice, and the second pass counts. Every GET is compared with what was written,
  and listed keys are counted.
"""

import os
import time
from contextlib import suppress
from dataclasses import astuple
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

from . import contents
from .aged_results import (
    LARGE_BYTES,
    LINE_BYTES,
    LINES_PER_ROUND,
    LOG_BYTES,
    ROUNDS,
    SMALL_BYTES,
    AgedResult,
    LiveSet,
    State,
)
from .aged_stores import CONNECTIONS, KEYS_PER_REQUEST, PERIOD_SECONDS, UNVERSIONED, VERSIONED, AgedStore, Job
from .errors import BenchError
from .machine import progress
from .rows import GIB, KIB, MIB

# One in this many of the small and of the large objects is in the unversioned bucket.
UNVERSIONED_EVERY = 4
# A store has settled once nothing is left to expire, and its disk use changes by at most this while it idles.
STEADY_BYTES = MIB
SETTLE_SECONDS_MAX = 150
# Whole periods, so that both states contain equally many runs of the periodic jobs.
IDLE_SECONDS = 2 * PERIOD_SECONDS
# A scaled run has fewer.
READS = 500
LISTINGS = 40


def scaled_live_set(scale: float) -> LiveSet:
    return LiveSet(*(max(UNVERSIONED_EVERY, round(count * scale)) for count in astuple(LiveSet())))


def disk_bytes_needed(live: LiveSet) -> int:
    """A system may reclaim nothing during the run, and keeps a reserve."""
    return (ROUNDS + 2) * live.size_bytes + 4 * GIB


def allocated_bytes(directory: Path) -> int:
    """Includes directories and preallocated space. The server may delete files during the walk."""
    blocks = 0
    for parent, directories, files in os.walk(directory):
        for name in directories + files:
            with suppress(FileNotFoundError):
                blocks += Path(parent, name).lstat().st_blocks
    return blocks * 512


class Workload:
    """Writes the live set, and remembers what each object must contain."""

    def __init__(self, store: AgedStore, live: LiveSet, pool: bytes) -> None:
        def targets(prefix: str, count: int) -> list[str]:
            buckets = [VERSIONED] * (UNVERSIONED_EVERY - 1) + [UNVERSIONED]
            return [f"{buckets[n % UNVERSIONED_EVERY]}/{prefix}/{n:06}" for n in range(count)]

        self.store = store
        self.live = live
        self.pool = pool
        self.small = targets("small", live.small_objects)
        self.large = targets("large", live.large_objects)
        self.logs = [f"{VERSIONED}/logs/{n:06}" for n in range(live.logs)]
        # By target: the arguments of `contents.content`. No number recurs, so nothing is deduplicated.
        self.written: dict[str, tuple[int, int]] = {}
        self.next_number = 0

    def fill(self) -> None:
        self.store.run(self.puts(self.small, SMALL_BYTES) + self.puts(self.large, LARGE_BYTES))
        self.store.run(self.puts(self.logs, LOG_BYTES))
        self._pass_through_queue(1)
        self.store.expire()

    def age(self, round_index: int) -> None:
        """The logs start again in the first round, and regain their young length in the last."""
        self.store.run(self.puts(self.small, SMALL_BYTES) + self.puts(self.large, LARGE_BYTES))
        if round_index == 0:
            self._assign(self.logs, LOG_BYTES)
        self.store.run([partial(self._extend_log, target, round_index) for target in self.logs])
        self._pass_through_queue(self.live.queued_objects)
        self.store.expire()

    def puts(self, targets: list[str], size_bytes: int) -> list[Job]:
        self._assign(targets, size_bytes)
        return [partial(self._put, target) for target in targets]

    def deletes(self, targets: list[str]) -> list[Job]:
        return [partial(self._delete, target) for target in targets]

    def gets(self, targets: list[str], count: int) -> list[Job]:
        return [partial(self._verify, targets[n % len(targets)]) for n in range(count)]

    def listings(self, prefix: str, count: int) -> list[Job]:
        keys = sum(target.startswith(f"{VERSIONED}/{prefix}/") for target in self.small)
        return [partial(self._list, prefix, min(keys, KEYS_PER_REQUEST))] * count

    def _assign(self, targets: list[str], size_bytes: int) -> None:
        for target in targets:
            self.written[target] = self.next_number, size_bytes
            self.next_number += 1

    def _content(self, target: str) -> bytes:
        return contents.content(self.pool, *self.written[target])

    def _pass_through_queue(self, count: int) -> None:
        targets = [f"{VERSIONED}/queue/{self.next_number + n:09}" for n in range(count)]
        self.store.run(self.puts(targets, SMALL_BYTES))
        self.store.run(self.deletes(targets))

    def _extend_log(self, target: str, round_index: int, connection: HTTPConnection) -> None:
        log = self._content(target)
        for line in range(round_index * LINES_PER_ROUND, (round_index + 1) * LINES_PER_ROUND):
            old_bytes = line * LINE_BYTES
            if old_bytes:
                self.store.append(connection, target, log[: old_bytes + LINE_BYTES], old_bytes)
            else:
                self.store.request(connection, "PUT", target, log[:LINE_BYTES])

    def _put(self, target: str, connection: HTTPConnection) -> None:
        self.store.request(connection, "PUT", target, self._content(target))

    def _delete(self, target: str, connection: HTTPConnection) -> None:
        self.store.request(connection, "DELETE", target, None)

    def _verify(self, target: str, connection: HTTPConnection) -> None:
        if self.store.request(connection, "GET", target, None) != self._content(target):
            raise BenchError(f"the content of {target} differs from what was written")

    def _list(self, prefix: str, keys_expected: int, connection: HTTPConnection) -> None:
        page = self.store.request(connection, "GET", f"{VERSIONED}?list-type=2&prefix={prefix}%2F", None)
        if (keys := page.count(b"<Key>")) != keys_expected:
            raise BenchError(f"the listing of {prefix}/ has {keys:,} keys instead of {keys_expected:,}")


def _watch_idle(store: AgedStore) -> tuple[float, bool]:
    """Returns the CPU time in ms/s, and whether the store had settled throughout."""
    data = store.group.directory / "data"
    has_expired_all = store.has_expired_all()
    bytes_before = allocated_bytes(data)
    os.sync()
    cpu_before = store.group.precise_cpu_seconds()
    time.sleep(IDLE_SECONDS)
    cpu_ms = (store.group.precise_cpu_seconds() - cpu_before) * 1000
    is_steady = abs(allocated_bytes(data) - bytes_before) <= STEADY_BYTES
    return cpu_ms / IDLE_SECONDS, has_expired_all and is_steady


def _request_cpu_us(workload: Workload, scale: float) -> dict[str, float]:
    """Writes come last, so that no read pays for their expiry. They delete the small objects."""
    store = workload.store

    def cpu_us(jobs: list[Job]) -> float:
        before = store.group.precise_cpu_seconds()
        store.run(jobs)
        return (store.group.precise_cpu_seconds() - before) * 1e6 / len(jobs)

    reads = max(CONNECTIONS, round(READS * scale))
    listings = max(CONNECTIONS, round(LISTINGS * scale))
    small, large = f"{SMALL_BYTES // KIB} KiB", f"{LARGE_BYTES // MIB} MiB"
    read_jobs = {
        f"{small} GET": workload.gets(workload.small, reads),
        f"{large} GET": workload.gets(workload.large, len(workload.large)),
        "GET of a log": workload.gets(workload.logs, reads),
        "listing the small objects": workload.listings("small", listings),
        "listing the emptied queue": workload.listings("queue", reads),
    }
    figures = {}
    for title, jobs in read_jobs.items():
        # The first pass fills the caches, which the two states would otherwise have filled differently.
        store.run(jobs)
        figures[title] = cpu_us(jobs)
    figures[f"{small} PUT"] = cpu_us(workload.puts(workload.small, SMALL_BYTES))
    figures["DELETE"] = cpu_us(workload.deletes(workload.small))
    return figures


def _measure_state(workload: Workload, scale: float) -> State:
    store, group = workload.store, workload.store.group
    started = time.monotonic()
    time.sleep(store.settle_seconds_min * min(1, scale))
    while True:
        settle_seconds = time.monotonic() - started
        idle_cpu_ms_per_s, is_settled = _watch_idle(store)
        if is_settled or settle_seconds >= SETTLE_SECONDS_MAX:
            break
    disk_bytes = allocated_bytes(group.directory / "data")
    open_files = group.open_files()
    requests = _request_cpu_us(workload, scale)
    return State(requests, idle_cpu_ms_per_s, disk_bytes, open_files, settle_seconds, is_settled)


def measure(store: AgedStore, label: str, version: str, pool: bytes, scale: float) -> AgedResult:
    workload = Workload(store, scaled_live_set(scale), pool)
    workload.fill()
    progress(f"  {label}: filled; measuring the young store")
    young = _measure_state(workload, scale)
    for index in range(ROUNDS):
        if index % 5 == 0:
            progress(f"  {label}: round {index + 1} of {ROUNDS}")
        workload.age(index)
    progress(f"  {label}: measuring the aged store")
    return AgedResult(label, version, workload.live, young, _measure_state(workload, scale))
