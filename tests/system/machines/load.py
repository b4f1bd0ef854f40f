"""Clients behind a load balancer, and the record of their requests.

Requests start at fixed intervals and are never repeated. A request that hangs does not delay the next one, so the
record shows when service resumes, whatever the clients' timeout is.
"""

import itertools
import random
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Self

import requests

from harness import MIB, Tenant

from .cluster import Cluster, Machine
from .workloads import FAILURES, Files, Registers

REQUEST_SECONDS_MAX = 30
PROBE_INTERVAL_SECONDS = 0.5
PROBE_SECONDS_MAX = 2
# More than can be in flight within the timeout.
THREADS_MAX = 1500


@dataclass(frozen=True)
class Kind:
    name: str
    send: Callable[[object], None]
    interval_seconds: float


@dataclass
class Request:
    start: float
    succeeded_at: float | None = None
    error: str | None = None


class Gateway:
    """A machine's gateway, as the balancer and the clients see it."""

    def __init__(self, machine: Machine, tenant: Tenant, kinds: Sequence[Kind]) -> None:
        timeouts = {"connect_timeout": REQUEST_SECONDS_MAX, "read_timeout": REQUEST_SECONDS_MAX}
        self.s3 = tenant.client(machine.s3_url, max_pool_connections=THREADS_MAX, **timeouts)
        self.requests: dict[str, list[Request]] = {kind.name: [] for kind in kinds}
        self.is_in_balancer = False
        self._is_excluded = False
        self._in_flight = 0
        self._changed = threading.Condition()
        self.failed_probe_times: list[float] = []
        self._probe_url = f"{machine.native_url}/readyz?for=traffic"

    def probe(self) -> None:
        try:
            self.is_in_balancer = requests.get(self._probe_url, timeout=PROBE_SECONDS_MAX).ok
        except requests.RequestException:
            self.is_in_balancer = False
        if not self.is_in_balancer:
            self.failed_probe_times.append(time.monotonic())

    def send(self, kind: Kind) -> None:
        with self._changed:
            if self._is_excluded:
                return
            self._in_flight += 1
        request = Request(time.monotonic())
        self.requests[kind.name].append(request)
        try:
            kind.send(self.s3)
            request.succeeded_at = time.monotonic()
        except FAILURES as error:
            request.error = (
                f"{kind.name} through {self.s3.meta.endpoint_url} at {time.strftime('%X')}: {error}"
            )
        finally:
            with self._changed:
                self._in_flight -= 1
                self._changed.notify_all()

    @contextmanager
    def excluded(self) -> Iterator[None]:
        """Takes the gateway out of the balancer, and waits for its requests, as before a planned restart."""
        with self._changed:
            self._is_excluded = True
            self._changed.wait_for(lambda: self._in_flight == 0)
        yield
        self._is_excluded = False

    def unserved_kinds(self, since: float, successes_in_a_row: int) -> list[str]:
        def is_served(sent: list[Request]) -> bool:
            results = [request.succeeded_at is not None for request in sent if request.start >= since]
            runs = (len(list(run)) for has_succeeded, run in itertools.groupby(results) if has_succeeded)
            return max(runs, default=0) >= successes_in_a_row

        return [name for name, sent in self.requests.items() if not is_served(sent)]

    def success_times(self, kind: str) -> list[float]:
        return [request.succeeded_at for request in self.requests[kind] if request.succeeded_at]


class Load:
    """Runs inside a `with`. Its end waits for the requests in flight, and fails if one has read wrong data."""

    def __init__(self, cluster: Cluster, *, waits_for_responses: bool = False) -> None:
        """With `waits_for_responses`, each gateway has at most one request of each kind in flight."""
        self._cluster = cluster
        self._waits_for_responses = waits_for_responses
        tenant = Tenant(cluster)
        bucket = tenant.new_bucket()
        small = Files(bucket, 4096)
        large = Files(bucket, MIB)
        registers = Registers(bucket)
        self._workloads = (small, large, registers)
        self.kinds = [
            Kind("small write", small.write, 0.4),
            Kind("small read", small.read, 0.4),
            Kind("large write", large.write, 1),
            Kind("large read", large.read, 1),
            Kind("conditional write", registers.write, 0.25),
            Kind("register read", registers.read, 0.25),
        ]
        self.gateways = {machine: Gateway(machine, tenant, self.kinds) for machine in cluster.machines}
        for machine in cluster.running:
            small.write(self.gateways[machine].s3)
            large.write(self.gateways[machine].s3)
        self._stopped = threading.Event()
        self._pool = ThreadPoolExecutor(THREADS_MAX)
        self._jobs: list[Future] = []

    def __enter__(self) -> Self:
        for gateway in self.gateways.values():
            self._submit(self._repeat, gateway.probe, PROBE_INTERVAL_SECONDS)
            for kind in self.kinds:
                self._submit(self._repeat, partial(self._dispatch, gateway, kind), kind.interval_seconds)
        return self

    def __exit__(self, *_) -> None:
        self._stopped.set()
        # A job that is still running may append one more.
        for job in self._jobs:
            job.exception()
        self._pool.shutdown()
        for job in self._jobs:
            job.result()

    def verify(self) -> int:
        """Reads everything back, and returns the number of writes and register operations checked."""
        clients = [self.gateways[machine].s3 for machine in self._cluster.running]
        return sum(workload.verify(clients) for workload in self._workloads)

    def errors(self) -> list[str]:
        lists = (sent for gateway in self.gateways.values() for sent in gateway.requests.values())
        return [request.error for sent in lists for request in sent if request.error]

    def _submit(self, function: Callable, *arguments) -> None:
        self._jobs.append(self._pool.submit(function, *arguments))

    def _repeat(self, action: Callable[[], None], interval_seconds: float) -> None:
        self._stopped.wait(random.uniform(0, interval_seconds))
        while not self._stopped.is_set():
            action()
            self._stopped.wait(interval_seconds)

    def _dispatch(self, gateway: Gateway, kind: Kind) -> None:
        if not gateway.is_in_balancer:
            return
        if self._waits_for_responses:
            gateway.send(kind)
        else:
            self._submit(gateway.send, kind)
