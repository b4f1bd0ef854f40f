"""Writes of one file: a single PUT, or numbered chunks that are sent in parallel."""

import mimetypes
import os
import re
import time
from collections import deque
from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from hashlib import sha256
from pathlib import Path
from typing import Any, Self, cast

from . import errors
from ._config import LocalPath
from ._download import METADATA_PREFIX
from ._http import Fields, Transport, encode_path, file_route
from ._manifest import CHUNK_BYTES, CHUNKS_IN_FLIGHT, Chunk, etag_of
from ._threads import submit
from .models import Entry

HEADER_NAME = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
DAY_S = 24 * 60 * 60
# An idle upload holds quota until it expires. That of a killed stream can never be resumed.
STREAM_TTL_S = DAY_S
RESUMABLE_TTL_S = 7 * DAY_S
# No data has this hash, so an upload that states it can never be completed as a file.
UNMATCHABLE_SHA256 = "0" * 64


@contextmanager
def creating(path: str, overwrite: bool) -> Iterator[dict[str, str]]:
    """Yields the header that enforces `overwrite`, and translates its failure."""
    try:
        yield {} if overwrite else {"If-None-Match": "*"}
    except errors.PreconditionFailed as error:
        if overwrite:
            raise
        raise _already_exists(path, error) from None


def _already_exists(path: str, error: errors.ApiError) -> errors.ApiError:
    return error.from_code("already_exists", f"{path} already exists", 412, error.request_id)


class Destination:
    """The path of a write, with its attributes and preconditions."""

    def __init__(
        self,
        http: Transport,
        path: str,
        *,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        overwrite: bool = True,
        if_match: str | None = None,
    ) -> None:
        guessed, compression = mimetypes.guess_type("/" + encode_path(path))
        if not path or path.endswith("/"):
            raise errors.InvalidPath(f"{path!r} names a directory; add the file's name")
        for name, value in (metadata or {}).items():
            if not HEADER_NAME.fullmatch(name) or not isinstance(value, str) or re.search("[\0\r\n]", value):
                raise errors.InvalidArgument(
                    f"the metadata {name!r} needs a valid HTTP header name and one line of text"
                )
        self.http = http
        self.path = path
        self.content_type = content_type or (None if compression else guessed)
        self.metadata = dict(metadata or {})
        self.overwrite = overwrite
        self.if_match = if_match

    @property
    def fields(self) -> dict[str, Any]:
        return {"path": self.path, "content_type": self.content_type, "metadata": self.metadata}

    def explain(self, error: errors.ApiError) -> errors.ApiError:
        """Translates a refusal as `creating` does."""
        is_taken = isinstance(error, errors.PreconditionFailed) and not self.overwrite
        return _already_exists(self.path, error) if is_taken else error

    def call(
        self, method: str, route: str, body: Any, headers: Fields | None = None, extra_time_s: float = 0
    ) -> Any:
        """Sends a request with the preconditions."""
        with creating(self.path, self.overwrite) as condition:
            headers = {**(headers or {}), **condition, "If-Match": self.if_match}
            return self.http.call(method, route, body, headers=headers, extra_time_s=extra_time_s)

    def put(self, data: bytes, idempotency_key: str | None = None) -> Entry:
        headers = {
            **{METADATA_PREFIX + name: value for name, value in self.metadata.items()},
            "X-Haystore-Sha256": sha256(data).hexdigest(),
            "Content-Type": self.content_type,
            "Idempotency-Key": idempotency_key,
        }
        return cast(Entry, self.call("PUT", file_route(self.path), data, headers))


