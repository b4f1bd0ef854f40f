"""Measures rows in alternating slices, and owns the servers that they need."""

import os
import resource
import shutil
import signal
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import cached_property
from pathlib import Path

from . import aged, aged_stores, contents, distance, distant_mount, internet, machine, mirror, page_cache
from .aged_results import AgedResult
from .coded_store import CodedStore
from .erasure import CODERS
from .errors import BenchError
from .feature_store import ColdSite, Site, TimedWork
from .features import JOBS
from .internet_results import Load, SystemResult
from .machine import progress
from .machines_store import MachinesStore
from .mirror_results import MirrorResult, Sizes
from .mirror_sites import Sites
from .mount_store import MountStore
from .processes import Group
from .python_store import PythonStore
from .results import RowResult, SideResult, Slice, Tail
from .rows import AGED, INTERNET, MEMORY_LIMIT_BYTES, MIRROR, RSYNC, Row, Side, System, disk_bytes_needed
from .s3_store import S3Store
from .servers import LAUNCHERS, second_tenant
from .spread_store import SpreadStore
from .store import Store

STARTS_MAX = 5
SETTLE_AFTER_START_SECONDS_MAX = 10
SETTLE_AFTER_FILL_SECONDS_MAX = 30
SETTLE_AFTER_SLICE_SECONDS_MAX = 5
# A row whose ratios disagree with its medians gets this many further pairs at a time, one in each order.
FURTHER_PAIRS = 2
# By default, such a row ends at this multiple of the requested pairs.
PAIRS_FACTOR_MAX = 3
# The servers must be stopped after each of these, because they run in their own sessions.
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def store_name(side: Side) -> str:
    return f"{side.store}-{side.system.launcher}-{side.system.program}"


def _title(row: Row) -> str:
    count = f", {row.files:,} " + ("at a time" if row.method == "CODE" else "files")
    return row.title + (count if row.files else "")


def _prepare(store: Store, row: Row, side: Side, pins: ExitStack) -> None:
    """Stores the row's files and warms the servers up."""
    if isinstance(store, SpreadStore):
        store.prepare(row, side.files)
    elif isinstance(store, CodedStore):
        store.prepare(row, side.is_degraded)
    elif row.workload:
        distant_mount.fill(store, row)
    else:
        store.wait_for_volumes()
        store.settle(SETTLE_AFTER_SLICE_SECONDS_MAX)
        store.fill(0 if row.method == "PUT" else side.files, row.size_bytes)
    if row.condition == "busy":
        store.add_busy_files()
    store.settle(SETTLE_AFTER_FILL_SECONDS_MAX)
    if row.method in ("GET", "HEAD", "LIST") and row.condition in ("warm", "cached", "busy"):
        pins.enter_context(page_cache.pinned(store.group.directory))
    if not row.workload:
        store.warm_up(row)
    store.settle(SETTLE_AFTER_SLICE_SECONDS_MAX)


