"""The batch read. For each path, the response has a line of JSON and then `length` bytes."""

import io
import json
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, NamedTuple

from . import errors
from ._download import corrupt, read_verified
from ._http import Transport, is_transient
from ._manifest import CHUNK_BYTES, Chunk, etag_of

PATHS_MAX = 512
LINE_BYTES_MAX = 1 << 20
BUFFER_BYTES = 256 << 10

Result = bytes | errors.HaystoreError


class SmallFile(NamedTuple):
    data: bytes
    metadata: dict[str, str]


# None stands for a file that needs its own request.
Record = SmallFile | errors.HaystoreError | None


def read_many(http: Transport, paths: Iterable[str]) -> Iterator[tuple[str, Result]]:
    for path, record in read_records(http, paths):
        if isinstance(record, SmallFile):
            yield path, record.data
        else:
            yield path, record or _read_one(http, path)


def read_records(http: Transport, paths: Iterable[str]) -> Iterator[tuple[str, Record]]:
    remaining = iter(paths)
    while batch := list(islice(remaining, PATHS_MAX)):
        yield from zip(batch, _read_batch(http, batch), strict=True)


def file_error(path: str, record: Any, request_id: str | None) -> errors.ApiError:
    message = record["error"]["message"]
    if f'"{path.removeprefix("/")}"' not in message:
        message = f"{path}: {message}"
    return errors.ApiError.from_code(record["error"]["code"], message, record["status"], request_id)


def is_outage(error: errors.HaystoreError) -> bool:
    """An outage says nothing about a file, so the file must not be omitted silently."""
    return is_transient(error) or isinstance(error, errors.Unauthenticated | errors.KeyUnavailable)


def _read_one(http: Transport, path: str) -> Result:
    try:
        return b"".join(read_verified(http, path))
    except errors.HaystoreError as error:
        if is_outage(error):
            raise
        return error


def _read_batch(http: Transport, paths: list[str]) -> Iterator[Record]:
    """A broken response resumes at the first unread file."""
    done = failures = 0
    while done < len(paths):
        body = json.dumps({"paths": paths[done:]}, ensure_ascii=False).encode()
        try:
            with http.open("POST", "batch/read", {"Content-Type": "application/json"}, body) as response:
                # Otherwise the reader refuses its buffered data once the response has ended.
                response.auto_close = False  # type: ignore[attr-defined]
                reader = io.BufferedReader(response, BUFFER_BYTES)
                request_id = response.headers.get("X-Request-Id")
                for path in paths[done:]:
                    yield _read_record(reader, path, request_id)
                    done, failures = done + 1, 0
                response.drain_conn()
        except errors.TooLarge:
            # The paths are too long for one request.
            yield from [None] * (len(paths) - done)
            return
        except errors.HaystoreError as error:
            failures += 1
            http.back_off(error, failures)


def _read_record(reader: io.BufferedIOBase, path: str, request_id: str | None) -> Record:
    line = reader.readline(LINE_BYTES_MAX)
    if not line.endswith(b"\n"):
        raise _truncated(path)
    try:
        record = json.loads(line.decode())
        if not 0 <= record["length"] <= CHUNK_BYTES:
            raise ValueError("the length is out of range")
        data = reader.read(record["length"])
        if len(data) < record["length"]:
            raise _truncated(path)
        if record["status"] == 200:
            return _verified(path, data, record["file"])
        error = file_error(path, record, request_id)
    except (ValueError, KeyError, TypeError) as cause:
        raise errors.InvalidResponse(
            f"{path}: its record in the batch is malformed; check any proxy"
        ) from cause
    if isinstance(error, errors.TooLarge) or is_outage(error):
        return None
    return error


def _verified(path: str, data: bytes, file: Any) -> Record:
    chunks, offset = [], 0
    for chunk in file["chunks"]:
        chunks.append(Chunk.of(data[offset : offset + chunk["size"]]))
        offset += chunk["size"]
    if offset != len(data) or etag_of(chunks) != file["etag"]:
        return corrupt(path)
    return SmallFile(data, file["metadata"])


def _truncated(path: str) -> errors.ConnectionFailed:
    return errors.ConnectionFailed(f"the batch ended before all of {path} arrived; read it again")
