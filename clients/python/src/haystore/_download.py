"""Reads of one file: its attributes, a range, or all of its data with verification."""

import os
import secrets
import shutil
from collections import deque
from collections.abc import Container, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from email.utils import parsedate_to_datetime
from hashlib import sha256
from pathlib import Path
from threading import Lock
from typing import BinaryIO, NamedTuple
from urllib.parse import unquote
from zlib import crc32

from urllib3 import BaseHTTPResponse

from . import errors
from ._config import LocalPath
from ._http import Transport, encode_path, file_route, header, is_transient
from ._local import LocalFile
from ._manifest import CHUNK_BYTES, CHUNKS_IN_FLIGHT, Chunk, etag_of
from ._matcher import ANCHOR_BYTES, ANCHORS_PER_FETCH, Match, Matcher
from ._threads import submit
from .models import Stat

METADATA_PREFIX = "x-haystore-meta-"
# The smallest hole of common file systems.
ZERO_BLOCK = bytes(4096)


class ChunkList(NamedTuple):
    """One version of a stored file. `is_reusable` says whether it can be the base of an upload."""

    path: str
    etag: str
    chunks: list[Chunk]
    is_reusable: bool
    wants_md5: bool


class Piece(NamedTuple):
    data: bytes
    is_reused: bool = False


def stat(http: Transport, path: str) -> Stat:
    def attempt() -> BaseHTTPResponse:
        with http.open("HEAD", file_route(path)) as response:
            response.read()
            return response

    try:
        response = http.retry(attempt)
    except errors.ProxyError:
        raise
    except errors.ApiError as error:
        if error.status == 404:
            raise error.from_code("not_found", _explain_missing(http, path), 404, error.request_id) from None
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


def _explain_missing(http: Transport, path: str) -> str:
    """The server's message, which HEAD lacks, names an entry that differs only in its Unicode form."""
    if not path.isascii():
        try:
            http.call("GET", f"entries/{encode_path(path)}")
        except errors.NotFound as error:
            return str(error)
        except errors.ApiError:
            pass
    return f"{path} does not exist"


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
            yield from (piece.data for piece in _read_chunks(http, list_chunks(http, path, etag)))
    elif etag_of([Chunk.of(data)]) == etag:
        yield data
    else:
        raise corrupt(path)


def read_changed(http: Transport, path: str, base: LocalPath) -> Iterator[Piece]:
    """Like `read_verified`, but takes the chunks that the local file `base` has from there."""
    with ExitStack() as stack:
        file = None
        with suppress(OSError):
            if os.path.isfile(base) and os.path.getsize(base) >= CHUNK_BYTES:
                file = LocalFile(stack.enter_context(open(base, "rb")))
        if file is None:
            yield from map(Piece, read_verified(http, path))
            return
        with _pinned(path):
            yield from _read_chunks(http, list_chunks(http, path), file)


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
            self._unverified = deque(list_chunks(self._http, self._path, self._etag).chunks)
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
            for piece in pieces:
                _write_sparse(file, piece)
            file.truncate()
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


def _write_sparse(file: BinaryIO, data: bytes) -> None:
    """Seeks over blocks of zeros, so that they become holes. The caller sets the length of the file."""
    view, size = memoryview(data), len(ZERO_BLOCK)
    written = 0
    for start in range(-file.tell() % size, len(data), size):
        if data.startswith(ZERO_BLOCK, start):
            file.write(view[written:start])
            file.seek(size, os.SEEK_CUR)
            written = start + size
    file.write(view[written:])


def list_chunks(http: Transport, path: str, etag: str | None = None) -> ChunkList:
    """Returns the verified chunks of the version `etag`, by default the current one."""
    chunks: list[Chunk] = []
    for page in http.pages(f"chunks/{encode_path(path)}"):
        etag = etag or page["etag"]
        if page["etag"] != etag:
            raise errors.PreconditionFailed(path)
        chunks += (Chunk(bytes.fromhex(chunk["hash"]), chunk["size"]) for chunk in page["chunks"])
    if etag_of(chunks) != etag:
        raise corrupt(path)
    return ChunkList(path, page["etag"], chunks, page.get("reusable", False), page.get("wants_md5", False))


def find_chunks(http: Transport, stored: ChunkList, file: LocalFile) -> dict[int, Match]:
    """Returns where `file` has each chunk, by its number. The search ends if either side cannot be read."""

    def read_anchor(start: int) -> bytes:
        return read_range(http, stored.path, start, start + ANCHOR_BYTES, stored.etag)

    def read_anchors(starts: list[int]) -> list[bytes]:
        reads = [submit(threads, read_anchor, start) for start in starts]
        return [read.result() for read in reads]

    matcher = Matcher(stored.chunks, file.size, file.read_at, read_anchors)
    with suppress(OSError), ThreadPoolExecutor(ANCHORS_PER_FETCH) as threads:
        matcher.find()
    return matcher.matches


def _read_chunks(http: Transport, stored: ChunkList, base: LocalFile | None = None) -> Iterator[Piece]:
    matches = find_chunks(http, stored, base) if base else {}

    def fetch(start: int, end: int, numbers: slice) -> Piece:
        if base and (match := matches.get(numbers.start)):
            with suppress(OSError):
                data = base.read_at(match.offset, end - start)
                if len(data) == end - start and crc32(data) == match.checksum:
                    return Piece(data, is_reused=True)
        data = read_range(http, stored.path, start, end, stored.etag)
        rest = memoryview(data)
        for chunk in stored.chunks[numbers]:
            if Chunk.of(rest[: chunk.size]) != chunk:
                raise corrupt(stored.path)
            rest = rest[chunk.size :]
        return Piece(data[: end - start])

    with ThreadPoolExecutor(CHUNKS_IN_FLIGHT) as threads:
        pending: deque[Future[Piece]] = deque()
        for span in _spans(stored.chunks, matches):
            if len(pending) == CHUNKS_IN_FLIGHT:
                yield pending.popleft().result()
            pending.append(submit(threads, fetch, *span))
        while pending:
            yield pending.popleft().result()


def _spans(chunks: list[Chunk], reused: Container[int]) -> Iterator[tuple[int, int, slice]]:
    """Groups chunks into ranges, so that small chunks do not take a request each. A reused one stays alone."""
    first = start = end = 0
    for index, chunk in enumerate(chunks):
        if end > start and (end + chunk.size - start > CHUNK_BYTES or first in reused or index in reused):
            yield start, end, slice(first, index)
            first, start = index, end
        end += chunk.size
    if end > start:
        yield start, end, slice(first, None)
