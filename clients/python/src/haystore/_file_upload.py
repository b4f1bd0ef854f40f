"""Uploads a local file. Chunks that a stored file, the *base*, has are not sent (docs/design/contents.md)."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from hashlib import md5

from . import errors
from ._download import ChunkList, find_chunks, list_chunks
from ._http import encode_path, is_transient, log
from ._local import LocalFile
from ._manifest import CHUNK_BYTES, Chunk, etag_of
from ._plan import Extent, plan, upload_order
from ._upload import Destination, Upload
from .models import Entry

# A file is sent whole unless its base saves this much, because its chunks then follow the directory's policy.
REUSE_PERCENT_MIN = 10


class FileUpload:
    def __init__(self, file: LocalFile, to: Destination, progress: Callable[[int], object] | None) -> None:
        self._file = file
        self._to = to
        self._progress = progress
        self._reported_bytes = 0
        # The part of the stored file that this call has sent.
        self.sent_bytes = 0

    def run(self, base_path: str | None) -> Entry:
        if base_path is not None and self._file.size > CHUNK_BYTES:
            planned = self._plan(base_path)
            if planned and (entry := self._send_delta(*planned)):
                return entry
        return self._send_whole()

    def _send_whole(self) -> Entry:
        with Upload(self._to) as upload:
            if self._file.size > CHUNK_BYTES:
                upload.resume(self._file.path, self._file.size)
            done_bytes = 0
            for data in self._file.pieces():
                upload.write(data)
                done_bytes += len(data)
                self._report(done_bytes)
            entry = upload.commit()
        self.sent_bytes = done_bytes - upload.resumed_bytes
        return entry

    @contextmanager
    def _tolerating_refusal(self) -> Iterator[None]:
        """Leaves the block if the base is unusable, or the quota has no space."""
        try:
            yield
        except (errors.ApiError, errors.CorruptDownload) as error:
            # After an outage, the upload can be resumed, and the file may even have been published.
            if is_transient(error):
                raise
            log.debug("sending all of %s: %s", self._to.path, error)

    def _plan(self, base_path: str) -> tuple[ChunkList, list[Extent]] | None:
        """Returns None if the base is missing, unreadable or of little use."""
        with self._tolerating_refusal():
            base = list_chunks(self._to.http, base_path)
            if not base.is_reusable:
                return None
            extents = plan(base.chunks, find_chunks(self._to.http, base, self._file), self._file.size)
            reused_bytes = sum(extent.length for extent in extents if extent.source == "base")
            # Only sending its data heals a lost file.
            if reused_bytes * 100 >= self._file.size * REUSE_PERCENT_MIN and not self._is_lost(base_path):
                return base, extents
        return None

    def _is_lost(self, path: str) -> bool:
        # The address of a snapshot cannot be asked about, and the server refuses its lost chunks.
        with suppress(errors.NotFound, errors.Forbidden, errors.PreconditionFailed, errors.InvalidPath):
            files = self._to.http.items(f"lost/{encode_path(path)}", "files", doubtful=True)
            return any(file.get("version") is None for file in files)
        return False

    def _send_delta(self, base: ChunkList, extents: list[Extent]) -> Entry | None:
        """Returns None if the file must be sent whole, which also reports a failed precondition."""
        entry = None
        with Upload(self._to) as upload:
            with self._tolerating_refusal():
                self._send_changes(upload, upload_order(extents))
                entry = self._publish(base, extents, upload.id)
            upload.forget()
        return entry

    def _send_changes(self, upload: Upload, changes: list[Extent]) -> None:
        """Also fills in the chunks of `changes`."""
        changed_bytes = sum(extent.length for extent in changes)
        done_bytes = self._file.size - changed_bytes
        self._report(done_bytes)
        if not changes:
            return
        upload.resume(self._file.path, changed_bytes, is_delta=True)
        for extent in changes:
            for start in range(extent.start, extent.end, CHUNK_BYTES):
                data = self._file.read_at(start, min(CHUNK_BYTES, extent.length))
                self._file.check_unchanged()
                upload.write(data)
                if extent.length < CHUNK_BYTES:
                    extent.chunks = [Chunk.of(data)]
                done_bytes += len(data)
                self._report(done_bytes)
        sent = upload.finish_chunks()
        for extent in changes:
            first = extent.offset // CHUNK_BYTES
            extent.chunks += sent[first : first + extent.length // CHUNK_BYTES]
        self.sent_bytes = changed_bytes - upload.resumed_bytes

    def _publish(self, base: ChunkList, extents: list[Extent], upload_id: str | None) -> Entry:
        chunks = [chunk for extent in extents for chunk in extent.chunks]
        body = self._to.fields | {
            "base": base.path,
            "base_etag": base.etag,
            "upload": upload_id,
            "parts": [{"source": e.source, "offset": e.offset, "length": e.length} for e in extents],
            "etag": etag_of(chunks),
            "md5": self._md5() if base.wants_md5 else None,
        }
        self._file.check_unchanged()
        # The server may copy the data, for which each chunk is allowed a second.
        entry: Entry = self._to.call("POST", "delta", body, extra_time_s=len(chunks))
        return entry

    def _md5(self) -> str:
        hasher = md5(usedforsecurity=False)
        for data in self._file.pieces():
            hasher.update(data)
        return hasher.hexdigest()

    def _report(self, done_bytes: int) -> None:
        """Reports no byte twice, even if the whole file is sent after its changes."""
        if self._progress and done_bytes > self._reported_bytes:
            self._progress(done_bytes - self._reported_bytes)
            self._reported_bytes = done_bytes
