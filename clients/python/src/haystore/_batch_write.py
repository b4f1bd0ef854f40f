"""The batch write. For each file, the request has a line of JSON and then `length` bytes.

A batch is attempted once. Whatever it leaves undecided is written singly, under the same idempotency key.
"""

import json
import secrets
from collections.abc import Iterable, Iterator
from contextlib import suppress
from hashlib import sha256

from . import errors
from ._batch import PATHS_MAX, file_error, is_outage
from ._http import Transport, log
from ._upload import Destination, Upload
from .models import Entry, WriteOptions

# The server's limit for one file of a batch.
FILE_BYTES_MAX = 1 << 20
# The server's limit for a request, including the lines of JSON.
BODY_BYTES_MAX = 4 << 20
# After a batch has failed, this many files are written singly. The server may be overloaded, or limit the rate.
PAUSE_FILES = 2048

Data = bytes | bytearray | memoryview
Result = Entry | errors.HaystoreError


class _File:
    def __init__(self, http: Transport, path: str, data: Data, options: WriteOptions) -> None:
        if not isinstance(data, Data):
            raise TypeError(f"the data for {path} is a {type(data).__name__}; pass bytes")
        self.path = path
        # The caller may reuse its buffer for the next file.
        self.data = bytes(data)
        # Empty if the file cannot be part of a batch.
        self.line = b""
        self.result: Result | None = None
        self._key = secrets.token_hex(16)
        try:
            self._to = Destination(http, path, **options)
        except errors.InvalidPath as error:
            self.result = error
            return
        if len(self.data) <= FILE_BYTES_MAX:
            # A name that is not Unicode would make the server refuse the whole batch.
            with suppress(UnicodeEncodeError):
                self.line = self._record().encode() + b"\n"

    def _record(self) -> str:
        record = self._to.fields | {
            "length": len(self.data),
            "sha256": sha256(self.data).hexdigest(),
            "if_match": self._to.if_match,
            "if_none_match": None if self._to.overwrite else "*",
            "idempotency_key": self._key,
        }
        return json.dumps(record, ensure_ascii=False)

    def refuse(self, error: errors.ApiError) -> None:
        if not is_outage(error):
            self.result = self._to.explain(error)

    def write_singly(self) -> Result:
        try:
            if self.line:
                return self._to.put(self.data, self._key)
            with Upload(self._to) as upload:
                upload.write(self.data)
                return upload.commit()
        except errors.HaystoreError as error:
            if is_outage(error):
                raise
            return error


def write_many(
    http: Transport, files: Iterable[tuple[str, Data]], options: WriteOptions
) -> Iterator[tuple[str, Result]]:
    pause = 0
    for group in _groups(_File(http, path, data, options) for path, data in files):
        batch = [file for file in group if file.line]
        if pause > 0:
            pause -= len(batch)
        elif len(batch) > 1:
            _attempt(http, batch)
            if any(file.result is None for file in batch):
                pause = PAUSE_FILES
        for file in group:
            yield file.path, file.result or file.write_singly()


def _groups(files: Iterable[_File]) -> Iterator[list[_File]]:
    """A repeated path starts a new group, so that its last data remains."""
    group: dict[str, _File] = {}
    group_bytes = 0
    for file in files:
        name = file.path.lstrip("/")
        size = len(file.line) + len(file.data)
        if len(group) == PATHS_MAX or group_bytes + size > BODY_BYTES_MAX or name in group:
            yield list(group.values())
            group = {}
            group_bytes = 0
        group[name] = file
        group_bytes += size
    yield list(group.values())


def _attempt(http: Transport, batch: list[_File]) -> None:
    """Sets the result of each file that the server has stored or refused."""
    body = b"".join(part for file in batch for part in (file.line, file.data))
    headers = {"Content-Type": "application/x-haystore-batch"}
    try:
        with http.open("POST", "batch/write", headers, body) as response:
            results = json.loads(response.read())["results"]
        request_id = response.headers.get("X-Request-Id")
        for file, result in list(zip(batch, results, strict=True)):
            if "error" in result:
                file.refuse(file_error(file.path, result, request_id))
            else:
                file.result = result["entry"]
    except (errors.HaystoreError, ValueError, KeyError, TypeError) as error:
        log.info("writing files singly after a failed batch: %s", error)
        # This raises if the address or the token is wrong, which would make every file look refused.
        http.call("GET", "whoami")
