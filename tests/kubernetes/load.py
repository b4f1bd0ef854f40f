"""A client load that writes and reads files, and remembers every acknowledged write."""

import http.client
import itertools
import random
import socket
import ssl
import threading
import time
import uuid
from dataclasses import dataclass, field
from typing import Self

# Every file starts with this, so that a packet capture can be searched for stored content.
MARKER = b"stored-content-7c1f94be03d2a658"
# Staged in the filers, one needle, a streamed chunk, and several chunks.
SIZE_WEIGHTS = {1 << 10: 60, 30 << 10: 25, 300 << 10: 14, 9 << 20: 1}
CONNECT_TIMEOUT_SECONDS = 3
RESPONSE_TIMEOUT_SECONDS = 60
PAUSE_SECONDS = 0.2
WORKERS = 4


@dataclass(frozen=True)
class Endpoint:
    """A gateway or its Service. With `tls`, the certificate must be valid for `name`."""

    ip: str
    token: str
    name: str = ""
    tls: ssl.SSLContext | None = None


@dataclass(frozen=True)
class File:
    name: str
    size: int

    def content(self) -> bytes:
        return MARKER + random.Random(self.name).randbytes(self.size - len(MARKER))


@dataclass(frozen=True)
class Request:
    worker: int
    started: float
    finished: float
    description: str
    error: str


@dataclass
class Ledger:
    """The acknowledged writes, and the reads that contradicted one."""

    files: list[File] = field(default_factory=list)
    violations: list[str] = field(default_factory=list)


class Client:
    """Sends each request once. The exception is a kept-alive connection that turns out closed, as in curl."""

    def __init__(self, endpoint: Endpoint, keep_alive: bool = True) -> None:
        self.endpoint = endpoint
        self.keep_alive = keep_alive
        self.connection: http.client.HTTPConnection | None = None

    def request(self, method: str, path: str, body: bytes | None = None) -> tuple[int, bytes]:
        is_reused = self.connection is not None and self.connection.sock is not None
        try:
            try:
                response = self._send(method, path, body, self.connection if is_reused else None)
            except (ConnectionError, ssl.SSLEOFError, ssl.SSLZeroReturnError):
                if not is_reused:
                    raise
                response = self._send(method, path, body, None)
            result = response.status, response.read()
        except BaseException:
            self.close()
            raise
        if not self.keep_alive:
            self.close()
        return result

    def close(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None

    def _send(
        self, method: str, path: str, body: bytes | None, connection: http.client.HTTPConnection | None
    ) -> http.client.HTTPResponse:
        if connection is None:
            self.close()
            self.connection = connection = http.client.HTTPConnection(self.endpoint.ip, 8080)
            connection.sock = socket.create_connection((self.endpoint.ip, 8080), CONNECT_TIMEOUT_SECONDS)
            connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.sock.settimeout(RESPONSE_TIMEOUT_SECONDS)
            if self.endpoint.tls:
                connection.sock = self.endpoint.tls.wrap_socket(connection.sock, server_hostname=self.endpoint.name)
        connection.request(method, f"/api/nfs/{path}", body, {"Authorization": f"Bearer {self.endpoint.token}"})
        return connection.getresponse()

    def write(self, file: File, ledger: Ledger) -> str:
        """Returns an error, or nothing if the write was acknowledged."""
        status, body = self.request("PUT", f"files/load/{file.name}", file.content())
        if status not in (200, 201):
            return f"{status} {body[:300]!r}"
        ledger.files.append(file)
        return ""

    def read(self, file: File, ledger: Ledger) -> str:
        """Returns an error, or nothing if the file is intact. An absent or different file is a violation."""
        status, body = self.request("GET", f"files/load/{file.name}")
        if status == 200 and body == file.content():
            return ""
        error = "wrong content" if status == 200 else f"{status} {body[:300]!r}"
        if status in (200, 404):
            ledger.violations.append(f"{file}: {error}")
        return error


class Load:
    """Runs while its `with` block does. Half of the workers open a connection for each request."""

    def __init__(self, endpoint: Endpoint, ledger: Ledger, writes: bool = True) -> None:
        self.requests: list[Request] = []
        self._endpoint, self._ledger, self._writes = endpoint, ledger, writes
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=self._work, args=(n,), daemon=True) for n in range(WORKERS)]
        self.started = self.stopped = time.monotonic()

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()
        self.stopped = time.monotonic()

    def failures(self, started_after: float = 0) -> list[Request]:
        return [request for request in self.requests if request.error and request.started > started_after]

    def longest_stall_seconds(self) -> float:
        """The longest time in which one worker had no successful request."""
        stalls = []
        for worker in range(WORKERS):
            own = [request for request in self.requests if request.worker == worker]
            times = [self.started, *(request.finished for request in own if not request.error)]
            times.append(own[-1].finished if own else self.stopped)
            stalls += [later - earlier for earlier, later in itertools.pairwise(times)]
        return max(stalls)

    def __str__(self) -> str:
        return (
            f"{len(self.requests)} requests, {len(self.failures())} failed, "
            f"longest stall {self.longest_stall_seconds():.1f} s"
        )

    def _work(self, worker: int) -> None:
        client = Client(self._endpoint, keep_alive=worker % 2 == 0)
        while not self._stop.wait(PAUSE_SECONDS):
            if self._writes and (not self._ledger.files or random.random() < 0.5):
                (size,) = random.choices(list(SIZE_WEIGHTS), list(SIZE_WEIGHTS.values()))
                action, file = client.write, File(uuid.uuid4().hex, size)
            else:
                action, file = client.read, random.choice(self._ledger.files)
            started = time.monotonic()
            try:
                error = action(file, self._ledger)
            except (OSError, http.client.HTTPException) as exception:
                error = repr(exception)
            description = f"{time.strftime('%X')} {action.__name__} {file}"
            self.requests.append(Request(worker, started, time.monotonic(), description, error))
        client.close()


def verify(endpoint: Endpoint, ledger: Ledger) -> None:
    """Reads back every acknowledged write."""
    client = Client(endpoint)
    errors = [f"{file}: {error}" for file in list(ledger.files) if (error := client.read(file, ledger))]
    client.close()
    assert ledger.files, "no write was acknowledged"
    assert not ledger.violations, f"acknowledged writes were lost: {ledger.violations[:10]}"
    assert not errors, f"{len(errors)} files cannot be read: {errors[:10]}"
