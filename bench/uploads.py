"""A client for S3 uploads, whole or in parts. Unlike wrk, it finishes every upload that it starts."""

import html
import itertools
import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from urllib.parse import quote

from . import contents
from .client import TIMEOUT_SECONDS, Endpoint, respond
from .errors import BenchError
from .rows import Row
from .wrk import Summary


def run(endpoint: Endpoint, row: Row, pool: bytes, first: int, seconds: int) -> Summary:
    """Writes consecutive files from the number `first`, to the machines in turn."""
    machines = endpoint.machines
    numbers = itertools.count(first)
    latencies: list[float] = []

    def client(body: bytearray) -> None:
        with ExitStack() as stack:
            connections = [
                stack.enter_context(closing(HTTPConnection(machine.address, timeout=TIMEOUT_SECONDS)))
                for machine in machines
            ]
            while time.monotonic() < started + seconds:
                number = next(numbers)
                turn = number % len(machines)
                contents.fill(body, pool, number)
                sent_at = time.monotonic()
                _upload(connections[turn], machines[turn], contents.path(number), memoryview(body), row.parts)
                latencies.append(time.monotonic() - sent_at)

    bodies = [bytearray(row.size_bytes) for _ in range(row.connections)]
    started = time.monotonic()
    with ThreadPoolExecutor(row.connections) as threads:
        list(threads.map(client, bodies))
    return Summary.of(latencies, time.monotonic() - started)


def upload_query(created: bytes) -> str:
    """The canonical query parameter that names the upload, from the response to its creation."""
    if match := re.search(r"<UploadId>([^<]+)<", created.decode()):
        return f"uploadId={quote(html.unescape(match[1]), safe='')}"
    raise BenchError(f"a new multipart upload has no id: {created[:300]!r}")


def completion(etags: list[str]) -> bytes:
    parts = "".join(
        f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"
        for number, etag in enumerate(etags, 1)
    )
    return f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()


def require_completed(answer: bytes) -> None:
    """S3 can report a failed completion with status 200."""
    if b"<CompleteMultipartUploadResult" not in answer:
        raise BenchError(f"a multipart upload was not completed: {answer[:300]!r}")


def _upload(connection: HTTPConnection, machine: Endpoint, path: str, body: memoryview, parts: int) -> None:
    def send(method: str, query: str, payload: bytes | memoryview) -> tuple[bytes, str]:
        target = machine.prefix + path + query
        headers = machine.headers(method, target, None)
        answer, response = respond(connection, method, target, payload, headers)
        return answer, response.getheader("ETag", "")

    if not parts:
        send("PUT", "", body)
        return
    created, _ = send("POST", "?uploads=", b"")
    upload = upload_query(created)
    etags = []
    for n in range(parts):
        part = body[len(body) * n // parts : len(body) * (n + 1) // parts]
        _, etag = send("PUT", f"?partNumber={n + 1}&{upload}", part)
        etags.append(etag)
    answer, _ = send("POST", f"?{upload}", completion(etags))
    require_completed(answer)