class Upload:
    """Takes a file's data in order. Nothing is visible before `commit`, and `close` without it aborts."""

    def __init__(self, to: Destination) -> None:
        self._http = to.http
        self._to = to
        self.id: str | None = None
        # The local file that remembers the id of a resumable upload.
        self._record: Path | None = None
        self._received: dict[int, str] = {}
        self._buffer = bytearray()
        self._sent: list[Chunk] = []
        self._pending: deque[Future[Chunk]] = deque()
        self._threads = ThreadPoolExecutor(CHUNKS_IN_FLIGHT)
        self._pid = os.getpid()
        self._is_closed = False

    @property
    def is_inherited(self) -> bool:
        """Whether this is a forked child's copy, which must neither complete nor abort its parent's upload."""
        return self._pid != os.getpid()

    @property
    def resumed_bytes(self) -> int:
        """The size of the finished chunks that an interrupted call had already sent."""
        return sum(chunk.size for number, chunk in enumerate(self._sent) if self._is_received(number, chunk))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if error_type is errors.FileChanged:
            self.forget()
        self.close()

    def write(self, data: bytes | bytearray | memoryview) -> None:
        rest = memoryview(data).cast("B")
        while rest:
            if len(self._buffer) == CHUNK_BYTES:
                self._submit()
            free = CHUNK_BYTES - len(self._buffer)
            self._buffer += rest[:free]
            rest = rest[free:]

    def finish_chunks(self) -> list[Chunk]:
        """Sends the last chunk, and waits for all."""
        self._submit()
        while self._pending:
            self._sent.append(self._pending.popleft().result())
        return self._sent

    def commit(self) -> Entry:
        if self._is_closed or self.is_inherited:
            raise ValueError(f"the upload of {self._to.path} has ended in this process; write the file again")
        if self.id is None:
            return self._to.put(bytes(self._buffer))
        chunks = self.finish_chunks()
        route, query = f"upload/{self.id}/complete", {"etag": etag_of(chunks).strip('"')}
        try:
            with creating(self._to.path, self._to.overwrite):
                # The server may read the data again, for which each chunk is allowed a second.
                entry: Entry = self._http.call("POST", route, query=query, extra_time_s=len(chunks))
        except errors.AlreadyExists, errors.PreconditionFailed, errors.UploadIncomplete:
            self.forget()  # Resuming would fail in the same way.
            raise
        self.id = None
        self.forget()
        return entry

    def close(self) -> None:
        if self.is_inherited:
            return
        self._is_closed = True
        self._threads.shutdown()
        self._buffer.clear()
        if self.id and not self._record:
            # One attempt is enough, because the upload also expires.
            with suppress(errors.HaystoreError), self._http.open("DELETE", f"upload/{self.id}"):
                self.id = None

    def _begin(self, **fields: Any) -> str:
        begun = self._to.call("POST", "upload/init", self._to.fields | fields | {"chunk_size": CHUNK_BYTES})
        return str(begun["upload_id"])

    def resume(self, local_path: LocalPath, size: int, *, is_delta: bool = False) -> None:
        """Continues or starts the upload of a local file, or with `is_delta` that of its changed bytes."""
        # The server's list of uploads shows neither attributes nor preconditions, and includes those that
        # other machines are still sending. A local record identifies exactly this call.
        options = (self._to.content_type, self._to.metadata, self._to.overwrite, self._to.if_match)
        call = (self._http.target.servers, os.path.abspath(local_path), self._to.path, options)
        records = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "hay/uploads")
        record = records / sha256(ascii(call).encode()).hexdigest()
        if is_delta:
            record = record.with_suffix(".delta")
        if os.path.exists(record) and (earlier := record.read_text()):
            with suppress(errors.NotFound):
                state = self._http.call("GET", f"upload/{earlier}")
                if not state["complete"] and state["total_size"] == size:
                    chunks = self._http.items(f"upload/{earlier}/chunks", "chunks")
                    self._received = {chunk["number"]: chunk["sha256"] for chunk in chunks}
                    self.id = earlier
                elif not state["complete"]:
                    self._http.call("DELETE", f"upload/{earlier}")
        digest = UNMATCHABLE_SHA256 if is_delta else None
        self.id = self.id or self._begin(total_size=size, sha256=digest, ttl=RESUMABLE_TTL_S)
        # Without a writable cache, the upload works but cannot be resumed.
        with suppress(OSError):
            records.mkdir(mode=0o700, parents=True, exist_ok=True)
            record.write_text(self.id)
            self._record = record
            for other in records.iterdir():
                if other.stat().st_mtime < time.time() - 2 * RESUMABLE_TTL_S:
                    other.unlink()

    def forget(self) -> None:
        """Gives up resuming, so that `close` aborts the upload."""
        if self._record:
            self._record.unlink(missing_ok=True)
            self._record = None

    def _submit(self) -> None:
        self.id = self.id or self._begin(ttl=STREAM_TTL_S)
        if len(self._pending) == CHUNKS_IN_FLIGHT:
            self._sent.append(self._pending.popleft().result())
        number = len(self._sent) + len(self._pending)
        self._pending.append(submit(self._threads, self._send, number, bytes(self._buffer)))
        self._buffer.clear()

    def _is_received(self, number: int, chunk: Chunk) -> bool:
        return self._received.get(number) == chunk.digest.hex()

    def _send(self, number: int, data: bytes) -> Chunk:
        chunk = Chunk.of(data)
        if not self._is_received(number, chunk):
            headers = {"X-Haystore-Sha256": chunk.digest.hex()}
            # The same call in another process may have completed the upload. `commit` compares the data.
            with suppress(errors.UploadConflict):
                self._http.call("PUT", f"upload/{self.id}/chunk/{number}", data, headers=headers)
        return chunk
