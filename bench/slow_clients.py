"""Many slow HTTP transfers, paced by one thread in a process of their own."""

import multiprocessing
import os
import signal
import socket
import struct
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from multiprocessing.connection import Connection

from .errors import BenchError
from .internet_results import DROPPED, Report, Transfers
from .machine import available_memory_share, tcp_memory_share
from .rows import KIB, MIB

# Loopback's own segments of 64 KiB and its buffers of several MiB would hide a slow client from the server.
SEGMENT_BYTES = 1460
SEND_BUFFER_BYTES = 64 * KIB
# A download's buffer holds this much of its rate. With a larger one, Linux grows the servers' send buffers
# until a thousand of them exhaust its TCP memory, and it then drops the prober's packets too.
RECEIVE_BUFFER_SECONDS = 0.16
# Linux doubles the requested buffer size, so an upload never sends more than this at once.
PIECE_BYTES_MAX = 2 * SEND_BUFFER_BYTES
# Each client moves one piece in a round. The clients are spread over its steps, so that the load has no bursts.
ROUND_SECONDS = 0.1
STEPS_PER_ROUND = 20
# The clients connect evenly over this time, so that no server's listen queue overflows.
CONNECT_SECONDS = 2
# After the head starts, a server has this long to work off what it has received.
DRAIN_SECONDS = 2
# The clients stop before a server that buffers without a limit exhausts the machine's memory.
AVAILABLE_MEMORY_SHARE_MIN = 0.15
REPLY_SECONDS_MAX = 30
POOL_BYTES = 16 * MIB
STATUS_LINE_BYTES = len(b"HTTP/1.1 200")


@dataclass(frozen=True)
class Request:
    # The request line and the headers.
    head: bytes
    is_upload: bool = False
    # An upload sends this much at full speed, which saves the minutes that a slow client needs to get there.
    head_start_bytes: int = 0


@dataclass(frozen=True)
class Job:
    address: str
    requests: list[Request]
    rate_bytes_per_s: int
    # Head starts that are unfinished after this time are abandoned.
    ramp_seconds_max: float
    # The clients stop after this time, even if they are not asked to.
    seconds_max: float


class Client:
    """One transfer on a non-blocking socket. It is never retried, and it is too long to finish."""

    def __init__(self, request: Request, number: int, connection: socket.socket, pool: memoryview) -> None:
        self.request = request
        self.number = number
        self.connection = connection
        self.pool = pool
        self.unsent_head = request.head
        self.head_start_bytes = request.head_start_bytes
        self.status_line = b""
        self.moved_bytes = 0
        self.start_bytes = 0
        self.owed_bytes = 0
        self.ending = ""

    @property
    def is_starting(self) -> bool:
        return not self.ending and self.moved_bytes < self.head_start_bytes

    def advance(self, due_bytes: int) -> None:
        """Moves one round's bytes. Like a slow link, a client cannot make up later for a server's delay."""
        if self.ending or due_bytes == 0:
            return
        try:
            if self.unsent_head:
                self.unsent_head = self.unsent_head[self.connection.send(self.unsent_head) :]
            elif self.request.is_upload:
                self._upload(due_bytes)
            else:
                self._download(due_bytes)
        except BlockingIOError:
            pass
        except OSError:
            self._end(DROPPED)

    def _download(self, due_bytes: int) -> None:
        if len(self.status_line) < STATUS_LINE_BYTES:
            self._read_status()
            return
        wanted_bytes = min(due_bytes + self.owed_bytes, len(self.pool))
        # With MSG_TRUNC, Linux discards the data instead of copying it to the buffer.
        received = self.connection.recv_into(self.pool, wanted_bytes, socket.MSG_TRUNC)
        # A small window reopens late, so a read can be short through no fault of the server.
        self.owed_bytes = min(wanted_bytes - received, due_bytes)
        self.moved_bytes += received
        if received == 0:
            self._end(DROPPED)

    def _upload(self, due_bytes: int) -> None:
        try:
            self._read_status()
        except BlockingIOError:
            size_bytes = min(max(due_bytes, self.head_start_bytes - self.moved_bytes), PIECE_BYTES_MAX)
            start = (self.number * PIECE_BYTES_MAX + self.moved_bytes) % (len(self.pool) - PIECE_BYTES_MAX)
            # The stamp makes every piece unique, so that no store can deduplicate the uploads.
            struct.pack_into("<II", self.pool, start, self.number, self.moved_bytes)
            self.moved_bytes += self.connection.send(self.pool[start : start + size_bytes])

    def _read_status(self) -> None:
        received = self.connection.recv(STATUS_LINE_BYTES - len(self.status_line))
        self.status_line += received
        if not received:
            self._end(DROPPED)
        elif len(self.status_line) == STATUS_LINE_BYTES:
            status = self.status_line[-3:].decode(errors="replace")
            # Any response to an unfinished upload is a refusal.
            if self.request.is_upload or status != "200":
                self._end(status)

    def _end(self, ending: str) -> None:
        self.ending = ending
        self.connection.close()


