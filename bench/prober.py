"""Times one tenant's requests, one at a time. A failed request is a result, and does not end the run."""

import signal
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from typing import Literal

from . import contents
from .client import Endpoint
from .errors import BenchError
from .internet_results import Samples
from .rows import KIB, MIB, size_name
from .store import FIRST_WRITE

# Without a pause, the prober would itself be a heavy load.
PAUSE_SECONDS = 0.005


@dataclass(frozen=True)
class Operation:
    method: Literal["GET", "PUT"]
    size_bytes: int
    # The numbers of the files that a GET reads in turn.
    files: range = range(0)

    @property
    def title(self) -> str:
        return f"{size_name(self.size_bytes)} {self.method}"


OPERATIONS = (
    Operation("GET", 4 * KIB, range(32)),
    Operation("PUT", 4 * KIB),
    Operation("GET", 4 * MIB, range(32, 36)),
    Operation("PUT", 4 * MIB),
)


class Prober:
    def __init__(self, endpoint: Endpoint, pool: bytes, timeout_seconds: float) -> None:
        self.endpoint = endpoint
        self.pool = pool
        self.timeout_seconds = timeout_seconds
        self.next_write = FIRST_WRITE
        # For each size, the number of the last file whose PUT succeeded.
        self.last_written: dict[int, int] = {}

    def fill(self) -> None:
        for operation in OPERATIONS:
            for number in operation.files:
                body = contents.content(self.pool, number, operation.size_bytes)
                self.endpoint.send("PUT", contents.path(number), body)

    def run(self, seconds: float) -> dict[str, Samples]:
        """Interleaves the operations. Each has its own share of the time, which a stalled one cannot take."""
        samples = {operation.title: Samples() for operation in OPERATIONS}
        used_seconds = dict.fromkeys(OPERATIONS, 0.0)
        with closing(HTTPConnection(self.endpoint.address)) as connection:
            while min(used_seconds.values()) < seconds / len(OPERATIONS):
                operation = min(OPERATIONS, key=used_seconds.__getitem__)
                began = time.monotonic()
                self.probe(connection, operation, samples[operation.title])
                time.sleep(PAUSE_SECONDS)
                used_seconds[operation] += time.monotonic() - began
        return samples

    def probe(self, connection: HTTPConnection, operation: Operation, samples: Samples) -> None:
        """Adds one request to `samples`. Preparing, signing and verifying it are not timed."""
        is_read = operation.method == "GET"
        if is_read:
            number = operation.files[samples.count % len(operation.files)]
        else:
            number = self.next_write
            self.next_write += 1
        content = contents.content(self.pool, number, operation.size_bytes)
        target = self.endpoint.prefix + contents.path(number)
        headers = self.endpoint.headers(operation.method, target, None)
        try:
            with _deadline(self.timeout_seconds):
                began = time.monotonic()
                connection.request(operation.method, target, None if is_read else content, headers)
                response = connection.getresponse()
                answer = response.read()
                latency_us = round((time.monotonic() - began) * 1e6)
            failure = "" if response.status == 200 else f"status {response.status}"
        except TimeoutError:
            failure = "timeout"
        except OSError, HTTPException:
            failure = "connection lost"
        if failure:
            samples.failures[failure] = samples.failures.get(failure, 0) + 1
            # The next request reconnects.
            connection.close()
            return
        samples.latencies_us.append(latency_us)
        if not is_read:
            self.last_written[operation.size_bytes] = number
        elif answer != content:
            raise BenchError(f"the content of {target} differs from what was written")


@contextmanager
def _deadline(seconds: float) -> Iterator[None]:
    """Raises TimeoutError in the main thread. A socket's timeout would never end a response that trickles."""

    def expire(*_: object) -> None:
        raise TimeoutError

    previous = signal.signal(signal.SIGALRM, expire)
    signal.setitimer(signal.ITIMER_REAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous)
