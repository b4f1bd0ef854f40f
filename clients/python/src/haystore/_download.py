"""Reads of one file: its attributes, a range, or all of its data with verification."""

import os
import secrets
import shutil
from collections import deque
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from email.utils import parsedate_to_datetime
from hashlib import sha256
from pathlib import Path
from threading import Lock
from urllib.parse import unquote

from urllib3 import BaseHTTPResponse

from . import errors
from ._config import LocalPath
from ._http import Transport, encode_path, file_route, header, is_transient
from ._manifest import CHUNK_BYTES, CHUNKS_IN_FLIGHT, Chunk, etag_of
from ._threads import submit
from .models import Stat

METADATA_PREFIX = "x-haystore-meta-"


def stat(http: Transport, path: str) -> Stat:
    def attempt() -> BaseHTTPResponse:
        with http.open("HEAD", file_route(path)) as response:
            response.read()
            return response

    try:
        response = http.retry(attempt)
    except errors.ApiError as error:
        if error.status == 404:
            raise error.from_code("not_found", f"{path} does not exist", 404, error.request_id) from None
        if not is_transient(error):
            # An error of HEAD has no body. The same error of GET has the code and the reason.
            read_range(http, path, 0, 1, None)
        raise
    is_file = header(response, "X-Haystore-Type") == "file"
    fields = {k.lower(): v.encode("latin-1").decode(errors="replace") for k, v in response.headers.items()}
    modified = fields.get("last-modified")
    return Stat(
        type="file" if is_file else "directory",
        size=int(header(response, "Content-Length")) if is_file else 0,
        etag=fields.get("etag"),
        modified=modified and parsedate_to_datetime(modified).strftime("%Y-%m-%dT%H:%M:%SZ"),
        content_type=fields.get("content-type"),
        metadata={
            k.removeprefix(METADATA_PREFIX): v for k, v in fields.items() if k.startswith(METADATA_PREFIX)
        },
        target=unquote(fields.get("x-haystore-link", "")) or None,
    )


def read_range(http: Transport, path: str, start: int, end: int | None, etag: str | None) -> bytes:
    headers = {"Range": f"bytes={start}-{'' if end is None else end - 1}", "If-Match": etag}

    def attempt() -> bytes:
        with http.open("GET", file_route(path), headers) as response:
            span, data = header(response, "Content-Range"), response.read()
        if not span.startswith(f"bytes {start}-{start + len(data) - 1}/"):
            raise errors.ConnectionFailed(f"{path}: received {len(data)} bytes for {span}; read it again")
        return data

    try:
        return http.retry(attempt)
    except errors.RangeNotSatisfiable:
        return b""


def read_verified(http: Transport, path: str, if_match: str | None = None) -> Iterator[bytes]:
    """Yields one version of a file. Each piece is verified before it is yielded."""

    def attempt() -> tuple[str, bytes | None]:
        with http.open("GET", file_route(path), {"If-Match": if_match}) as response:
            is_chunked = "X-Haystore-Chunks" in response.headers
            return header(response, "ETag"), None if is_chunked else response.read()

    etag, data = http.retry(attempt)
    if data is None:
        with _pinned(path):
            yield from _read_chunks(http, path, etag)
    elif etag_of([Chunk.of(data)]) == etag:
        yield data
    else:
        raise corrupt(path)