def summarize(clients: Sequence[Client], seconds: float) -> Transfers:
    connected = [client for client in clients if not client.ending]
    return Transfers(
        endings=dict(Counter(client.ending for client in clients if client.ending)),
        start_bytes=[client.start_bytes for client in connected],
        rates_bytes_per_s=[round((each.moved_bytes - each.start_bytes) / seconds) for each in connected],
    )


def _connect(job: Job) -> socket.socket:
    """Does not wait for the connection. A failure appears when the client sends its request."""
    host, _, port = job.address.rpartition(":")
    connection = socket.socket()
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_BYTES)
    connection.setsockopt(
        socket.SOL_SOCKET, socket.SO_RCVBUF, round(job.rate_bytes_per_s * RECEIVE_BUFFER_SECONDS)
    )
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES)
    connection.setblocking(False)
    connection.connect_ex((host, int(port)))
    return connection


class _Pacer:
    def __init__(self, job: Job) -> None:
        self.job = job
        self.pool = memoryview(bytearray(os.urandom(POOL_BYTES)))
        self.clients: list[Client] = []
        self.started = time.monotonic()
        self.stepped = [self.started] * STEPS_PER_ROUND

    def ramp_up(self) -> None:
        while len(self.clients) < len(self.job.requests):
            self._run_round()
        deadline = self.started + self.job.ramp_seconds_max
        while time.monotonic() < deadline and any(client.is_starting for client in self.clients):
            self._run_round()
        for client in self.clients:
            client.head_start_bytes = 0
        deadline = time.monotonic() + DRAIN_SECONDS
        while time.monotonic() < deadline:
            self._run_round()

    def measure_until_asked(self, pipe: Connection) -> Report:
        for client in self.clients:
            client.start_bytes = client.moved_bytes
        began, cpu_before = time.monotonic(), time.process_time()
        tcp_share = tcp_memory_share()
        self._run_round()
        while not pipe.poll():
            self._run_round()
            tcp_share = max(tcp_share, tcp_memory_share())
        seconds = time.monotonic() - began
        return Report(
            downloads=summarize([each for each in self.clients if not each.request.is_upload], seconds),
            uploads=summarize([each for each in self.clients if each.request.is_upload], seconds),
            cpu_share=(time.process_time() - cpu_before) / seconds,
            tcp_memory_share=tcp_share,
        )

    def _run_round(self) -> None:
        began = time.monotonic()
        if began - self.started > self.job.seconds_max:
            raise BenchError(f"they were not stopped within {self.job.seconds_max:.0f} s")
        if available_memory_share() < AVAILABLE_MEMORY_SHARE_MIN:
            raise BenchError("the machine is running out of memory; use fewer clients with --scale")
        for step in range(STEPS_PER_ROUND):
            now = time.monotonic()
            self._connect_due(now)
            due_bytes = round(self.job.rate_bytes_per_s * (now - self.stepped[step]))
            self.stepped[step] = now
            for client in self.clients[step::STEPS_PER_ROUND]:
                client.advance(due_bytes)
            time.sleep(max(0, began + (step + 1) * ROUND_SECONDS / STEPS_PER_ROUND - time.monotonic()))

    def _connect_due(self, now: float) -> None:
        requests = self.job.requests
        due = round(len(requests) * min(1, (now - self.started) / CONNECT_SECONDS))
        for number in range(len(self.clients), due):
            self.clients.append(Client(requests[number], number, _connect(self.job), self.pool))


def _run(job: Job, pipe: Connection) -> None:
    """The child process. It sends None after the ramp, and then its report. An error replaces either."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    pacer = _Pacer(job)
    try:
        pacer.ramp_up()
        pipe.send(None)
        pipe.send(pacer.measure_until_asked(pipe))
    except (BenchError, OSError) as error:
        pipe.send(str(error))


class SlowClients:
    """Starts the clients' process. Closing it closes all of their connections."""

    def __init__(self, job: Job) -> None:
        self.job = job
        context = multiprocessing.get_context("spawn")
        self.pipe, child_pipe = context.Pipe()
        self.process = context.Process(target=_run, args=(job, child_pipe), daemon=True)
        self.process.start()
        child_pipe.close()

    def wait_until_steady(self) -> None:
        self._receive(self.job.ramp_seconds_max + REPLY_SECONDS_MAX)

    def finish(self) -> Report:
        """The report covers the time since `wait_until_steady` returned."""
        # A process that has failed has left its error in the pipe.
        if not self.pipe.poll():
            self.pipe.send(None)
        report = self._receive(REPLY_SECONDS_MAX)
        assert isinstance(report, Report)
        return report

    def close(self) -> None:
        self.process.kill()
        self.process.join()
        self.pipe.close()

    def _receive(self, seconds_max: float) -> object:
        if not self.pipe.poll(seconds_max):
            raise BenchError(f"the slow clients' process did not reply within {seconds_max:.0f} s")
        try:
            message: object = self.pipe.recv()
        except EOFError as error:
            raise BenchError("the slow clients' process exited without a report") from error
        if isinstance(message, str):
            raise BenchError(f"the slow clients stopped: {message}")
        return message
