"""A store whose files are written and read through a FUSE mount, instead of by wrk."""

import random
import shutil
import tempfile
import time
from pathlib import Path

from . import commands, contents, fuse, wrk
from .errors import BenchError
from .rows import MIB, Row
from .store import Store


class MountStore(Store):
    """Shares the server and the files of `store`. A slice writes or reads the row's number of files."""

    def __init__(self, store: Store, program: Path, mount: tuple[str, ...]) -> None:
        super().__init__(store.label, store.group, store.endpoint, store.pool_file, store.pool)
        self.next_write = store.next_write
        self.program = program
        self.kind, *self.flags = mount
        # The addresses that the mount is given. Only SeaweedFS has the second.
        self.mount_endpoint = self.endpoint
        self.filer = self.group.addresses.get("filer")
        # Pinning the server's directory must not read through the mount.
        self.directory = Path(tempfile.mkdtemp(prefix="mount-", dir=self.group.directory.parent))
        self.point, self.cache = self.directory / "files", self.directory / "cache"
        self.point.mkdir()
        self.is_started = False

    def before_slice(self, row: Row) -> None:
        if row.condition != "cached" or not self.is_started:
            self.close()
            self._mount()
        if row.condition == "cached":
            self.run_slice(row, 0, 0)
        self.settle(5)

    def run_slice(self, row: Row, seconds: int, seed: int) -> tuple[wrk.Summary, range]:
        if row.method == "PUT":
            numbers = range(self.next_write, self.next_write + row.files)
            self.next_write = numbers.stop
            elapsed = self._write_files(numbers, row.size_bytes)
            # A mount that uploads after `close` would not be comparable.
            self._verify([numbers[-1]], row.size_bytes)
        else:
            numbers = range(row.files)
            elapsed = self._read_files(random.Random(seed).sample(numbers, row.files), row.size_bytes)
        return wrk.Summary(row.files, elapsed, p99_us=0), numbers

    def close(self) -> None:
        if self.is_started:
            self.is_started = False
            self.group.kill([self.directory.name])
            fuse.unmount(self.point)
            shutil.rmtree(self.cache)

    def _path(self, number: int) -> str:
        return f"{self.point}{contents.path(number)}"

    def _write_files(self, numbers: range, size_bytes: int) -> float:
        files = {self._path(n): memoryview(contents.content(self.pool, n, size_bytes)) for n in numbers}
        for directory in {Path(path).parent for path in files}:
            directory.mkdir(exist_ok=True)
        started = time.monotonic()
        for path, data in files.items():
            with open(path, "wb", buffering=0) as file:
                while data:
                    data = data[file.write(data[:MIB]) :]
        return time.monotonic() - started

    def _read_files(self, numbers: list[int], size_bytes: int) -> float:
        buffers = {number: bytearray(b"-") * size_bytes for number in numbers}
        started = time.monotonic()
        for number, buffer in buffers.items():
            with open(self._path(number), "rb", buffering=0) as file:
                rest = memoryview(buffer)
                while rest and (count := file.readinto(rest[:MIB])):
                    rest = rest[count:]
        elapsed = time.monotonic() - started
        if any(buffer != contents.content(self.pool, n, size_bytes) for n, buffer in buffers.items()):
            raise BenchError("the files that the mount read differ from what was written")
        return elapsed

    def _mount(self) -> None:
        self.cache.mkdir()
        prefix = self.endpoint.prefix
        if self.endpoint.s3_key:
            arguments = [f":s3:{prefix}", str(self.point), f"--cache-dir={self.cache}"]
            arguments += ["--s3-provider=Other", "--use-server-modtime"]
        elif self.kind == "weed":
            arguments = [f"-filer={self.filer}", f"-filer.path={prefix}"]
            arguments += [f"-dir={self.point}", f"-cacheDir={self.cache}", "-cacheCapacityMB=4096"]
            arguments += ["-allowOthers=false", "-localSocket=mount.sock"]
        else:
            arguments = ["/", str(self.point), f"--cache-dir={self.cache}"]
        command = [self.program, "mount", *arguments, *self.flags]
        self.group.start(self.directory.name, command, environment=commands.environment(self.mount_endpoint))
        self.is_started = True
        self.group.wait_for(lambda: fuse.require_mounted(self.point))
        self.group.wait_for((self.point / "ready").stat)