class RangeReader:
    """Reads ranges of one version. While they run on from its start, each chunk is verified at its end."""

    def __init__(self, http: Transport, path: str, etag: str, size: int) -> None:
        self._http, self._path, self._etag, self._size = http, path, etag, size
        self._unverified: deque[Chunk] = deque()
        self._hash = sha256()
        self._chunk_start = self._hashed_end = 0
        self._is_corrupt = False
        # Some of fsspec's caches read ahead in a thread.
        self._lock = Lock()

    def read(self, start: int, end: int) -> bytes:
        if start >= min(end, self._size):
            return b""
        with _pinned(self._path):
            if start == 0 and end >= self._size:
                return b"".join(read_verified(self._http, self._path, self._etag))
            data = read_range(self._http, self._path, start, end, self._etag)
            with self._lock:
                if start <= self._hashed_end:
                    self._verify(memoryview(data)[self._hashed_end - start :])
        if self._is_corrupt:
            raise corrupt(self._path)
        return data

    def _verify(self, data: memoryview) -> None:
        if self._hashed_end == 0:
            self._unverified = deque(_list_chunks(self._http, self._path, self._etag))
        while data and self._unverified:
            chunk_end = self._chunk_start + self._unverified[0].size
            part = data[: chunk_end - self._hashed_end]
            data = data[len(part) :]
            self._hash.update(part)
            self._hashed_end += len(part)
            if self._hashed_end == chunk_end:
                self._is_corrupt |= self._hash.digest() != self._unverified.popleft().digest
                self._hash, self._chunk_start = sha256(), chunk_end


@contextmanager
def _pinned(path: str) -> Iterator[None]:
    """Explains the failure of an `If-Match` that the client added by itself."""
    try:
        yield
    except errors.PreconditionFailed:
        raise errors.FileChanged(f"{path} was replaced while it was being read; read it again") from None


def corrupt(path: str) -> errors.CorruptDownload:
    return errors.CorruptDownload(
        f"{path}: the data does not match its hash; check the network and any proxy"
    )


def save(pieces: Iterable[bytes], local_path: LocalPath) -> None:
    """Replaces a local file atomically. A pipe or device is written to instead."""
    if os.path.exists(local_path) and not os.path.isfile(local_path):
        with open(local_path, "wb") as file:
            file.writelines(pieces)
        return
    target = Path(local_path).resolve()
    partial = target.with_name(f".{secrets.token_hex(8)}.hay-part")
    try:
        with partial.open("xb") as file:
            if target.exists():
                shutil.copymode(target, partial)
            file.writelines(pieces)
            # Otherwise a power failure could replace the old file with an incomplete one.
            file.flush()
            os.fsync(file.fileno())
        partial.replace(target)
    except OSError as error:
        if error.filename == str(partial):
            error.filename = os.fspath(local_path)
        raise
    finally:
        partial.unlink(missing_ok=True)


def _list_chunks(http: Transport, path: str, etag: str) -> list[Chunk]:
    chunks: list[Chunk] = []
    for page in http.pages(f"chunks/{encode_path(path)}"):
        if page["etag"] != etag:
            raise errors.PreconditionFailed(path)
        chunks += (Chunk(bytes.fromhex(chunk["hash"]), chunk["size"]) for chunk in page["chunks"])
    if etag_of(chunks) != etag:
        raise corrupt(path)
    return chunks


def _read_chunks(http: Transport, path: str, etag: str) -> Iterator[bytes]:
    def fetch(start: int, end: int, expected: list[Chunk]) -> bytes:
        data = read_range(http, path, start, end, etag)
        rest = memoryview(data)
        for chunk in expected:
            if Chunk.of(rest[: chunk.size]) != chunk:
                raise corrupt(path)
            rest = rest[chunk.size :]
        return data[: end - start]

    with ThreadPoolExecutor(CHUNKS_IN_FLIGHT) as threads:
        pending: deque[Future[bytes]] = deque()
        for span in _spans(_list_chunks(http, path, etag)):
            if len(pending) == CHUNKS_IN_FLIGHT:
                yield pending.popleft().result()
            pending.append(submit(threads, fetch, *span))
        while pending:
            yield pending.popleft().result()


def _spans(chunks: list[Chunk]) -> Iterator[tuple[int, int, list[Chunk]]]:
    """Groups chunks into ranges, so that a file with small chunks does not take a request for each."""
    first = start = end = 0
    for index, chunk in enumerate(chunks):
        if end > start and end + chunk.size - start > CHUNK_BYTES:
            yield start, end, chunks[first:index]
            first, start = index, end
        end += chunk.size
    yield start, end, chunks[first:]