class Runner:
    def __init__(
        self,
        directory: Path,
        programs: dict[str, Path],
        pairs: int,
        slice_seconds: int,
        distance_pairs: int = 1,
        pairs_max: int | None = None,
    ) -> None:
        self.directory = directory
        self.programs = programs
        self.pairs = pairs
        self.slice_seconds = slice_seconds
        self.distance_pairs = distance_pairs
        self.pairs_max = pairs_max or PAIRS_FACTOR_MAX * pairs
        # By change and method. An upload's row and its download's row are measured together.
        self.transfers: dict[str, dict[str, list[SideResult]]] = {}
        self.groups: dict[str, Group] = {}
        self.stores: dict[str, Store] = {}
        self.pool = os.urandom(contents.POOL_BYTES)
        self.pool_file = directory / "pool"
        self.pool_file.write_bytes(self.pool)

    def measure(self, row: Row) -> RowResult:
        progress(f"{row.name}: {_title(row)}")
        for side in row.sides:
            with _blaming(side.system.label):
                self._store(row, side)
        if row.change:
            if row.change not in self.transfers:
                self.transfers[row.change] = self._measure_distance(row)
            sides = self.transfers[row.change][row.method]
        else:
            with ExitStack() as pins:
                sides = self._measure(row, pins)
        return RowResult(row.name, _title(row), row.body_bytes, row.metric, sides)

    def _measure_distance(self, row: Row) -> dict[str, list[SideResult]]:
        clients = []
        results: dict[str, list[SideResult]] = {"PUT": [], "GET": []}
        for side in row.sides:
            kind = side.client or side.system.program
            clients.append(distance.Client(self._store(row, side), kind, self.programs[kind], row))
            programs = dict.fromkeys([kind, side.system.program])
            version = ", ".join(machine.version(program, self.programs[program]) for program in programs)
            for sides in results.values():
                sides.append(SideResult(side.system.label, version, []))
        for pair in range(self.distance_pairs):
            with _blaming("preparing the files"):
                source = distance.next_source(row, clients, pair)
            for client in reversed(clients) if pair % 2 else clients:
                with _blaming(client.store.label):
                    for method, measured in client.upload_and_download(row, source).items():
                        results[method][clients.index(client)].slices.append(measured)
        return results

    def _measure(self, row: Row, pins: ExitStack) -> list[SideResult]:
        sides = []
        for side in row.sides:
            label = side.system.label + (f", {side.files:,} files" if side.files != row.files else "")
            with _blaming(label):
                store = self._store(row, side)
                if isinstance(store, Site):
                    store = TimedWork(store, JOBS[side.work])
                else:
                    _prepare(store, row, side, pins)
            if side.library:
                store = PythonStore(store, side.library)
            program = side.mount[0] if side.mount else side.client or side.system.program
            if side.mount:
                kind = distant_mount.DistantMount if row.workload else MountStore
                store = pins.enter_context(closing(kind(store, self.programs[program], side.mount)))
            version = machine.version(program, self.programs[program])
            sides.append((store, SideResult(label, version, [])))
        results = [result for _, result in sides]
        so_far = RowResult(row.name, row.title, row.size_bytes, row.metric, results)
        for pair in self.pair_numbers(row, so_far):
            # Reversing every other pair cancels a drift in the machine's speed.
            for store, result in reversed(sides) if pair % 2 else sides:
                with _blaming(result.label):
                    measured = self._slice(store, row, seed=pair + 1)
                result.slices.append(measured)
                figure = f"{measured.seconds:.2f} s" if row.metric == "time" else f"{measured.rate:,.0f}/s"
                progress(
                    f"  {pair + 1}/{self.pairs} {result.label}: {figure}, {measured.cpu_us:,.0f} µs CPU"
                    + (f", {Tail.of([measured])}" if measured.latency_samples else "")
                )
        return results

    def pair_numbers(self, row: Row, so_far: RowResult) -> Iterator[int]:
        """Yields the pairs to measure. The caller adds each pair's slices to `so_far` before it takes the next."""
        yield from range(self.pairs)
        further_bytes = disk_bytes_needed(row, FURTHER_PAIRS, self.slice_seconds)
        while not so_far.is_consistent and so_far.pairs + FURTHER_PAIRS <= self.pairs_max:
            # The check before the run covers only the requested pairs.
            if shutil.disk_usage(self.directory).free < further_bytes:
                progress("  A ratio disagrees with its medians, but the disk is too full for further slices")
                return
            progress("  A ratio disagrees with its medians; taking further slices")
            yield from range(so_far.pairs, so_far.pairs + FURTHER_PAIRS)

    def measure_internet(self, system: System, load: Load) -> SystemResult:
        """Starts a new server, which runs until the next `keep_only`."""
        progress(f"{INTERNET}: {system.label}")
        name, program = store_name(Side(system, store=INTERNET)), self.programs[system.program]
        with _blaming(system.label):
            group = self.groups[name] = Group(self.directory / name)
            first = LAUNCHERS[system.launcher](group, program)
            busy = Store(system.label, group, first, self.pool_file, self.pool)
            probed = Store(system.label, group, second_tenant(group, first), self.pool_file, self.pool)
            return internet.measure(busy, probed, machine.version(system.program, program), load)

    def measure_mirror(self, kind: type[Sites], sizes: Sizes) -> MirrorResult:
        """Starts two new servers and their mirror, which run until the next `keep_only`."""
        progress(f"{MIRROR}: {kind.label}")
        source, target = (f"{MIRROR}-{kind.program_keys[0]}-{site}" for site in ("source", "target"))
        with _blaming(kind.label):
            for name in (source, target):
                self.groups[name] = Group(self.directory / name)
            version = ", ".join(machine.version(key, self.programs[key]) for key in kind.program_keys)
            return mirror.measure(
                kind(self.groups[source], self.groups[target], self.programs), version, sizes
            )

    def measure_aged(self, system: System, scale: float) -> AgedResult:
        """Starts a new server, which runs until the next `keep_only`."""
        progress(f"{AGED}: {system.label}")
        name, program = store_name(Side(system, store=AGED)), self.programs[system.program]
        with _blaming(system.label):
            group = self.groups[name] = Group(self.directory / name)
            store = aged_stores.start(group, system, program)
            version = machine.version(system.program, program)
            return aged.measure(store, system.label, version, self.pool, scale)

    def keep_only(self, rows: Iterable[Row]) -> None:
        """Removes the servers that none of `rows` uses."""
        needed = {store_name(side) for row in rows for side in row.sides}
        for name in self.groups.keys() - needed:
            self.groups[name].remove()
            del self.groups[name]
            self.stores.pop(name, None)

    def save_logs(self, destination: Path) -> None:
        for name, group in self.groups.items():
            (destination / name).mkdir(parents=True, exist_ok=True)
            for log in group.directory.glob("*.log"):
                shutil.copy(log, destination / name)

    def _store(self, row: Row, side: Side) -> Store:
        name = store_name(side)
        if name not in self.stores:
            start = self._start_idle if row.section == "s3" else self._start
            start(name, row, side)
        return self.stores[name]

    def _start_idle(self, name: str, row: Row, side: Side) -> None:
        """SeaweedFS's cluster sometimes starts in a busy loop, which would take the cores from every system."""
        for _ in range(STARTS_MAX):
            self._start(name, row, side)
            self.stores[name].wait_for_volumes()
            if self.stores[name].settle(SETTLE_AFTER_START_SECONDS_MAX):
                return
            del self.stores[name]
            self.groups.pop(name).remove()
        raise BenchError(f"the servers did not become idle after any of {STARTS_MAX} starts")

    def _start(self, name: str, row: Row, side: Side) -> None:
        limit_bytes = MEMORY_LIMIT_BYTES if row.condition == "limited" else 0
        group = self.groups[name] = Group(self.directory / name, limit_bytes)
        if side.work:
            kind = ColdSite if row.name == "features-cold-zip" else Site
            programs = self.programs | {"hay": self.programs[side.system.program]}
            self.stores[name] = kind(side.system.label, group, programs, self.pool_file, self.pool)
            return
        endpoint = LAUNCHERS[side.system.launcher](group, self.programs[side.system.program])
        if side.system != RSYNC:
            group.wait_for(lambda: endpoint.send("PUT", "/ready", b"ready"))
        if row.section == "erasure":
            coder = CODERS[side.system.program](group, endpoint, self.programs[side.system.program])
            self.stores[name] = CodedStore(side.system.label, coder, self.pool_file, self.pool)
        elif row.section == "machines":
            self.stores[name] = MachinesStore(side.system, group, endpoint, self.pool_file, self.pool)
        elif row.section == "s3":
            self.stores[name] = S3Store(side.system, group, endpoint, self.pool_file, self.pool)
        else:
            pool_file, pool = self._text_pool if row.is_text else (self.pool_file, self.pool)
            self.stores[name] = Store(side.system.label, group, endpoint, pool_file, pool)

    @cached_property
    def _text_pool(self) -> tuple[Path, bytes]:
        file = self.directory / "text-pool"
        pool = contents.text_pool(contents.POOL_BYTES)
        file.write_bytes(pool)
        return file, pool

    def _slice(self, store: Store, row: Row, seed: int) -> Slice:
        def counters() -> list[float]:
            children = resource.getrusage(resource.RUSAGE_CHILDREN)
            servers = [store.group.cpu_seconds(metered_only=True), store.group.cpu_seconds()]
            return [*servers, children.ru_utime + children.ru_stime, machine.steal_seconds()]

        store.before_slice(row)
        leader_cpu_before = store.leader_cpu_seconds()
        before = counters()
        wire_bytes_before = store.wire_bytes()
        local_before, remote_before = store.replica_read_bytes()
        summary, numbers = store.run_slice(row, self.slice_seconds, seed)
        ended = time.monotonic()
        is_settled = store.settle(SETTLE_AFTER_SLICE_SECONDS_MAX)
        settle_seconds = time.monotonic() - ended
        cpu, all_cpu, wrk_cpu, steal = (now - then for then, now in zip(before, counters(), strict=True))
        leader_cpu = store.leader_cpu_seconds() - leader_cpu_before
        local, remote = store.replica_read_bytes() if row.method == "GET" else (local_before, remote_before)
        store.verify_sample(numbers, row.size_bytes)
        sent, machines = summary.sent_by_thread, len(store.endpoint.machines)
        return Slice(
            summary.requests,
            summary.seconds,
            summary.p99_us,
            cpu,
            all_cpu,
            wrk_cpu,
            steal,
            settle_seconds,
            is_settled,
            store.wire_bytes() - wire_bytes_before,
            [sum(sent[n::machines]) for n in range(machines)] if sent else [],
            local - local_before,
            remote - remote_before,
            summary.max_us,
            summary.latency_samples,
            leader_cpu,
        )


@contextmanager
def _blaming(label: str) -> Iterator[None]:
    try:
        yield
    except (BenchError, OSError) as error:
        raise BenchError(f"{label}: {error}") from error
