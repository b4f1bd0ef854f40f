"""Reads of a local file that another program may be changing. With `mmap`, a truncation would raise SIGBUS."""

import os
from collections.abc import Iterator
from stat import S_ISREG
from threading import Lock
from typing import BinaryIO

from . import errors
from ._manifest import CHUNK_BYTES


class LocalFile:
    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._opened = os.fstat(file.fileno())
        self._lock = Lock()
        self.path = file.name
        self.size = self._opened.st_size

    def read_at(self, offset: int, length: int) -> bytes:
        """Returns fewer bytes at the file's end. Several threads may call this."""
        with self._lock:
            self._file.seek(offset)
            return self._file.read(length)

    def pieces(self) -> Iterator[bytes]:
        """Yields all data, also of a pipe, or raises `FileChanged`."""
        if self.size > CHUNK_BYTES:
            self._file.seek(0)  # A file of this size may have been compared with a base.
        while data := self._file.read(CHUNK_BYTES):
            self.check_unchanged()
            yield data
        self.check_unchanged()

    def check_unchanged(self) -> None:
        now = os.fstat(self._file.fileno())
        if S_ISREG(now.st_mode) and (now.st_size, now.st_mtime_ns) != (self.size, self._opened.st_mtime_ns):
            raise errors.FileChanged(f"{self.path} changed during its upload; upload it again")
