"""A client for requests whose responses have no body. wrk cannot send HEAD, because it waits for a body.

It shares the cores with the servers, so it takes encoded requests and parses only the status.
"""

import select
import socket
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass

from .client import TIMEOUT_SECONDS, Endpoint
from .errors import BenchError
from .wrk import Summary

RECEIVE_BYTES = 4096


@dataclass
class _Client:
    # One for each machine.
    connections: list[socket.socket]
    sent_at: float = 0
    received: bytes = b""


def encode(machine: Endpoint, method: str, path: str) -> bytes:
    target = machine.prefix + path
    headers = "".join(f"{name}: {value}\r\n" for name, value in machine.headers(method, target, None).items())
    return f"{method} {target} HTTP/1.1\r\n{headers}\r\n".encode()


def is_complete(response: bytes, status: int) -> bool:
    """Whether all headers have arrived. They must then have `status`, and nothing may follow them."""
    _, end, rest = response.partition(b"\r\n\r\n")
    if end and (rest or not response.startswith(b"HTTP/1.1 %d " % status)):
        raise BenchError(f"expected status {status} without a body, but received {response[:600]!r}")
    return bool(end)


def run(
    endpoint: Endpoint, clients: int, seconds: int, next_request: Callable[[int], bytes | None], status: int
) -> Summary:
    """Sends to the machines in turn, until the time is up or `next_request` has none for a machine's number."""
    machines = endpoint.machines
    sent = 0
    latencies: list[float] = []
    owners: dict[int, tuple[_Client, socket.socket]] = {}

    def send(client: _Client) -> None:
        nonlocal sent
        machine = sent % len(machines)
        client.sent_at = time.monotonic()
        client.received = b""
        if client.sent_at < started + seconds and (request := next_request(machine)):
            client.connections[machine].sendall(request)
            sent += 1

    with ExitStack() as stack:
        poll = stack.enter_context(select.epoll())
        everyone = [
            _Client([stack.enter_context(_connect(machine)) for machine in machines]) for _ in range(clients)
        ]
        for client in everyone:
            for connection in client.connections:
                poll.register(connection, select.EPOLLIN)
                owners[connection.fileno()] = client, connection
        started = time.monotonic()
        for client in everyone:
            send(client)
        while len(latencies) < sent:
            if not (events := poll.poll(TIMEOUT_SECONDS)):
                raise BenchError(f"no response arrived within {TIMEOUT_SECONDS} s")
            for descriptor, _ in events:
                client, connection = owners[descriptor]
                if not (data := connection.recv(RECEIVE_BYTES)):
                    raise BenchError("a server closed its connection")
                client.received += data
                if is_complete(client.received, status):
                    latencies.append(time.monotonic() - client.sent_at)
                    send(client)
        return Summary.of(latencies, time.monotonic() - started)


def _connect(machine: Endpoint) -> socket.socket:
    host, _, port = machine.address.partition(":")
    return socket.create_connection((host, int(port)))
