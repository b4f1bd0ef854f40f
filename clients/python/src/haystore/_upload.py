"""Writes of one file: a single PUT, or numbered chunks that are sent in parallel."""

import mimetypes
import os
import re
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from hashlib import sha256
from pathlib import Path
from stat import S_ISREG
from typing import Any, Self, cast

from . import errors
from ._config import LocalPath
from ._download import METADATA_PREFIX
from ._http import Transport, encode_path, file_route
from ._manifest import CHUNK_BYTES, CHUNKS_IN_FLIGHT, Chunk, etag_of
from ._threads import submit
from .models import Entry

HEADER_NAME = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
DAY_S = 24 * 60 * 60
# An idle upload holds quota until it expires. That of a killed stream can never be resumed.
STREAM_TTL_S = DAY_S
RESUMABLE_TTL_S = 7 * DAY_S


@contextmanager
def creating(path: str, overwrite: bool) -> Iterator[dict[str, str]]:
    """Yields the header that enforces `overwrite`, and translates its failure."""
    try:
        yield {} if overwrite else {"If-None-Match": "*"}
    except errors.PreconditionFailed as error:
        if overwrite:
            raise
        raise error.from_code("already_exists", f"{path} already exists", 412, error.request_id) from None


class Upload:
    """Takes a file's data in order. Nothing is visible before `commit`, and `close` without it aborts."""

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
        self._http, self._path, self._overwrite, self._if_match = http, path, overwrite, if_match
        self._content_type = content_type or (None if compression else guessed)
        self._metadata = dict(metadata or {})
        self._id: str | None = None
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

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def write(self, data: bytes | bytearray | memoryview) -> None:
        rest = memoryview(data).cast("B")
        while rest:
            if len(self._buffer) == CHUNK_BYTES:
                self._submit()
            free = CHUNK_BYTES - len(self._buffer)
            self._buffer += rest[:free]
            rest = rest[free:]

    def write_file(self, local_path: LocalPath, progress: Callable[[int], object] | None) -> None:
        """Writes all of a local file, continuing an interrupted upload of it if there is one."""
        with open(local_path, "rb") as file:
            before = os.fstat(file.fileno())
            if before.st_size > CHUNK_BYTES:
                self._resume(local_path, before.st_size)
            while True:
                data, now = file.read(CHUNK_BYTES), os.fstat(file.fileno())
                has_changed = (now.st_size, now.st_mtime_ns) != (before.st_size, before.st_mtime_ns)
                if has_changed and S_ISREG(now.st_mode):
                    self._forget()
                    raise errors.FileChanged(f"{local_path} changed during its upload; upload it again")
                if not data:
                    return
                self.write(data)
                if progress:
                    progress(len(data))

    def commit(self) -> Entry:
        if self._is_closed or self.is_inherited:
            raise ValueError(f"the upload of {self._path} has ended in this process; write the file again")
        if self._id is None:
            headers = {METADATA_PREFIX + name: value for name, value in self._metadata.items()}
            headers["X-Haystore-Sha256"] = sha256(self._buffer).hexdigest()
            if self._content_type:
                headers["Content-Type"] = self._content_type
            return cast(Entry, self._conditional("PUT", file_route(self._path), bytes(self._buffer), headers))
        self._submit()
        chunks = self._sent + [future.result() for future in self._pending]
        route, query = f"upload/{self._id}/complete", {"etag": etag_of(chunks).strip('"')}
        try:
            with creating(self._path, self._overwrite):
                # The server may read the data again, for which each chunk is allowed a second.
                entry: Entry = self._http.call("POST", route, query=query, extra_time_s=len(chunks))
        except (errors.AlreadyExists, errors.PreconditionFailed, errors.UploadIncomplete):
            self._forget()  # Resuming would fail in the same way.
            raise
        self._id = None
        self._forget()
        return entry

    def close(self) -> None:
        if self.is_inherited:
            return
        self._is_closed = True
        self._threads.shutdown()
        self._buffer.clear()
        if self._id and not self._record:
            # One attempt is enough, because the upload also expires.
            with suppress(errors.HaystoreError), self._http.open("DELETE", f"upload/{self._id}"):
                self._id = None

    def _conditional(self, method: str, route: str, body: Any, headers: Mapping[str, str]) -> Any:
        with creating(self._path, self._overwrite) as condition:
            fields = {**headers, **condition, "If-Match": self._if_match}
            return self._http.call(method, route, body, headers=fields)

    def _begin(self, **fields: Any) -> str:
        fields.update(path=self._path, content_type=self._content_type, metadata=self._metadata)
        begun = self._conditional("POST", "upload/init", fields | {"chunk_size": CHUNK_BYTES}, {})
        return str(begun["upload_id"])

    def _resume(self, local_path: LocalPath, size: int) -> None:
        # The server's list of uploads shows neither attributes nor preconditions, and includes those that
        # other machines are still sending. A local record identifies exactly this call.
        options = (self._content_type, self._metadata, self._overwrite, self._if_match)
        call = (self._http.target.servers, os.path.abspath(local_path), self._path, options)
        records = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "hay/uploads")
        record = records / sha256(ascii(call).encode()).hexdigest()
        if os.path.exists(record) and (earlier := record.read_text()):
            with suppress(errors.NotFound):
                state = self._http.call("GET", f"upload/{earlier}")
                if not state["complete"] and state["total_size"] == size:
                    chunks = self._http.items(f"upload/{earlier}/chunks", "chunks")
                    self._received = {chunk["number"]: chunk["sha256"] for chunk in chunks}
                    self._id = earlier
                elif not state["complete"]:
                    self._http.call("DELETE", f"upload/{earlier}")
        self._id = self._id or self._begin(total_size=size, ttl=RESUMABLE_TTL_S)
        # Without a writable cache, the upload works but cannot be resumed.
        with suppress(OSError):
            records.mkdir(mode=0o700, parents=True, exist_ok=True)
            record.write_text(self._id)
            self._record = record
            for other in records.iterdir():
                if other.stat().st_mtime < time.time() - 2 * RESUMABLE_TTL_S:
                    other.unlink()

    def _forget(self) -> None:
        if self._record:
            self._record.unlink(missing_ok=True)
            self._record = None

    def _submit(self) -> None:
        self._id = self._id or self._begin(ttl=STREAM_TTL_S)
        if len(self._pending) == CHUNKS_IN_FLIGHT:
            self._sent.append(self._pending.popleft().result())
        number = len(self._sent) + len(self._pending)
        self._pending.append(submit(self._threads, self._send, number, bytes(self._buffer)))
        self._buffer.clear()

    def _send(self, number: int, data: bytes) -> Chunk:
        chunk = Chunk.of(data)
        if self._received.get(number) != chunk.digest.hex():
            headers = {"X-Haystore-Sha256": chunk.digest.hex()}
            # The same call in another process may have completed the upload. `commit` compares the data.
            with suppress(errors.UploadConflict):
                self._http.call("PUT", f"upload/{self._id}/chunk/{number}", data, headers=headers)
        return chunk
